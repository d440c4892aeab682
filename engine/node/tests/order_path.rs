//! Consensus does nothing on the path of a lone order that could be done later, or not at all.

use crate::support::harness::{Cluster, host_ip};
use lockstep_config::AgentName;
use lockstep_test_support::thread_allocations;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const STANDBY: u8 = 1;
const MARK: [u8; 14] = *b"a marked order";

/// A write of the leader that contains an order.
#[derive(Clone, Copy, Debug)]
struct Write {
    to: IpAddr,
    /// The numbers of bytes before and after the order's mark.
    before: usize,
    after: usize,
}

/// The standby has the lowest id, so it is the first of the leader's peers.
fn cluster(encryption: bool) -> Cluster {
    Cluster::of(&[STANDBY, 2, 3, 4], |config| {
        config.cluster.standbys = vec![STANDBY.into()];
        config.cluster.encryption = encryption;
    })
}

/// Sends one order at a time, and returns the writes that replicate each.
fn replicate_orders() -> Vec<Vec<Write>> {
    let mut cluster = cluster(false);
    let [mut client, _other] = cluster.log_in(Default::default());
    cluster.run_for(Duration::from_millis(300));
    let leader = cluster.nodes[cluster.leader().unwrap()].address();
    let writes = Arc::new(Mutex::new(Vec::new()));
    let tap = Arc::clone(&writes);
    cluster.network.intercept(move |from, to, bytes| {
        let is_to_peer = from.ip() == leader.ip() && from != leader;
        if is_to_peer && let Some(before) = bytes.windows(MARK.len()).position(|part| part == MARK) {
            tap.lock().unwrap().push(Write { to: to.ip(), before, after: bytes.len() - before - MARK.len() });
        }
    });
    let replicate = |user_ref| {
        client.named_order(user_ref, b'B', MARK);
        for _ in 0..7 {
            client.poll();
            cluster.step_by(Duration::from_micros(100));
        }
        std::mem::take(&mut *writes.lock().unwrap())
    };
    (1..=300).map(replicate).collect()
}

#[test]
fn voters_get_an_append_before_the_standby() {
    for writes in replicate_orders() {
        let is_to_standby = Vec::from_iter(writes.iter().map(|write| write.to == host_ip(STANDBY)));
        assert_eq!(is_to_standby, [false, false, true], "{writes:?}");
    }
}

#[test]
fn reports_follow_a_voters_append_in_the_same_packet() {
    let mut writes = replicate_orders().concat();
    writes.retain(|write| write.to != host_ip(STANDBY));
    let before = writes.iter().map(|write| write.before).min().unwrap();
    let after = writes.iter().map(|write| write.after).min().unwrap();
    let late = Vec::from_iter(writes.iter().filter(|write| write.before > before));
    assert!(late.is_empty(), "other frames precede these appends: {late:?}");
    assert!(writes.iter().any(|write| write.after > after), "no report has shared a packet with an append");
}

/// Regression: the health check allocated three times in each millisecond. The in-memory network allocates for some of
/// the packets, so not every duty cycle can be free of it.
#[test]
fn most_duty_cycles_with_a_health_check_allocate_nothing() {
    let mut cluster = cluster(true);
    let [mut client, _other] = cluster.log_in(Default::default());
    cluster.nodes.iter_mut().for_each(|node| node.hanging = Some(AgentName::Consensus));
    let mut allocating = [0; 4];
    for ms in 0..3_000 {
        // Queues grow to their final size in the first two seconds.
        if ms == 2_000 {
            allocating = [0; 4];
        }
        if ms % 50 == 0 {
            client.order(1 + ms / 50, b'B');
        }
        client.poll();
        cluster.step();
        for (node, count) in cluster.nodes.iter_mut().zip(&mut allocating) {
            let running = node.running.as_mut().unwrap();
            let consensus = running.agents.iter_mut().find(|agent| agent.name() == AgentName::Consensus).unwrap();
            let (now, before) = (node.machine.now(), thread_allocations());
            consensus.do_work(now, &running.stop).unwrap();
            *count += u32::from(thread_allocations() > before);
        }
    }
    assert!(client.poll().iter().filter(|kind| **kind == b'A').count() >= 59, "the orders were not replicated");
    assert!(allocating.iter().all(|&cycles| cycles < 500), "of 1,000 cycles: {allocating:?}");
}
