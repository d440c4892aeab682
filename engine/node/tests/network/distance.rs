//! Nodes that are far apart, or behind a narrow link, with the default timeouts.

use crate::support::client::Client;
use crate::support::disks::lose_power_and_damage;
use crate::support::harness::{Cluster, KEY, host_ip};
use crate::support::leadership::{leads, serves, switch_to};
use crate::support::membership::{repeat_until, step};
use lockstep_admin_api::protocol::{AddNode, ChangeState, Command, Outcome, TransferLeadership};
use lockstep_config::AgentName;
use lockstep_net::Link;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::platform::Platform;
use lockstep_test_support::sized;
use serde_json::{Value, json};
use std::assert_matches;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Sets the links between two groups of node ids.
fn set_line(cluster: &Cluster, these: &[u8], those: &[u8], round_trip_ms: u32, kbit_per_s: u64) {
    let (delay, bytes_per_second) = (round_trip_ms * MS / 2, kbit_per_s * 125);
    let link = Link { delay, bytes_per_second, buffer_bytes: 16 << 20, ..Link::default() };
    for (this, that) in these.iter().flat_map(|this| those.iter().map(|that| (host_ip(*this), host_ip(*that)))) {
        cluster.network.set_link(this, that, link);
        cluster.network.set_link(that, this, link);
    }
}

fn separate(cluster: &Cluster, these: &[u8], those: &[u8], round_trip_ms: u32) {
    set_line(cluster, these, those, round_trip_ms, 1_000_000);
}

/// Node 1 leads, and the nodes `far` are at a second site.
fn two_sites(near: &[u8], far: &[u8], are_standbys: bool, round_trip_ms: u32) -> Cluster {
    let standbys = Vec::from_iter(far.iter().filter(|_| are_standbys).map(|id| u64::from(*id)));
    let mut cluster = Cluster::of(&[near, far].concat(), |config| {
        config.cluster.standbys.clone_from(&standbys);
        config.journal.log_buffer_bytes = 4 << 20;
    });
    separate(&cluster, near, far, round_trip_ms);
    cluster.await_leader();
    cluster.run_for(SECOND / 2 + 6 * round_trip_ms * MS);
    assert!(transfer(&mut cluster, Some(1)));
    leads(&mut cluster, 0);
    cluster
}

fn transfer(cluster: &mut Cluster, to: Option<u64>) -> bool {
    let leader = cluster.await_leader();
    matches!(
        cluster.command(leader, Command::TransferLeadership(TransferLeadership { to, force: false })),
        Outcome::Ok(_)
    )
}

fn status(cluster: &mut Cluster, at: usize) -> Value {
    cluster.admin(at, "\"show_cluster\"")
}

/// The problems of all members, as the node at `at` sees them.
fn problems(cluster: &mut Cluster, at: usize) -> Vec<String> {
    let members = cluster.view(at).members;
    members.iter().flat_map(|it| it.problems.iter().map(|what| format!("{}: {what}", it.node))).collect()
}

/// A client of the leader, whose orders expire at once.
struct Load {
    client: Client,
    sent: u32,
    received: usize,
}

impl Load {
    fn new(cluster: &mut Cluster) -> Self {
        let [client, _] = cluster.log_in(Default::default());
        Self { client, sent: 0, received: 0 }
    }

    /// Sends an order in each step.
    fn run(&mut self, cluster: &mut Cluster, step: Duration, steps: u32) {
        for _ in 0..steps {
            self.sent += 1;
            self.client.order_where(self.sent, b'B', &Default::default(), |order| order.time_in_force = b'3');
            self.received += self.client.poll().iter().filter(|kind| **kind == b'A').count();
            self.client.messages.clear();
            cluster.step_by(step);
        }
    }

    /// Sends `count` orders, 2,000 a second. Returns the age of the oldest unanswered order after each.
    fn latencies(&mut self, cluster: &mut Cluster, count: u32) -> Vec<Duration> {
        let sample = |_| {
            self.run(cluster, MS / 2, 1);
            (self.sent - self.received as u32) * MS / 2
        };
        (0..count).map(sample).collect()
    }
}

