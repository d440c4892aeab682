//! Backpressure: replicas receive more than their log buffers hold, and a session sends more work than the engine can
//! take.

use crate::support::client::Client;
use crate::support::harness::Cluster;
use lockstep_config::{AgentName, Config};
use lockstep_runtime::counters::CounterId;
use lockstep_wire::ouch::{AppendageBuffer, OptionTag, Outbound};
use std::time::Duration;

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
    buyer.quantity = 1;
    // The venue takes only some thousand requests without a commit, so they must be long.
    let mut options = AppendageBuffer::new();
    options.push_bytes(OptionTag::LONG_CLIENT_ORDER_ID, &[b'x'; 64]).unwrap();
    cluster.run("a full log buffer", |cluster| {
        (0..2).for_each(|_| {
            orders += 1;
            buyer.order_with(orders, b'B', &options);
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

/// Regression: a session sent 99 orders in one write, each with 10,000 executions against iceberg orders. All of them
/// were sequenced before the first was applied, and the next order of another session waited for 615 ms.
#[test]
fn the_first_burst_of_a_session_does_not_stall_another_one() {
    const BURST: u32 = 4;
    const EXECUTIONS: u32 = 10_000;
    let mut venue = Cluster::of(&[1], |config| {
        config.cluster = Default::default();
        config.capacity.open_orders_max = 4_000;
    });
    venue.run("listening", |venue| venue.nodes[0].status().unwrap().listening().is_some());
    let [mut buyer, mut seller] = venue.log_in_at(0, Default::default());
    let mut iceberg = AppendageBuffer::new();
    iceberg.push(OptionTag::MAX_FLOOR, 1u32).unwrap();
    let icebergs = BURST * EXECUTIONS / 100;
    (1..=icebergs).for_each(|number| seller.order_with(number, b'S', &iceberg));
    venue.run("the book", |_| seller.poll().len() > icebergs as usize);
    assert_eq!(venue.nodes[0].counter(CounterId::OpenOrders), u64::from(icebergs));
    // The seller's stream will lag, so another session sends the order that must not wait.
    let hash = venue.nodes[0].config.sessions[0].password_argon2id.clone().unwrap();
    let hash = hash.expose();
    venue.admin(0, &format!(r#"{{"define_session":{{"user":"carol","firm":"ACME","password_argon2id":"{hash}"}}}}"#));
    let mut other = Client::connect(&venue.network, venue.nodes[0].address(), "CAROL", Vec::new());
    venue.run("the login", |_| other.poll().len() == 1);

    let counter = |venue: &Cluster, id| venue.nodes[0].counter(id);
    buyer.quantity = EXECUTIONS;
    (1..=BURST).for_each(|number| buyer.order(number, b'B'));
    buyer.poll();
    venue.run("the burst", |venue| counter(venue, CounterId::MessagesIn) > icebergs.into());
    other.order(1, b'B');
    venue.run("the response", |_| other.poll().len() > 1);
    let Ok(Outbound::Accepted(accepted)) = Outbound::parse(&other.messages[1]) else {
        panic!("{:?}", other.messages);
    };
    // Each execution has given its iceberg order a new reference.
    let executions = accepted.order_reference().0;
    assert_eq!((executions + 1_000) / u64::from(EXECUTIONS), 2, "it waited for {executions} executions");

    venue.run("the rest of the burst", |venue| counter(venue, CounterId::OpenOrders) == 1);
    assert_eq!(counter(&venue, CounterId::MessagesIn), u64::from(icebergs + BURST + 1));
}

/// Regression: a fill-or-kill order that missed its quantity had no execution, so nothing counted its scan.
#[test]
fn long_scans_slow_their_connection_and_short_ones_do_not() {
    const FOK_ORDERS: u32 = 400;
    for (resting, is_long) in [(10, false), (1_000, true)] {
        let mut venue = Cluster::of(&[1], |config| {
            config.cluster = Default::default();
            config.capacity.open_orders_max = 4_000;
        });
        venue.run("listening", |venue| venue.nodes[0].status().unwrap().listening().is_some());
        let [mut attacker, _] = venue.log_in_at(0, Default::default());
        attacker.quantity = 1;
        (1..=resting).for_each(|number| attacker.order(number, b'S'));
        venue.run("the book", |_| attacker.poll().len() > resting as usize);

        // Its own orders cannot fill it, but only a visit shows whose they are.
        let mut fok = AppendageBuffer::new();
        fok.push(OptionTag::MIN_QUANTITY, 2_u32).unwrap().push(OptionTag::SELF_TRADE_PREVENTION, b'O').unwrap();
        attacker.quantity = 2;
        for number in resting + 1..=resting + FOK_ORDERS {
            attacker.order_where(number, b'B', &fok, |order| order.time_in_force = b'3');
        }
        // With a round trip of several milliseconds, the window alone would keep the scans below their allowance.
        let is_answered = (0..20_000).any(|_| {
            venue.step_by(Duration::from_micros(100));
            attacker.poll().len() > (resting + FOK_ORDERS) as usize
        });
        assert!(is_answered, "{resting} resting orders");
        let counter = |id| venue.nodes[0].counter(id);
        assert_eq!(counter(CounterId::OpenOrders), u64::from(resting));
        assert_eq!(counter(CounterId::ConnectionsThrottled) > 0, is_long, "{resting} resting orders");
    }
}
