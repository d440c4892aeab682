//! After possible data loss nothing trades until an operator enables the venue.

use crate::support::client::Client;
use crate::support::harness::Cluster;
use crate::support::login::log_in;
use crate::support::recovery::{promote, restored};
use lockstep_admin_api::protocol::{AcceptedLoss, IdempotencyKey, Outcome, Request};
use lockstep_core::COMMAND_RESULTS_MAX;
use lockstep_record::Price;
use lockstep_runtime::counters::CounterId;
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use std::assert_matches;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);
const GTC: u8 = b'1';

/// Logs in at the leader from the first message of the present session.
fn session(cluster: &mut Cluster, user: &str) -> Client {
    let leader = cluster.await_leader();
    log_in(cluster, leader, user, ([b' '; 10], 1))
}

/// Sends what the client has queued. Returns the types of the responses.
fn responses(cluster: &mut Cluster, client: &mut Client) -> String {
    let before = client.messages.len();
    for _ in 0..50 {
        client.poll();
        cluster.step();
    }
    client.poll()[before..].iter().copied().map(char::from).collect()
}

fn admin(cluster: &mut Cluster, command: &str) -> serde_json::Value {
    let leader = cluster.await_leader();
    cluster.admin(leader, command)
}

fn open_orders(cluster: &mut Cluster) -> u64 {
    admin(cluster, r#""show_status""#)["open_orders"].as_u64().unwrap()
}

fn state(cluster: &mut Cluster) -> String {
    admin(cluster, r#""show_instruments""#)[0]["state"].as_str().unwrap().to_owned()
}

/// Enters a bid and an offer at the same price.
fn cross(cluster: &mut Cluster, time_in_force: u8) {
    for (user, side) in [("ALICE", b'B'), ("BOB", b'S')] {
        let mut client = session(cluster, user);
        client.order_where(1, side, &AppendageBuffer::new(), |order| order.time_in_force = time_in_force);
        assert_eq!(responses(cluster, &mut client), "A");
    }
    cluster.await_convergence();
}

fn restart(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at].running = None;
    cluster.nodes[at].start();
}

/// Replaces each node by a restore of its backup, and starts it after `outage`.
fn restore_all(cluster: &mut Cluster, outage: Duration) {
    cluster.run_for(Duration::from_millis(300));
    for node in &mut cluster.nodes {
        node.lose_power();
        node.disk = restored(&node.disk);
    }
    cluster.advance(outage);
    cluster.nodes.iter_mut().for_each(|node| node.start());
}

/// Regression: a promoted standby had missed a cancel, and the first client to log in traded against that order.
/// Disabling entry is not enough: here a cancel moves the midpoint to the limit of two pegged orders.
#[test]
fn a_promoted_node_accepts_only_cancels_until_the_venue_is_enabled() {
    for is_halt_reissued in [false, true] {
        let mut cluster = Cluster::new();
        let cluster = &mut cluster;
        let plain = AppendageBuffer::new();
        let mut pegged = AppendageBuffer::new();
        pegged.push_bytes(OptionTag::PRICE_TYPE, b"M").unwrap();
        let [mut alice, mut bob] = cluster.log_in(Default::default());
        alice.order_where(1, b'B', &plain, |order| order.price = Price(9_000));
        alice.order_where(2, b'B', &plain, |order| order.price = Price(10_000));
        alice.order_where(3, b'S', &plain, |order| order.price = Price(11_000));
        alice.order_where(4, b'B', &pegged, |order| order.display = b'N');
        assert_eq!(responses(cluster, &mut alice), "AAAA");
        bob.poll();
        bob.order_where(1, b'S', &pegged, |order| order.display = b'N');
        assert_eq!(responses(cluster, &mut bob), "A");
        cluster.await_convergence();
        (1..3).for_each(|at| cluster.nodes[at].running = None);
        cluster.run_for(LONG);
        promote(cluster, 0, AcceptedLoss::Unknown).unwrap();

        let mut alice = session(cluster, "ALICE");
        alice.cancel(2);
        alice.order(5, b'S');
        assert_eq!(responses(cluster, &mut alice), "CJ");
        restart(cluster, 0);
        assert_eq!(open_orders(cluster), 4);
        assert_eq!(admin(cluster, r#""show_status""#)["suspended"], true);
        if is_halt_reissued {
            admin(cluster, r#"{"halt":{"symbol":"AAAA"}}"#);
        }
        let reply = admin(cluster, r#"{"enable":{"venue":true}}"#).to_string();
        assert_eq!(reply.contains("stay halted: 1"), is_halt_reissued, "{reply}");
        assert_eq!(open_orders(cluster), if is_halt_reissued { 4 } else { 2 }, "the pegged orders trade");

        // An ordinary `disable` is no suspension.
        admin(cluster, r#"{"disable":{"venue":true}}"#);
        assert!(admin(cluster, r#""show_status""#)["suspended"].is_null());
    }
}

/// An auction falls due during the outage, in a venue with `after_outage = "trade"`. The leader that begins the
/// timeline fails before it has halted the instrument: a sole voter restarts, and in a cluster another node takes over.
#[test]
fn an_overdue_auction_does_not_trade_even_if_the_takeover_is_interrupted() {
    for (members, is_interrupted) in [(&[1][..], false), (&[1], true), (&[1, 2, 3], true)] {
        let mut cluster = Cluster::of(members, |_| ());
        let cluster = &mut cluster;
        admin(cluster, r#"{"start_auction":{"symbol":"AAAA","auction":"volatility","duration_ms":5000}}"#);
        cross(cluster, b'0');
        restore_all(cluster, Duration::from_secs(10));
        if is_interrupted {
            cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("operator"));
            cluster.run_for(LONG);
            let leads = |at: &usize| cluster.nodes[*at].status().unwrap().leading().is_some();
            let leader = (0..members.len()).find(leads).expect("a leader in its takeover");
            assert_eq!(cluster.nodes[leader].counter(CounterId::TradingSuspended), 1);
            cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = None);
            cluster.nodes[leader].running = None;
            if members.len() == 1 {
                cluster.nodes[leader].start();
            }
        }
        cluster.run_for(LONG);
        assert_eq!((open_orders(cluster), &*state(cluster)), (2, "halted"), "{members:?}");
        // Regression: a script that resumed every instrument uncrossed the book.
        let leader = cluster.await_leader();
        let resume = serde_json::from_str(r#"{"resume":{"all":true}}"#).unwrap();
        let refusal = cluster.command(leader, resume);
        assert_matches!(&refusal, Outcome::Error(it) if it.message.contains("enable --venue"));

        admin(cluster, r#"{"enable":{"venue":true}}"#);
        assert_eq!((open_orders(cluster), &*state(cluster)), (2, "volatility_auction"));
        if members.len() == 1 {
            cluster.advance(Duration::from_secs(60));
            cluster.run_for(LONG);
            assert_eq!((open_orders(cluster), &*state(cluster)), (0, "trading"));
        }
    }
}

/// A schedule ends a halt at its close, and would uncross the book when it opens the next day. That day begins during
/// the outage, or while the venue is suspended.
#[test]
fn a_suspension_outlasts_the_day() {
    const HOUR: Duration = Duration::from_secs(3_600);
    for (close_at, outage_hours) in [(None, 0), (None, 25), (Some("never"), 0), (Some("never"), 25)] {
        let mut cluster = Cluster::of(&[1], |config| {
            let day = close_at.map_or_else(String::new, |at| format!("close_at = {at:?}\n"));
            let text = crate::support::environment::config_text([10, 0, 0, 1].into(), "")
                .replace("[day]\n", &format!("[day]\n{day}"));
            config.day = lockstep_config::Config::parse(&text).unwrap().day;
        });
        let cluster = &mut cluster;
        let schedule = r#""opening_auction":"09:00","trading":"10:30","closed":"16:00""#;
        admin(cluster, &format!(r#"{{"set_schedule":{{"symbol":"AAAA","schedule":{{{schedule}}}}}}}"#));
        admin(cluster, r#"{"halt":{"symbol":"AAAA"}}"#);
        admin(cluster, r#"{"set_state":{"symbol":"AAAA","state":"opening_auction"}}"#);
        cross(cluster, GTC);
        restore_all(cluster, outage_hours * HOUR);
        cluster.await_leader();
        for _ in outage_hours..25 {
            cluster.advance(HOUR);
            cluster.run_for(Duration::from_millis(50));
        }
        let status = admin(cluster, r#""show_status""#);
        assert_eq!(status["day"]["date"], 20_261_218, "{status}");
        assert_eq!((open_orders(cluster), &*state(cluster)), (2, "halted"), "{close_at:?} {outage_hours}");
        admin(cluster, r#"{"enable":{"venue":true}}"#);
        assert_eq!(state(cluster), "volatility_auction", "the opening auction is repeated");
    }
}

/// Regression: 1,030 deposits evicted the suspension from the cache of admin commands. The status then showed an
/// ordinary stop, and the instrument stayed halted when the venue was enabled.
#[test]
#[ignore = "slow: CI runs it"]
fn routine_commands_do_not_end_a_suspension() {
    let corrections = ["corrections_0_3", "corrections_0_4"];
    for (features, day_every) in [(&[][..], usize::MAX), (&[], 200), (&corrections, usize::MAX)] {
        let mut cluster =
            Cluster::of(&[1], |config| config.seed.features = features.iter().map(|it| it.to_string()).collect());
        let cluster = &mut cluster;
        admin(cluster, r#"{"start_auction":{"symbol":"AAAA","auction":"volatility","duration_ms":5000}}"#);
        cross(cluster, b'0');
        restore_all(cluster, Duration::from_secs(10));
        cluster.await_leader();
        admin(cluster, r#"{"mass_cancel":{"symbol":"AAAA"}}"#);
        for key in 1..=COMMAND_RESULTS_MAX + 100 {
            // A new day repeated only the halts of instruments that could still trade.
            if key % day_every == 0 {
                cluster.advance(Duration::from_secs(24 * 3_600));
                cluster.run_for(Duration::from_millis(50));
            }
            let command = serde_json::from_str(r#"{"set_grace":{"grace_ns":1000000000}}"#).unwrap();
            let request = Request { idempotency_key: Some(IdempotencyKey(key as u64)), ..Request::new(command) };
            let response = cluster.nodes[0].running.as_ref().unwrap().commands.request(request, "a test");
            cluster.run("a response", |_| response.try_recv().is_ok_and(|it| matches!(it, Outcome::Ok(_))));
        }
        restart(cluster, 0);
        assert_eq!(admin(cluster, r#""show_status""#)["suspended"], true, "{features:?}");
        assert_eq!(state(cluster), "halted");

        admin(cluster, r#"{"enable":{"venue":true}}"#);
        assert!(admin(cluster, r#""show_status""#)["suspended"].is_null());
        assert_eq!(state(cluster), "volatility_auction", "{features:?} {day_every}");
    }
}