/// Regression: `TimeoutNow` overtook the commit of the membership, and the standby then lost every election. The
/// command sometimes reported success all the same.
#[test]
#[ignore = "slow: CI runs it"]
fn a_site_switch_ends_with_a_leader_that_has_committed() {
    for (far, round_trip_ms) in [(&[4][..], 104), (&[4], 300), (&[4, 5, 6], 300)] {
        let mut cluster = two_sites(&[1, 2, 3], far, true, round_trip_ms);
        let mut messages = Default::default();
        for (trades, to) in [(1, 4), (2, 1)] {
            let from = cluster.await_leader();
            let term = cluster.view(from).term;
            let outcome = cluster.command(from, switch_to(to));
            let Outcome::Ok(reply) = outcome else { panic!("{round_trip_ms} ms: {outcome:?}") };
            let leader = json!(reply)["to"].as_u64().unwrap() as usize - 1;
            assert!(serves(&cluster, leader) && (leader < 3) == (to == 1));
            assert_eq!(cluster.view(leader).term, term + 1);
            let mut clients = cluster.log_in_at(leader, messages);
            cluster.trade(&mut clients, trades);
            messages = clients.map(|client| client.messages);
        }
    }
}

#[test]
fn a_site_switch_is_unconfirmed_while_the_new_leader_cannot_commit() {
    let mut cluster = two_sites(&[1, 2, 3], &[4], true, 20);
    cluster.nodes[3].hanging = Some(AgentName::Sequencer);
    assert_matches!(cluster.command(0, switch_to(4)), Outcome::Error(it) if it.message.contains("safe to repeat"));
    assert_eq!(cluster.view(0).leader, Some(4));
    cluster.nodes[3].hanging = None;
    assert_matches!(cluster.command(0, switch_to(4)), Outcome::Ok(_));
}

/// Kills or freezes the leader, and returns the time until another node serves.
fn fail_leader(cluster: &mut Cluster, is_frozen: bool) -> Duration {
    let old = cluster.await_leader();
    let frozen = cluster.nodes[old].running.take().filter(|_| is_frozen);
    let took = cluster.run("a new leader", |cluster| cluster.leader().is_some());
    drop(frozen);
    took
}

/// Regression: no election outlasted a round trip above the election timeout.
#[test]
#[ignore = "slow: CI runs it"]
fn a_distant_voter_is_redundancy() {
    for (round_trip_ms, is_frozen) in [(110, true), (300, true), (300, false)] {
        let mut cluster = two_sites(&[1, 2], &[3], false, round_trip_ms);
        Load::new(&mut cluster).run(&mut cluster, 2 * MS, 500);
        assert!(problems(&mut cluster, 0).is_empty());
        assert!(cluster.view(0).members.iter().all(|member| member.quorum_survives == Some(true)));
        let took = fail_leader(&mut cluster, is_frozen);
        assert!(took < 12 * round_trip_ms * MS, "{took:?}");
        let leader = cluster.await_leader();
        let term = cluster.view(leader).term;
        cluster.run_for(4 * SECOND);
        assert_eq!((cluster.view(leader).term, problems(&mut cluster, leader)), (term, vec![]));
    }
}

#[test]
fn an_evenly_distant_cluster_keeps_its_leader_and_reports_no_problem() {
    let mut cluster = Cluster::new();
    separate(&cluster, &[1, 2, 3], &[1, 2, 3], 300);
    let mut load = Load::new(&mut cluster);
    let leader = cluster.await_leader();
    let term = cluster.view(leader).term;
    // The rotation replaces each connection, which interrupts it for a round trip.
    for (current, new) in
        [(KEY, None), (KEY, Some(&b"a new key for the cluster"[..])), (b"a new key for the cluster", None)]
    {
        cluster.nodes.iter().for_each(|node| node.set_keys(current, new));
        load.run(&mut cluster, 5 * MS, 500);
        for at in 0..3 {
            assert_eq!((cluster.view(at).term, problems(&mut cluster, at)), (term, vec![]));
        }
    }
    let round_trip_us = status(&mut cluster, 0)["members"][1]["round_trip_us"].as_u64().unwrap();
    assert!((300_000..325_000).contains(&round_trip_us), "{round_trip_us}");
    fail_leader(&mut cluster, false);
    let leader = cluster.await_leader();
    assert_eq!(cluster.view(leader).term, term + 1);
}

