//! What carries over to a new leader: the trading day, the clock and announcements.

use crate::support::disks::hard_state;
use crate::support::environment::TEN_O_CLOCK_NS;
use crate::support::harness::{Cluster, Node};
use crate::support::leadership::fail_over;
use lockstep_admin_api::protocol::{Command, Outcome, TransferLeadership};
use lockstep_config::{AfterOutage, AgentName};
use lockstep_journal::storage::Storage;
use lockstep_pipeline::status::Status;
use lockstep_runtime::platform::Platform;
use std::assert_matches;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
/// Slightly longer than the period of a node's background checks.
const CHECK_PERIOD: Duration = Duration::from_millis(1_100);

/// Hangs the successor of a transfer once it has confirmed that its vote is stored.
fn stop_successor_after_its_vote(cluster: &mut Cluster, successor: usize) {
    let id = u64::from(cluster.nodes[successor].id);
    let term = hard_state(cluster, successor).term;
    cluster.run("the successor's vote", |cluster| {
        let stored = hard_state(cluster, successor);
        (stored.term, stored.vote) == (term + 1, id)
    });
    cluster.step();
    cluster.nodes[successor].hanging = Some(AgentName::Consensus);
}

fn begin_transfer(cluster: &Cluster, leader: usize, successor: usize) -> impl Fn() -> Option<Outcome> + use<> {
    let transfer = Command::TransferLeadership(TransferLeadership { to: Some(successor as u64 + 1), force: false });
    let reply = cluster.nodes[leader].running.as_ref().unwrap().commands.give(transfer, "a test");
    move || reply.try_recv().ok()
}

/// The longest time within the next `time` in which no node serves.
fn longest_pause(cluster: &mut Cluster, time: Duration) -> Duration {
    let (mut pause, mut longest) = (Duration::ZERO, Duration::ZERO);
    for _ in 0..time.as_millis() {
        cluster.step();
        pause = if cluster.leader().is_some() { Duration::ZERO } else { pause + Duration::from_millis(1) };
        longest = longest.max(pause);
    }
    longest
}

/// Regression: the leader stopped serving 20 ms after the command, and one sync of 130 ms stopped trading for 0.9 s.
#[test]
fn a_leader_serves_until_its_successor_has_stored_its_vote() {
    for (sync_ms, succeeds) in [(130, true), (600, true), (3_000, false)] {
        let mut cluster = Cluster::new();
        let leader = cluster.await_leader();
        cluster.await_convergence();
        let successor = (leader + 1) % 3;
        cluster.nodes[successor].hanging_worker = Some("hard-state");
        let reply = begin_transfer(&cluster, leader, successor);
        assert_eq!(longest_pause(&mut cluster, Duration::from_millis(sync_ms)), Duration::ZERO);
        cluster.nodes[successor].hanging_worker = None;
        assert!(longest_pause(&mut cluster, Duration::from_secs(1)) < Duration::from_millis(50));
        assert_eq!(cluster.leader(), Some(if succeeds { successor } else { leader }), "{sync_ms} ms");
        assert_eq!(matches!(reply().unwrap(), Outcome::Ok(_)), succeeds);
    }
}

/// Regression: the old leader led again, but served only when its transfer command had timed out, after ten election
/// timeouts.
#[test]
fn a_transfer_that_fails_late_stops_trading_no_longer_than_a_failover() {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    cluster.await_convergence();
    let successor = (leader + 1) % 3;
    let reply = begin_transfer(&cluster, leader, successor);
    stop_successor_after_its_vote(&mut cluster, successor);
    let timeout = Duration::from_millis(cluster.nodes[leader].config.cluster.election_timeout_ms);
    let pause = longest_pause(&mut cluster, 15 * timeout);
    assert!((timeout / 2..timeout * 3 / 2).contains(&pause), "{pause:?}");
    assert_matches!(reply().unwrap(), Outcome::Error(problem) if problem.message.contains("still leads"));
}

/// Regression: a transfer failed, and the leader began its term anew, which ends all connections in the log. Order
/// entry was stalled meanwhile, and saw the same term before and after. Its clients got heartbeats, but never another
/// response.
#[test]
fn failed_transfer_disconnects_clients_even_if_order_entry_was_stalled() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let leading = |cluster: &Cluster| cluster.nodes[leader].status().unwrap().leading();
    let term = leading(&cluster);
    let successor = (leader + 1) % 3;
    cluster.nodes[leader].hanging = Some(AgentName::OrderEntry);
    let _reply = begin_transfer(&cluster, leader, successor);
    stop_successor_after_its_vote(&mut cluster, successor);
    cluster.run("the sequencer to stop", |cluster| leading(cluster).is_none());
    cluster.run("the same term to resume", |cluster| leading(cluster) == term);
    cluster.nodes[leader].hanging = None;
    cluster.run_for(Duration::from_millis(100));
    for client in &mut clients {
        // A heartbeat may precede the end.
        client.poll();
        client.poll();
        assert!(client.is_disconnected, "its requests are ignored, but its connection is open");
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
}

