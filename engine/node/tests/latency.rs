//! Latency histograms: a delay appears in exactly its stage, and each client request counts once.

use crate::support::client::Client;
use crate::support::environment::STEP;
use crate::support::harness::{Cluster, Node};
use lockstep_config::{AcknowledgementPolicy, AgentName, Config};
use lockstep_net::Link;
use lockstep_pipeline::status::batch_times::TIMED_BATCHES_MAX;
use lockstep_runtime::counters::histogram::Distribution;
use lockstep_runtime::counters::{CounterId, CountersView, STAGES};
use std::time::Duration;

/// An injected delay, in simulated time.
const DELAY: Duration = Duration::from_millis(40);
/// The longest time of a stage without a delay: a few steps.
const PROMPT: Duration = Duration::from_millis(6);

/// The histograms, in the order of [`STAGES`].
fn histograms(node: &Node) -> [Distribution; 5] {
    let view = CountersView::open(&node.memory.path().join("counters")).unwrap();
    let mut metrics = view.sample().unwrap().metrics.into_iter();
    let metric = metrics.find(|it| it.name == "order_latency_seconds");
    let series = metric.unwrap().series;
    std::array::from_fn(|stage| {
        assert_eq!(series[stage].label_value, STAGES[stage]);
        Distribution::from_cells(series[stage].cells.iter().copied())
    })
}

fn counts(node: &Node) -> [u64; 5] {
    histograms(node).map(|histogram| histogram.count())
}

fn quantile(histogram: &Distribution, quantile: f64) -> Duration {
    Duration::from_nanos(histogram.quantile_ns(quantile).unwrap())
}

/// Asserts that there are `requests` samples, that most show the delay in this stage, and that none shows it in
/// another.
#[track_caller]
fn assert_delayed(node: &Node, delayed: &str, requests: u64) {
    assert_eq!(counts(node), [requests; 5], "{delayed}");
    let all = histograms(node);
    for (stage, histogram) in STAGES.iter().zip(&all) {
        let median = quantile(histogram, 0.5);
        let max = quantile(histogram, 1.0);
        if [delayed, "total"].contains(stage) {
            assert!(median >= DELAY - PROMPT, "{delayed}: {stage} {median:?}");
        } else {
            assert!(max <= PROMPT, "{delayed}: {stage} {max:?}");
        }
    }
    let stages_ns: u64 = all[..4].iter().map(Distribution::sum_ns).sum();
    assert_eq!(stages_ns, all[4].sum_ns());
}

/// A node without a cluster, and a client that is logged in.
fn single_node(change: impl Fn(&mut Config)) -> (Cluster, Client) {
    let (venue, [client, _]) = two_clients(change);
    (venue, client)
}

fn two_clients(change: impl Fn(&mut Config)) -> (Cluster, [Client; 2]) {
    let mut venue = Cluster::of(&[1], |config| {
        config.cluster = Default::default();
        change(config);
    });
    venue.run("listening", |venue| venue.nodes[0].status().unwrap().listening().is_some());
    let mut clients = venue.log_in_at(0, Default::default());
    clients.iter_mut().for_each(|client| client.quantity = 1);
    venue.run_for(PROMPT);
    (venue, clients)
}

fn send_orders(client: &mut Client, numbers: std::ops::RangeInclusive<u32>) {
    numbers.for_each(|number| client.order(number, b'B'));
    client.poll();
}

#[test]
fn a_hung_agent_shows_in_exactly_its_stage() {
    let cases = [
        (AgentName::Sequencer, "sequence"),
        (AgentName::Journal, "commit"),
        (AgentName::Consensus, "commit"),
        (AgentName::Engine, "apply"),
        (AgentName::OrderEntry, "send"),
    ];
    for (agent, stage) in cases {
        let (mut venue, mut client) = single_node(|_| ());
        send_orders(&mut client, 1..=7);
        if agent == AgentName::OrderEntry {
            venue.step();
            assert_eq!(venue.nodes[0].counter(CounterId::MessagesIn), 7);
        }
        venue.nodes[0].hanging = Some(agent);
        venue.run_for(DELAY);
        assert_eq!(counts(&venue.nodes[0]), [0; 5], "{agent:?}");
        venue.nodes[0].hanging = None;
        venue.run_for(2 * PROMPT);
        assert_delayed(&venue.nodes[0], stage, 7);
    }
}

/// The agents of one thread get the same `now`, while the clock moves on.
#[test]
fn stages_within_one_duty_cycle_are_separated() {
    let (mut venue, mut client) = single_node(|config| config.acknowledge.policy = AcknowledgementPolicy::Local);
    send_orders(&mut client, 1..=1);
    venue.advance(STEP);
    let node = &mut venue.nodes[0];
    let running = node.running.as_mut().unwrap();
    for _ in 0..2 {
        let now = node.machine.now();
        for agent in &mut running.agents {
            node.machine.advance(Duration::from_nanos(100));
            agent.do_work(now, &running.stop).unwrap();
        }
    }
    // Order entry and sequencer; nothing; consensus, journal and engine; stream and order entry.
    let sums_ns = histograms(node).map(|histogram| histogram.sum_ns());
    assert_eq!(sums_ns, [200, 0, 300, 200, 700]);
}