#[test]
#[ignore = "slow: CI runs it"]
fn distant_nodes_do_not_delay_a_failover_between_nearby_voters() {
    for (near, are_standbys) in [(&[1, 2, 3][..], true), (&[1, 2, 3, 4], false)] {
        for (is_frozen, limit) in [(false, 40 * MS), (true, 160 * MS)] {
            let took = fail_leader(&mut two_sites(near, &[5], are_standbys, 300), is_frozen);
            assert!(took < limit, "{took:?}");
        }
    }
}

#[test]
fn nearby_voters_replace_a_distant_leader_as_quickly_as_a_near_one() {
    // It leads until the last heartbeat has arrived, which takes 150 ms.
    let took = fail_leader(&mut two_sites(&[1], &[2, 3], false, 300), true);
    assert!(took < 150 * MS + 160 * MS, "{took:?}");
}

#[test]
fn nearby_voters_elect_soon_after_a_long_partition() {
    let mut cluster = two_sites(&[1, 2, 3], &[4], true, 300);
    cluster.network.partition(&[1, 2, 3].map(host_ip), &[1, 2, 3, 4].map(host_ip));
    (0..sized(100, 6_000)).for_each(|_| cluster.step_by(100 * MS));
    assert_eq!(cluster.leader(), None);
    cluster.network.heal_all();
    assert!(cluster.run("a leader", |cluster| cluster.leader().is_some()) < 2 * SECOND);
}

/// Regression: at most 4,096 batches were in flight, which is 27,000 a second at this distance.
#[test]
#[ignore = "slow: CI runs it"]
fn a_distant_standby_keeps_up_with_100_000_single_orders_a_second() {
    const STEP: Duration = Duration::from_micros(10);
    let mut cluster = two_sites(&[1], &[2], true, 150);
    let mut load = Load::new(&mut cluster);
    let applied = |cluster: &Cluster, at: usize| cluster.nodes[at].status().unwrap().applied().index.0;
    load.run(&mut cluster, STEP, 10_000);
    for _ in 0..sized(3, 50) {
        let before = applied(&cluster, 0);
        load.run(&mut cluster, STEP, 10_000);
        assert!(applied(&cluster, 0) - before >= 9_990, "each order must have a batch of its own");
        // 7,500 batches are on their way.
        let lag = applied(&cluster, 0) - applied(&cluster, 1);
        assert!(lag < 8_000, "{lag} batches");
    }
}

#[test]
#[ignore = "slow: CI runs it"]
fn a_slow_or_absent_standby_costs_no_latency() {
    let latencies = |fault: fn(&mut Cluster)| {
        let mut cluster = two_sites(&[1, 2, 3], &[4], true, 0);
        let mut load = Load::new(&mut cluster);
        fault(&mut cluster);
        load.latencies(&mut cluster, 2_500)
    };
    let usual = latencies(|_| ());
    assert!(latencies(|cluster| set_line(cluster, &[1], &[4], 150, 500)) == usual);
    assert!(latencies(|cluster| cluster.nodes[3].running = None) == usual);
}

