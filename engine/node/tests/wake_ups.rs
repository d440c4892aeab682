//! With the idle strategy `park`, an order never waits for a timeout: each agent wakes the next.
//!
//! Regression: only some pairs of agents woke each other, so an order through three nodes took several park timeouts.

use super::harness::{Cluster, Node};
use lockstep_api::config::{AgentName, Idle, ThreadConfig};
use lockstep_net::Interests;
use lockstep_runtime::counters::CounterId;
use std::os::fd::AsRawFd;
use std::time::Duration;

/// A cluster in which each agent has a thread of its own that parks.
fn cluster_of(nodes: &[u8]) -> Cluster {
    let thread = |agent| ThreadConfig { core: None, idle: Idle::Park, nice: None, agents: vec![agent] };
    Cluster::of(nodes, |config| {
        config.threads = AgentName::ALL.map(thread).to_vec();
        super::feed::enable(config);
    })
}

/// Runs the agents that were woken, and those in `with_input`, until they are idle.
fn run_woken(node: &mut Node, with_input: &[AgentName]) {
    let (now, running) = (node.machine.now(), node.running.as_mut().unwrap());
    for agent in &mut running.agents {
        let waker = running.status.wakers.of(agent.name()).unwrap();
        let mut readable = Interests::with_capacity(1);
        readable.push(waker.as_raw_fd(), false);
        readable.wait(Duration::ZERO);
        let is_woken = readable.is_ready(0);
        waker.retract();
        waker.announce();
        if is_woken || with_input.contains(&agent.name()) {
            for _ in 0..8 {
                agent.do_work(now, &running.stop).unwrap();
            }
        }
    }
}

/// Sends an order, and expects its acknowledgement. The network in memory wakes no thread, so the agents in `polling` always run.
fn expect_acknowledgement(mut cluster: Cluster, polling: &[AgentName]) {
    let [mut client, _other] = cluster.log_in(Default::default());
    cluster.run_for(Duration::from_millis(50));
    let leader = cluster.leader().unwrap();
    for _ in 0..2 {
        cluster.nodes.iter_mut().for_each(|node| run_woken(node, &[]));
    }
    let published = cluster.nodes[leader].counter(CounterId::FeedMessages);
    client.order(1, b'B');
    client.poll();
    cluster.advance(Duration::from_millis(1));
    run_woken(&mut cluster.nodes[leader], &[AgentName::OrderEntry]);
    for _ in 0..20 {
        cluster.advance(Duration::from_millis(1));
        cluster.nodes.iter_mut().for_each(|node| run_woken(node, polling));
    }
    assert!(client.poll().contains(&b'A'), "an agent was not woken");
    let now = cluster.nodes[leader].counter(CounterId::FeedMessages);
    assert_eq!(now, published + 1, "the publisher was not woken");
}

#[test]
fn each_agent_of_the_leader_wakes_the_next() {
    expect_acknowledgement(cluster_of(&[1]), &[]);
}

#[test]
fn replication_wakes_the_journal_of_a_follower() {
    expect_acknowledgement(cluster_of(&[1, 2, 3]), &[AgentName::Consensus]);
}