/// Regression: an unhealthy leader transferred leadership to a node on probation, whose rollback would have caused a
/// second failover.
#[test]
fn a_node_on_probation_is_the_last_choice_of_successor() {
    for step in [1, 2] {
        let mut cluster = Cluster::new();
        let first = cluster.await_leader();
        let on_probation = (first + step) % 3;
        let proven = (first + 3 - step) % 3;
        cluster.nodes[on_probation].status().unwrap().set_restart_id(1);
        cluster.run_for(Duration::from_millis(300));
        for (unhealthy, successor) in [(first, proven), (proven, on_probation)] {
            let disk = &cluster.nodes[unhealthy].disk;
            let space = disk.space().unwrap();
            disk.set_size(space.size - space.free + (1 << 20));
            cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != unhealthy));
            assert_eq!(cluster.leader(), Some(successor));
        }
    }
}

/// Regression: the leader's disk was nearly full, so it rejected new orders until an operator freed
/// space, although its peers had plenty.
#[test]
fn leader_low_on_disk_space_transfers_before_rejecting_orders() {
    let mut cluster = Cluster::new();
    let set_free_space = |cluster: &Cluster, at: usize, free: u64| {
        let disk = &cluster.nodes[at].disk;
        let space = disk.space().unwrap();
        disk.set_size(space.size - space.free + free);
    };
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let first = cluster.leader().unwrap();
    set_free_space(&cluster, first, 1 << 20);
    cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != first));
    let second = cluster.leader().unwrap();
    // A rejected order would fail the test here.
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);

    // If all nodes are low on space, the leader stays, and rejects new orders until space is freed.
    let third = 3 - first - second;
    set_free_space(&cluster, third, 1 << 20);
    cluster.run_for(2 * CHECK_PERIOD);
    set_free_space(&cluster, second, 1 << 20);
    let await_entry = |cluster: &mut Cluster, is_cancel_only: bool| {
        for _ in 0..20 {
            let leader = cluster.await_leader();
            let status = cluster.admin(leader, r#""show_status""#);
            if status["is_cancel_only"] == is_cancel_only {
                return;
            }
            cluster.run_for(CHECK_PERIOD / 4);
        }
        panic!("is_cancel_only should be {is_cancel_only}");
    };
    await_entry(&mut cluster, true);
    assert_eq!(cluster.leader(), Some(second));
    set_free_space(&cluster, third, 1 << 30);
    await_entry(&mut cluster, false);
    assert_eq!(cluster.leader(), Some(third));
}

