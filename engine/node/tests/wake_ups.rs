//! With the idle strategy `park`, an order never waits for a timeout: each agent wakes the next.
//!
//! Regression: only some pairs of agents woke each other, so an order through three nodes took several park timeouts.

use crate::support::client::Client;
use crate::support::harness::{Cluster, Node};
use lockstep_config::{AcknowledgementPolicy, AgentName, Idle, ThreadConfig};
use lockstep_net::{Interests, Waker};
use lockstep_runtime::counters::CounterId;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A cluster in which each agent has a thread of its own that parks.
fn cluster_of(nodes: &[u8]) -> Cluster {
    let thread = |agent| ThreadConfig { core: None, idle: Idle::Park, nice: None, agents: vec![agent] };
    Cluster::of(nodes, |config| {
        config.threads = AgentName::ALL.map(thread).to_vec();
        crate::support::feed::enable(config);
    })
}

fn is_signalled(waker: &Waker) -> bool {
    let mut readable = Interests::with_capacity(1);
    readable.push(waker.as_raw_fd(), false);
    readable.wait(Duration::ZERO);
    readable.is_ready(0)
}

/// Runs the agents that were woken, and those in `with_input`, until they are idle.
fn run_woken(node: &mut Node, with_input: &[AgentName]) {
    let now = node.machine.now();
    let running = node.running.as_mut().unwrap();
    for agent in &mut running.agents {
        let waker = running.status.wakers.of(agent.name()).unwrap();
        let is_woken = is_signalled(&waker);
        waker.retract();
        waker.announce();
        if is_woken || with_input.contains(&agent.name()) {
            for _ in 0..8 {
                agent.do_work(now, &running.stop).unwrap();
            }
        }
    }
}

/// Sends an order, and expects its acknowledgement. The network in memory wakes no thread, so the agents in `polling`
/// always run.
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

/// What 1,000 orders cost, one at a time, with 5 of them in a millisecond.
#[derive(Debug)]
struct Cost {
    /// The sends between the nodes, per order. About 0.2 of them are heartbeats and their replies.
    packets: f64,
    /// Of the feed's agents on all nodes, per order.
    feed_wake_ups: f64,
}

fn cost_of_orders(policy: AcknowledgementPolicy, subscribe: impl FnOnce(&mut Cluster) -> Option<Client>) -> Cost {
    const ORDERS: u32 = 1_000;
    let mut cluster = Cluster::with(|config| {
        crate::support::feed::enable(config);
        config.feed.as_mut().unwrap().multicast = None;
        config.acknowledge.policy = policy;
    });
    let [mut client, _other] = cluster.log_in(Default::default());
    let _subscriber = subscribe(&mut cluster);
    cluster.run_for(Duration::from_millis(300));
    let hosts = Vec::from_iter(cluster.nodes.iter().map(|node| node.address().ip()));
    let packets = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&packets);
    cluster.network.intercept(move |from, to, _| {
        counter.fetch_add((hosts.contains(&from.ip()) && hosts.contains(&to.ip())).into(), Ordering::Relaxed);
    });
    let mut wake_ups = 0;
    for user_ref in 1..=ORDERS {
        let statuses = cluster.nodes.iter().map(|node| node.status().unwrap());
        let wakers =
            Vec::from_iter(statuses.flat_map(|status| AgentName::FEED.map(|agent| status.wakers.of(agent).unwrap())));
        wakers.iter().for_each(Waker::retract);
        wakers.iter().for_each(Waker::announce);
        let responses = client.poll().len();
        client.order(user_ref, b'B');
        for _ in 0..20 {
            client.poll();
            cluster.step_by(Duration::from_micros(10));
        }
        assert!(client.poll().len() > responses, "order {user_ref} has no response");
        wake_ups += wakers.iter().filter(|waker| is_signalled(waker)).count();
    }
    Cost {
        packets: f64::from(packets.load(Ordering::Relaxed)) / f64::from(ORDERS),
        feed_wake_ups: wake_ups as f64 / f64::from(ORDERS),
    }
}

/// Each commit went to every follower in a packet of its own and was acknowledged, and six feed threads woke for each
/// order.
#[test]
fn an_order_costs_an_append_and_a_reply_per_follower_while_the_feed_has_no_receivers() {
    for policy in [AcknowledgementPolicy::Replicated, AcknowledgementPolicy::Durable] {
        let cost = cost_of_orders(policy, |_| None);
        assert!((4.0..4.3).contains(&cost.packets) && cost.feed_wake_ups < 0.01, "{policy:?}: {cost:?}");
    }
}

#[test]
fn a_subscriber_on_a_follower_costs_one_commit_and_the_wake_ups_of_that_node() {
    let cost = cost_of_orders(AcknowledgementPolicy::Replicated, |cluster| {
        let follower = (cluster.leader().unwrap() + 1) % 3;
        crate::support::feed::await_published(cluster, follower);
        let address = cluster.nodes[follower].config.feed.as_ref().unwrap().listen;
        Some(Client::connect_to(&cluster.network, address, "ITCH", ([b' '; 10], 1), Vec::new()))
    });
    assert!((5.0..5.3).contains(&cost.packets) && (1.99..2.01).contains(&cost.feed_wake_ups), "{cost:?}");
}
