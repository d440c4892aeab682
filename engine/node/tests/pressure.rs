//! Nodes of a group get more than their buffers hold.

use super::group::Group;
use lockstep_api::config::{AgentName, Config};
use lockstep_runtime::counters::CounterId;

const SHORT_RING: u64 = 1 << 20;

fn durable(group: &Group, at: usize) -> u64 {
    group.nodes[at].counter(CounterId::DurablePosition)
}

/// Story: `/dev/shm` was small, so one node had a shorter log buffer than the others. The disks hung for a moment under
/// load, and it filled with batches that were not committed. The disks came back, and the group committed everything. But
/// the news of that was behind a batch that found no room, so the node followed nobody until its restart. With a leader that had
/// restarted meanwhile, the whole group stood still. So a leader writes no more than the shortest log buffer takes.
#[test]
fn a_node_with_a_shorter_log_buffer_goes_on_after_it_was_full() {
    let short = 2;
    let mut group = Group::with(|config: &mut Config| {
        if config.cluster.node != short as u64 + 1 {
            config.journal.log_buffer_bytes = 8 * SHORT_RING;
        }
    });
    if group.await_leader() == short {
        group.tell(short, r#"{"transfer_leadership":{"to":1}}"#);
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
        buyer.hear();
        group.nodes[leader].counter(CounterId::LogBufferFull) > 0
    });
    let ahead = durable(&group, leader) - durable(&group, short);
    assert!((SHORT_RING / 2..=SHORT_RING).contains(&ahead), "{ahead}");
    group.nodes.iter_mut().for_each(|node| node.hanging = None);
    group.run("all answers", |_| buyer.hear().len() > orders as usize);
    group.agree();
    assert_eq!(group.leader(), Some(leader));
}
