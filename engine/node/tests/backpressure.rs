//! Backpressure: replicas receive more than their log buffers hold.

use super::harness::Cluster;
use lockstep_api::config::{AgentName, Config};
use lockstep_runtime::counters::CounterId;

const SHORT_RING: u64 = 1 << 20;

fn durable(cluster: &Cluster, at: usize) -> u64 {
    cluster.nodes[at].counter(CounterId::DurablePosition)
}

/// Regression: `/dev/shm` was small, so one node had a smaller log buffer than its peers. The disks
/// stalled briefly under load, and the buffer filled with uncommitted batches. The cluster then
/// committed them all, but the new commit index was queued behind a batch that did not fit, so the
/// node stopped following until it was restarted. If the leader had restarted meanwhile, the whole
/// cluster stalled. A leader therefore writes no more than the smallest log buffer holds.
#[test]
fn node_with_smaller_log_buffer_resumes_after_it_fills() {
    let short = 2;
    let mut cluster = Cluster::with(|config: &mut Config| {
        if config.cluster.node != short as u64 + 1 {
            config.journal.log_buffer_bytes = 8 * SHORT_RING;
        }
    });
    if cluster.await_leader() == short {
        cluster.admin(short, r#"{"transfer_leadership":{"to":1}}"#);
        cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != short));
    }
    let leader = cluster.leader().unwrap();
    let [mut buyer, _seller] = cluster.log_in(Default::default());
    for at in [short, 1 - leader] {
        cluster.nodes[at].hanging = Some(AgentName::Journal);
    }
    let mut orders = 0;
    cluster.run("a full log buffer", |cluster| {
        (0..20).for_each(|_| {
            orders += 1;
            buyer.order(orders, b'B');
        });
        buyer.poll();
        cluster.nodes[leader].counter(CounterId::LogBufferFull) > 0
    });
    let ahead = durable(&cluster, leader) - durable(&cluster, short);
    assert!((SHORT_RING / 2..=SHORT_RING).contains(&ahead), "{ahead}");
    cluster.nodes.iter_mut().for_each(|node| node.hanging = None);
    cluster.run("all responses", |_| buyer.poll().len() > orders as usize);
    cluster.await_convergence();
    assert_eq!(cluster.leader(), Some(leader));
}