/// Regression: a cluster that was stopped in the evening continued the same trading day the next
/// morning. The same happened when quorum was lost over midnight.
#[test]
fn day_that_ended_during_outage_closes_before_logins() {
    for is_stopped in [true, false] {
        let mut cluster = Cluster::new();
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
        let leader = cluster.leader().unwrap();
        let day = cluster.admin(leader, r#""show_day""#);
        assert_eq!((&day["open"], &day["date"]), (&true.into(), &20_261_217.into()));
        let down = [1, 2, 3].map(|after| (leader + after) % 3);
        let down = &down[usize::from(!is_stopped)..];
        for at in down {
            if is_stopped {
                cluster.stop(*at);
            } else {
                cluster.nodes[*at].running = None;
            }
        }
        cluster.run_for(CHECK_PERIOD);
        cluster.advance(22 * HOUR);
        down.iter().for_each(|at| cluster.nodes[*at].start());
        let leader = cluster.await_leader();
        let day = cluster.admin(leader, r#""show_day""#);
        assert_eq!((&day["open"], &day["date"]), (&true.into(), &20_261_218.into()));
    }
}

/// Regression: quorum was lost for an hour, during which an auction should have ended. The
/// surviving node had followed a leader before, so it treated this as a failover, and the auction
/// uncrossed before any participant could log in.
#[test]
fn auction_due_during_quorum_loss_does_not_uncross() {
    let auction = r#"{"start_auction":{"symbol":"AAAA","auction":"volatility","duration_ms":60000}}"#;
    for (outage, state) in [(HOUR, "halted"), (Duration::ZERO, "volatility_auction")] {
        let mut cluster = Cluster::with(|config| config.day.after_outage = AfterOutage::Halt);
        let [mut alice, mut bob] = cluster.log_in(Default::default());
        let first = cluster.leader().unwrap();
        cluster.admin(first, auction);
        alice.order(1, b'B');
        bob.order(1, b'S');
        cluster.run("orders", |_| {
            let mut clients = [&mut alice, &mut bob].into_iter();
            clients.all(|client| client.poll().ends_with(b"A"))
        });
        let second = fail_over(&mut cluster);
        // Only the third node receives this record, so it must win the next election.
        cluster.admin(second, r#"{"set_grace":{"grace_ns":1000000000000}}"#);
        cluster.await_convergence();
        cluster.run_for(CHECK_PERIOD);
        cluster.nodes[second].running = None;
        cluster.run_for(CHECK_PERIOD / 4);
        cluster.advance(outage);
        cluster.nodes[first].start();
        assert_eq!(cluster.await_leader(), 3 - first - second);
        let third = cluster.leader().unwrap();
        let instruments = cluster.admin(third, r#""show_instruments""#);
        assert_eq!(instruments[0]["state"], state);
    }
}

/// Regression: an operator announced the close of the day. The leader changed, and the day stayed open.
#[test]
fn announced_close_survives_failover() {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    let announce = r#"{"close_day_in":{"delay_ms":2000}}"#;
    let reply = cluster.admin(leader, announce);
    let closes_at = reply["closes_at"].as_u64().unwrap();
    let next = fail_over(&mut cluster);
    assert_eq!(cluster.admin(next, r#""show_day""#)["closes_at"], closes_at);
    cluster.run_for(Duration::from_secs(3));
    let day = cluster.admin(next, r#""show_day""#);
    assert_eq!((&day["open"], &day["date"]), (&false.into(), &20_261_217.into()));
}

/// Regression: time synchronisation stepped the followers' clocks 15 hours forward. The leader
/// died, and its successor wrote its own time into the log. The day closed at ten in the morning,
/// and venue time never goes back.
#[test]
fn clock_step_does_not_move_cluster_time() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.run_for(CHECK_PERIOD);
    let leader = cluster.leader().unwrap();
    let step_clock = |cluster: &Cluster, at: usize| {
        let machine = &cluster.nodes[at].machine;
        machine.set_wall_ns(machine.wall_ns() + 15 * HOUR.as_nanos() as u64);
    };
    step_clock(&cluster, (leader + 1) % 3);
    step_clock(&cluster, (leader + 2) % 3);
    let next = fail_over(&mut cluster);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
    cluster.run_for(2 * CHECK_PERIOD);
    let status = cluster.admin(next, r#""show_status""#);
    let passed_ns = status["timestamp"].as_u64().unwrap() - TEN_O_CLOCK_NS;
    assert!(passed_ns < 60_000_000_000, "{passed_ns}");
    assert_eq!(status["day"]["date"], 20_261_217);

    // The first node returns with a correct clock, and takes over leadership.
    cluster.nodes[leader].start();
    cluster.run("the node with a correct clock", |cluster| cluster.leader() == Some(leader));
}

/// Regression: the leader exited when its clock stepped. Clients waited for an election, and the
/// node for an operator.
#[test]
fn clock_step_transfers_leadership_without_exit() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.run_for(CHECK_PERIOD);
    let leader = cluster.leader().unwrap();
    let machine = &cluster.nodes[leader].machine;
    machine.set_wall_ns(machine.wall_ns() - HOUR.as_nanos() as u64);
    cluster.run("another leader", |cluster| cluster.leader().is_some_and(|next| next != leader));
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
    cluster.await_convergence();
}

/// Steps until a node leads that does not serve clients yet, and for which `has_begun` holds.
fn await_takeover(cluster: &mut Cluster, has_begun: impl Fn(&Status) -> bool) -> usize {
    let takes_over = |node: &Node| node.status().is_some_and(|it| it.leading().is_some() && has_begun(it));
    cluster.run("a takeover", |cluster| cluster.nodes.iter().any(takes_over));
    assert_eq!(cluster.leader(), None);
    cluster.nodes.iter().position(takes_over).unwrap()
}

/// Regression: a leader was deposed during its takeover, with the opening of a day due. Its control thread then waited
/// for records that the sequencer had dropped, and never served the admin socket again.
#[test]
fn leader_deposed_during_its_takeover_serves_commands() {
    let mut cluster = Cluster::new();
    let deposed = await_takeover(&mut cluster, |status| status.access_sequence().0 != 0);
    let node = &mut cluster.nodes[deposed];
    (node.hanging, node.hanging_worker) = (Some(AgentName::Consensus), Some("operator"));
    let leader = cluster.await_leader();
    cluster.nodes[deposed].hanging = None;
    cluster.run("the step-down", |cluster| cluster.nodes[deposed].status().unwrap().leading().is_none());
    cluster.nodes[deposed].hanging_worker = None;
    assert_eq!(cluster.view(deposed).leader, Some(cluster.nodes[leader].id.into()));
}

/// Regression: a new leader that could not commit served no command, not even `cluster status`.
#[test]
fn takeover_that_cannot_commit_serves_commands_and_continues_later() {
    // It waits for its first batch, or for the records that open the day.
    for is_seeded in [false, true] {
        let mut cluster = Cluster::new();
        let leader = await_takeover(&mut cluster, |status| !is_seeded || status.access_sequence().0 != 0);
        cluster.nodes.iter_mut().for_each(|node| node.hanging = Some(AgentName::Journal));
        cluster.run_for(Duration::from_millis(500));
        assert!(!cluster.view(leader).serving);
        assert!(cluster.nodes[leader].status().unwrap().leading().is_some());
        cluster.nodes.iter_mut().for_each(|node| node.hanging = None);
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
    }
}
