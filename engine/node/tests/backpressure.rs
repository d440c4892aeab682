//! Backpressure: replicas receive more than their log buffers hold.

use super::harness::Group;
use lockstep_api::config::{AgentName, Config};
use lockstep_runtime::counters::CounterId;

const SHORT_RING: u64 = 1 << 20;

fn durable(group: &Group, at: usize) -> u64 {
    group.nodes[at].counter(CounterId::DurablePosition)
}

/// Regression: `/dev/shm` was small, so one node had a smaller log buffer than its peers. The disks
/// stalled briefly under load, and the buffer filled with uncommitted batches. The cluster then
/// committed them all, but the new commit index was queued behind a batch that did not fit, so the
/// node stopped following until it was restarted. If the leader had restarted meanwhile, the whole
/// cluster stalled. A leader therefore writes no more than the smallest log buffer holds.
#[test]
fn node_with_smaller_log_buffer_resumes_after_it_fills() {
    let short = 2;
    let mut group = Group::with(|config: &mut Config| {
        if config.cluster.node != short as u64 + 1 {
            config.journal.log_buffer_bytes = 8 * SHORT_RING;
        }
    });
    if group.await_leader() == short {
        group.admin(short, r#"{"transfer_leadership":{"to":1}}"#);
        group.run("another leader", |group| {
            group.leader().is_some_and(|leader| leader != short)
        });
    }
    let leader = group.leader().unwrap();
    let [mut buyer, _seller] = group.log_in(Default::default());
    for at in [short, 1 - leader] {
        group.nodes[at].hanging = Some(AgentName::Journal);
    }
    let mut orders = 0;
    group.run("a full log buffer", |group| {
        (0..20).for_each(|_| {
            orders += 1;
            buyer.order(orders, b'B');
        });
        buyer.poll();
        group.nodes[leader].counter(CounterId::LogBufferFull) > 0
    });
    let ahead = durable(&group, leader) - durable(&group, short);
    assert!((SHORT_RING / 2..=SHORT_RING).contains(&ahead), "{ahead}");
    group.nodes.iter_mut().for_each(|node| node.hanging = None);
    group.run("all responses", |_| buyer.poll().len() > orders as usize);
    group.await_convergence();
    assert_eq!(group.leader(), Some(leader));
}