/// Regression: the log that a standby had missed filled the queue of the leader's uplink, so that orders waited and the
/// followers started an election.
#[test]
#[ignore = "slow: CI runs it"]
fn a_standby_that_catches_up_leaves_a_shared_link_to_the_voters() {
    let mut cluster = two_sites(&[1, 2, 3], &[4], true, 150);
    let mut load = Load::new(&mut cluster);
    let term = cluster.view(0).term;
    cluster.nodes[3].running = None;
    load.run(&mut cluster, MS / 2, 12_000);
    for (peer, delay) in [(2, MS / 100), (3, MS / 100), (4, 75 * MS)] {
        let bytes_per_second = 5_000_000;
        let link = Link { delay, bytes_per_second, is_shared: true, buffer_bytes: 4 << 20, ..Link::default() };
        cluster.network.set_link(host_ip(1), host_ip(peer), link);
    }
    cluster.nodes[3].start();
    let latency = load.latencies(&mut cluster, 6_400).into_iter().max().unwrap();
    assert!(latency < 25 * MS, "{latency:?}");
    // The standby would still be far behind at the lowest rate of the pace, or if it got its backlog twice.
    let view = cluster.view(0);
    assert!(view.term == term && view.members[3].lag_ms.is_some_and(|ms| ms < 200), "{view:?}");
}

/// Regression: any progress made a voter count, even 13 s behind.
#[test]
fn a_voter_is_no_redundancy_while_it_is_seconds_behind() {
    let mut cluster = two_sites(&[1, 2], &[3], false, 2);
    set_line(&cluster, &[1], &[3], 2, 400);
    let mut load = Load::new(&mut cluster);
    load.run(&mut cluster, 4 * MS, 1_000);
    for _ in 0..10 {
        load.run(&mut cluster, 4 * MS, 20);
        assert_eq!(cluster.view(0).members[1].quorum_survives, Some(false));
        assert_eq!(problems(&mut cluster, 0), ["3: replication lag"]);
        assert_eq!(cluster.nodes[0].counter(CounterId::VotersHealthy), 2);
    }
    assert!(!transfer(&mut cluster, Some(3)) && serves(&cluster, 0));
    separate(&cluster, &[1], &[3], 2);
    cluster.run_for(12 * SECOND);
    assert_eq!((cluster.view(0).members[1].quorum_survives, problems(&mut cluster, 0)), (Some(true), vec![]));
}

/// Regression: the leader's reports waited behind the log. So the standby saw no lag, and took its clock for wrong.
#[test]
fn a_standby_behind_a_congested_line_reports_stale_information_and_no_clock_skew() {
    let mut cluster = two_sites(&[1], &[2], true, 300);
    let mut load = Load::new(&mut cluster);
    load.run(&mut cluster, 2 * MS, 500);
    assert_eq!(status(&mut cluster, 1)["promotion"]["stale_ms"], Value::Null);
    assert_eq!(cluster.nodes[1].counter(CounterId::StandbysReady), 1);
    set_line(&cluster, &[1], &[2], 300, 500);
    load.run(&mut cluster, 2 * MS, 4_000);
    let behind_ms = (cluster.nodes[1].machine.wall_ns() - cluster.view(1).promotion.unwrap().timestamp) / 1_000_000;
    assert!(behind_ms > 4_000, "{behind_ms}");
    assert_eq!(problems(&mut cluster, 0), ["2: replication lag"]);
    assert_eq!(cluster.nodes[1].counter(CounterId::StandbysReady), 0);
    // The operator needs the figure most after the site is lost.
    cluster.network.partition(&[host_ip(1)], &[host_ip(2)]);
    cluster.run_for(2 * SECOND);
    let promotion = &status(&mut cluster, 1)["promotion"];
    assert!(["stale_ms", "lag_ms"].iter().all(|key| promotion[key].as_u64() > Some(behind_ms - 500)), "{promotion}");
}

#[test]
fn a_wrong_clock_is_still_found_at_a_distance() {
    let mut cluster = two_sites(&[1, 2, 3], &[4], true, 300);
    let machine = &cluster.nodes[3].machine;
    machine.set_wall_ns(machine.wall_ns() + 2_000_000_000);
    cluster.run_for(2 * SECOND);
    assert_eq!(problems(&mut cluster, 0), ["4: clock skew"]);
}