#[test]
fn delayed_peers_show_in_commit_and_only_the_leader_has_samples() {
    let mut cluster = Cluster::new();
    let [mut client, _seller] = cluster.log_in(Default::default());
    let leader = cluster.leader().unwrap();
    for peer in &cluster.nodes {
        let link = Link { delay: DELAY, ..Link::default() };
        let to = cluster.nodes[leader].host.address;
        cluster.network.set_link(peer.host.address, to, link);
    }
    send_orders(&mut client, 1..=3);
    cluster.run_for(3 * DELAY);
    cluster.await_convergence();
    assert_delayed(&cluster.nodes[leader], "commit", 3);
    let samples = cluster.nodes.iter().map(|node| counts(node)[4]);
    assert_eq!(samples.sum::<u64>(), 3);
}

#[test]
fn logins_operators_and_replay_give_no_samples() {
    let (mut venue, mut client) = single_node(|_| ());
    venue.admin(0, r#"{"set_grace":{"grace_ns":1000000000}}"#);
    send_orders(&mut client, 1..=2);
    venue.run_for(DELAY);
    assert_eq!(counts(&venue.nodes[0]), [2; 5]);
    venue.nodes[0].running = None;
    venue.nodes[0].start();
    venue.run_for(DELAY);
    assert_eq!(venue.nodes[0].counter(CounterId::OpenOrders), 2);
    assert_eq!(counts(&venue.nodes[0]), [0; 5]);
}

/// A partitioned leader sequences batches that the next leader replaces. It leads again at a lower index.
#[test]
fn requests_of_a_lost_term_give_no_samples() {
    let mut cluster = Cluster::new();
    let [mut client, seller] = cluster.log_in(Default::default());
    let old = cluster.leader().unwrap();
    let hosts = Vec::from_iter(cluster.nodes.iter().map(|node| node.host.address));
    let others = [hosts[(old + 1) % 3], hosts[(old + 2) % 3]];
    cluster.network.partition(&[hosts[old]], &others);
    let batches = cluster.nodes[old].counter(CounterId::Batches);
    for number in 1..=50 {
        send_orders(&mut client, number..=number);
        cluster.step_by(STEP / 10);
    }
    assert!(cluster.nodes[old].counter(CounterId::Batches) >= batches + 50);
    cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != old));
    cluster.network.heal_all();
    cluster.await_convergence();
    cluster.run_for(Duration::from_secs(1));
    let transfer = format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, old + 1);
    cluster.admin(cluster.leader().unwrap(), &transfer);
    cluster.run("the old leader", |cluster| cluster.leader() == Some(old));
    let mut clients = cluster.log_in([client.messages, seller.messages]);
    cluster.trade(&mut clients, 1);
    assert_eq!(counts(&cluster.nodes[old]), [2; 5]);
    assert!(quantile(&histograms(&cluster.nodes[old])[4], 1.0) < DELAY);
}

#[test]
fn the_wait_for_a_full_ingress_ring_is_included() {
    const ORDERS: u32 = 1_500;
    const STALL: Duration = Duration::from_secs(1);
    let (mut venue, mut client) = single_node(|config| config.network.ingress_ring_bytes = 64 << 10);
    venue.nodes[0].hanging = Some(AgentName::Sequencer);
    send_orders(&mut client, 1..=ORDERS);
    venue.run("a full ring", |venue| venue.nodes[0].counter(CounterId::IngressFull) > 0);
    let in_ring = venue.nodes[0].counter(CounterId::MessagesIn);
    venue.run_for(STALL);
    venue.nodes[0].hanging = None;
    venue.run("all samples", |venue| {
        client.poll();
        counts(&venue.nodes[0]) == [u64::from(ORDERS); 5]
    });
    let [sequence, ..] = histograms(&venue.nodes[0]);
    let mut bounds = sequence.cumulative();
    let half = bounds.find(|(bound_ns, _)| Duration::from_nanos(*bound_ns) > STALL / 2);
    let slow = u64::from(ORDERS) - half.unwrap().1;
    assert!(slow > in_ring, "{slow} of {in_ring}");
    assert!(slow < u64::from(ORDERS), "the stall is not charged for ever");
}

#[test]
fn a_full_side_ring_loses_no_request_and_blames_no_other_stage() {
    // At the venue's limit of unanswered requests, only a quiet client adds more.
    let orders = TIMED_BATCHES_MAX as u32 + 10;
    let (mut venue, [mut client, mut quiet]) = two_clients(|config| config.journal.log_buffer_bytes = 8 << 20);
    venue.nodes[0].hanging = Some(AgentName::Journal);
    let batches = venue.nodes[0].counter(CounterId::Batches);
    for number in 1..=orders {
        let sender = if number <= TIMED_BATCHES_MAX as u32 { &mut client } else { &mut quiet };
        send_orders(sender, number..=number);
        venue.step_by(STEP / 10);
    }
    assert!(venue.nodes[0].counter(CounterId::Batches) >= batches + u64::from(orders));
    venue.nodes[0].hanging = None;
    // Short steps keep the time for the backlog out of the later stages.
    for _ in 0..400 {
        client.poll();
        venue.step_by(STEP / 100);
    }
    send_orders(&mut client, orders + 1..=orders + 1);
    venue.run_for(2 * PROMPT);
    assert_delayed(&venue.nodes[0], "commit", u64::from(orders) + 1);
}