/// Regression: every node was healthy while each order took 400 ms, and a transfer failed.
#[test]
#[ignore = "slow: CI runs it"]
fn a_leader_behind_a_slow_link_is_reported_and_can_be_moved() {
    let mut cluster = two_sites(&[1], &[2, 3], false, 2);
    for round_trip_ms in (20..=400).step_by(20) {
        separate(&cluster, &[1], &[2, 3], round_trip_ms);
        cluster.run_for(100 * MS);
    }
    cluster.run_for(4 * SECOND);
    (0..3).for_each(|at| assert_eq!(problems(&mut cluster, at), ["1: slow link"]));
    assert!(transfer(&mut cluster, Some(2)));
    cluster.run_for(2 * SECOND);
    assert!(serves(&cluster, 1) && problems(&mut cluster, 1).is_empty());
    // A transfer without a target avoids the distant voter, but an operator may name it.
    assert!(transfer(&mut cluster, None));
    leads(&mut cluster, 2);
    cluster.run_for(2 * SECOND);
    assert!(transfer(&mut cluster, Some(1)));
    leads(&mut cluster, 0);
}

#[test]
fn a_transfer_to_a_dead_nearby_node_stops_the_sequencer_for_one_election_timeout() {
    let mut cluster = two_sites(&[1, 2], &[3], false, 300);
    let command = Command::TransferLeadership(TransferLeadership { to: Some(2), force: false });
    let _reply = cluster.nodes[0].running.as_ref().unwrap().commands.give(command, "a test");
    let sequences = |cluster: &mut Cluster| cluster.nodes[0].status().unwrap().leading().is_some();
    cluster.run("the transfer", |cluster| !sequences(cluster));
    cluster.nodes[1].hanging = Some(AgentName::Consensus);
    let pause = cluster.run("its end", sequences);
    assert!((90 * MS..=105 * MS).contains(&pause), "{pause:?}");
}

/// Regression: at a distance both nodes often dial at once, and one connection replaces the other. A repair's request
/// was lost with the first, and the node waited 10 s for the response.
#[test]
#[ignore = "slow: CI runs it"]
fn a_repair_survives_crossed_connections() {
    for standby_boots_after in [400 * MS, 500 * MS, 600 * MS] {
        let mut cluster = two_sites(&[1], &[2], true, 300);
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
        cluster.run_for(2 * SECOND);
        lose_power_and_damage(&mut cluster.nodes[0], 1, 0);
        cluster.nodes[1].lose_power();
        cluster.run_for(SECOND);
        cluster.nodes[0].start();
        cluster.run_for(standby_boots_after);
        assert!(cluster.nodes[0].repairing.is_some());
        cluster.nodes[1].start();
        let took = cluster.run("the repair", |cluster| cluster.nodes[0].running.is_some());
        assert!(took < 6 * SECOND, "{standby_boots_after:?}: {took:?}");
    }
}

/// Regression: a new node got its vote as soon as it had the journal id of a distant voter, while the end of their
/// handshake was still on the line. The new node then failed. The distant voter had never heard of it, and so stopped
/// counting. Three healthy voters of four could neither commit nor remove the fourth.
#[test]
fn a_new_voter_that_fails_at_once_leaves_a_quorum() {
    let mut outcomes = Vec::new();
    for cut_after_ms in (0..=1_000).step_by(100) {
        let mut cluster = two_sites(&[1, 2], &[3], false, 200);
        separate(&cluster, &[4], &[3], 200);
        let request = Command::AddNode(AddNode { node: Some(4), standby: false });
        repeat_until(&mut cluster, 0, &request, ChangeState::AwaitingNode);
        cluster.add(4, &[1, 2, 3, 4]);
        cluster.run_for(cut_after_ms * MS);
        cluster.network.partition(&[host_ip(4)], &[host_ip(3)]);
        let is_voter = (0..20).any(|_| {
            cluster.run_for(50 * MS);
            step(&mut cluster, 0, &request).unwrap().state == ChangeState::Done
        });
        outcomes.push(is_voter);
        cluster.nodes[3].running = None;
        cluster.run_for(SECOND / 2);
        let problems = cluster.view(2).members.remove(2).problems;
        assert!(!problems.contains(&"bootstrapping".into()), "cut after {cut_after_ms} ms");
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
    }
    assert!(!outcomes[0] && outcomes.contains(&true), "the cuts are not on both sides of the handshake: {outcomes:?}");
}
