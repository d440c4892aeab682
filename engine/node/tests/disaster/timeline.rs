//! After possible data loss a client gets a new session name, and after any other recovery it keeps the old one.

use crate::support::client::{Client, SESSION_MARK};
use crate::support::disks::hard_state;
use crate::support::harness::Cluster;
use crate::support::leadership::switch_to;
use crate::support::login::{connect, log_in};
use crate::support::membership::{add_standby, repeat_until};
use crate::support::recovery::{self, ACCEPT_ANY_LOSS, restored};
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{
    AcceptedLoss, ChangeState, Command, MemberView, OpenDay, Outcome, PromoteNode, Reply, SwitchSite,
};
use lockstep_config::{AcknowledgementPolicy, AgentName, ClusterConfig, JOURNAL_DIRECTORY};
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};
use lockstep_record::SessionName;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::fatal::ExitCode;
use lockstep_wire::ouch::Outbound;
use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

const BLANK: [u8; 10] = [b' '; 10];
/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

fn name(client: &Client) -> [u8; 10] {
    client.accepted.expect("it is logged in").0
}

fn kinds(client: &mut Client) -> String {
    let kinds = client.poll().into_iter();
    kinds.filter(|kind| *kind != SESSION_MARK).map(char::from).collect()
}

/// The order references and match numbers that a client has received.
fn ids(client: &Client) -> Vec<(char, u64)> {
    let id = |message: &Vec<u8>| match Outbound::parse(message).ok()? {
        Outbound::Accepted(accepted) => Some(('A', accepted.order_reference().0)),
        Outbound::Executed(executed) => Some(('E', executed.match_number().0)),
        _ => None,
    };
    client.messages.iter().filter_map(id).collect()
}

fn order(cluster: &mut Cluster, client: &mut Client, user_ref: u32, side: u8) {
    cluster.resume_trading();
    let before = client.poll().len();
    client.order(user_ref, side);
    cluster.run("a response", |_| client.poll().len() > before);
}

fn promote() -> Command {
    Command::PromoteNode(PromoteNode {
        fenced_by: "it burned".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    })
}

/// Regression: the standby lacked a client's last order when it was promoted. Then the client's
/// resting order traded, so its stream had the same length again. The client resumed without
/// noticing: it considered the lost order open, and never received the execution.
#[test]
fn a_client_does_not_resume_across_a_lossy_promotion() {
    let Venue { mut cluster, clients: [mut alice, _], .. } = Venue::with_standby();
    order(&mut cluster, &mut alice, 1_000, b'B');
    cluster.await_convergence();
    cluster.run_for(LONG);
    cluster.nodes[STANDBY].running = None;
    let old = name(&alice);
    let kept = alice.messages.len() as u64;
    order(&mut cluster, &mut alice, 1_001, b'B');
    (0..STANDBY).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[STANDBY].start();
    cluster.run_for(LONG);
    let promoted = cluster.command(STANDBY, promote());
    assert_matches!(promoted, Outcome::Ok(_));
    cluster.await_leader();
    let mut bob = log_in(&mut cluster, STANDBY, "BOB", (BLANK, 1));
    order(&mut cluster, &mut bob, 1_000, b'S');
    assert!(ids(&bob).iter().all(|id| !ids(&alice).contains(id)));

    for restarts in [false, true] {
        if restarts {
            cluster.nodes[STANDBY].running = None;
            cluster.nodes[STANDBY].start();
            cluster.await_leader();
        }
        let beyond = log_in(&mut cluster, STANDBY, "ALICE", (old, kept + 2));
        assert_eq!(beyond.accepted, Some((old, kept + 1)));
        assert!(beyond.has_ended && beyond.messages.is_empty());
        let rest = log_in(&mut cluster, STANDBY, "ALICE", (old, 2));
        assert!(rest.has_ended && rest.messages == alice.messages[1..kept as usize]);
        assert_eq!(rest.text, format!("data loss, next session {}", name(&bob).escape_ascii()));
        assert_eq!(log_in(&mut cluster, STANDBY, "ALICE", (BLANK, 2)).text, "S");
    }
    let lost = log_in(&mut cluster, STANDBY, "ALICE", (*b"  20261218", 5));
    assert!(lost.has_ended && lost.accepted == Some((*b"  20261218", 1)));
    assert_eq!(lost.text, "data loss");
    let mut alice = log_in(&mut cluster, STANDBY, "ALICE", (BLANK, 1));
    assert!(name(&alice) != old && name(&alice) == name(&bob));
    assert_eq!(kinds(&mut alice), "RE");
    assert!(log_in(&mut cluster, STANDBY, "ALICE", (BLANK, 3)).is_logged_in);
}

/// A promoted node cannot know whether the uncommitted end of its log was acknowledged or replaced (decision 0054).
/// Here it was replaced, by an order with the same fields. The comparison in docs/reference/wire-protocol.md must find
/// exactly that message.
#[test]
fn a_client_finds_a_replaced_tail_by_comparing_its_last_message() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let stale = cluster.leader().unwrap();
    let hosts = [0, 1, 2].map(|by| cluster.nodes[(stale + by) % 3].address().ip());
    cluster.network.partition(&hosts[..1], &hosts[1..]);
    clients[0].order(2, b'B');
    for _ in 0..5 {
        clients[0].poll();
        cluster.step();
    }
    cluster.nodes[stale].running = None;
    let leader = cluster.await_leader();
    let mut alice = log_in(&mut cluster, leader, "ALICE", (BLANK, 1));
    order(&mut cluster, &mut alice, 2, b'B');
    cluster.nodes.iter_mut().for_each(|node| node.running = None);
    cluster.nodes[stale].start();
    cluster.run_for(LONG);
    let promoted = cluster.command(stale, promote());
    assert_matches!(promoted, Outcome::Ok(_));
    cluster.await_leader();
    let mut again = log_in(&mut cluster, stale, "ALICE", (name(&alice), 1));
    assert!(again.has_ended);
    assert_eq!([kinds(&mut again), kinds(&mut alice)], ["SAEA", "SAEA"]);
    assert!(again.messages[..3] == alice.messages[..3] && again.messages[3] != alice.messages[3]);
}

/// The node on which the operator accepts the loss fails at various steps afterwards, alone or with
/// its peers.
#[test]
fn accepted_loss_starts_timeline_and_failover_does_not() {
    for (steps, all_fail) in [(3, false), (3, true), (20, false), (150, true), (600, false)] {
        let mut cluster = Cluster::with(|config| {
            config.acknowledge.policy = AcknowledgementPolicy::Replicated;
        });
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
        cluster.run_for(Duration::from_millis(300));
        cluster.nodes.iter_mut().for_each(|node| node.lose_power());
        cluster.nodes[..2].iter_mut().for_each(|node| node.start());
        cluster.run_for(LONG);
        let accepts = |at: &usize| matches!(cluster.command(*at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
        let accepting = (0..2).find(accepts).expect("one has the longest log");
        cluster.nodes[2].start();
        (0..steps).for_each(|_| cluster.step());
        for at in (0..3).filter(|at| all_fail || *at == accepting) {
            cluster.nodes[at].running = None;
            if all_fail {
                cluster.nodes[at].start();
            }
        }
        cluster.run_for(LONG);
        if cluster.leader().is_none() {
            // The others had not caught up, so they are still restricted, and the operator repeats the command.
            assert!(
                steps < 600 && !all_fail,
                "a completed recovery survives a failover, and all voters need no operator"
            );
            let accepts = |at| matches!(cluster.command(at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
            assert!((0..3).filter(|at| *at != accepting).any(accepts), "{steps} steps");
        }
        let leader = cluster.await_leader();
        let new = name(&log_in(&mut cluster, leader, "BOB", (BLANK, 1)));
        assert_ne!(new, name(&clients[0]), "{steps} steps");
        if !all_fail {
            cluster.nodes[accepting].start();
        }
        cluster.await_convergence();
        cluster.run_for(Duration::from_millis(300));
        cluster.nodes[leader].running = None;
        let leader = cluster.await_leader();
        assert_eq!(log_in(&mut cluster, leader, "ALICE", (BLANK, 2)).text, "S");
        assert_eq!(name(&log_in(&mut cluster, leader, "BOB", (BLANK, 1))), new);
    }
}

/// Waits for the leader of a cluster. A single node reports no leadership.
fn serving(cluster: &mut Cluster) -> usize {
    if cluster.nodes[0].config.cluster.is_enabled() { cluster.await_leader() } else { 0 }
}

/// The session name that a new login gets.
fn session(cluster: &mut Cluster) -> [u8; 10] {
    let leader = serving(cluster);
    name(&log_in(cluster, leader, "BOB", (BLANK, 1)))
}

fn session_after_failover(cluster: &mut Cluster) -> [u8; 10] {
    cluster.await_convergence();
    cluster.run_for(LONG);
    let leader = cluster.await_leader();
    cluster.nodes[leader].running = None;
    session(cluster)
}

/// Replaces the node by a restore of its backup, and does not start it.
fn restore(cluster: &mut Cluster, at: usize) {
    cluster.run_for(Duration::from_millis(300));
    let node = &mut cluster.nodes[at];
    node.lose_power();
    node.disk = restored(&node.disk);
}

/// Regression: a joining node lost power when it had batches but no stored membership. It
/// considered itself the only replica and sent a loss term to its peers. At the next failover,
/// every client got End of Session.
#[test]
fn a_power_loss_of_a_joining_node_keeps_the_session() {
    let mut cluster = Cluster::with(|config| config.acknowledge.policy = AcknowledgementPolicy::Replicated);
    let old = session(&mut cluster);
    let leader = cluster.await_leader();
    let add = add_standby(Some(4));
    repeat_until(&mut cluster, leader, &add, ChangeState::AwaitingNode);
    cluster.add(4, &[1, 2, 3, 4]);
    cluster.nodes[STANDBY].running = None;
    cluster.nodes[STANDBY].config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    cluster.nodes[STANDBY].start();
    cluster.run("its term", |cluster| hard_state(cluster, STANDBY).term != 0);
    cluster.nodes[STANDBY].hanging_worker = Some("hard-state");
    cluster.run_for(LONG);
    cluster.nodes[STANDBY].lose_power();
    cluster.nodes[STANDBY].hanging_worker = None;
    cluster.nodes[STANDBY].start();
    let stored = hard_state(&cluster, STANDBY);
    assert!(!stored.membership.is_cluster() && stored.owed_index != 0);
    repeat_until(&mut cluster, leader, &add, ChangeState::Done);
    assert_eq!(session_after_failover(&mut cluster), old);
}

/// Regression: a follower was restored from its backup and caught up. At the next failover, every client got End of
/// Session.
#[test]
fn a_restored_follower_keeps_the_session() {
    let mut cluster = Cluster::new();
    let old = session(&mut cluster);
    let follower = (cluster.await_leader() + 1) % 3;
    restore(&mut cluster, follower);
    cluster.nodes[follower].start();
    assert_eq!(session_after_failover(&mut cluster), old);
}

/// A restored replica adopts its cluster's timeline. Without an intact peer, every recovery path
/// must start a new session.
#[test]
fn restored_nodes_without_an_intact_peer_always_start_a_timeline() {
    for way in ["all voters", "promote", "edit the members", "single node"] {
        let mut cluster = Cluster::new();
        let old = session(&mut cluster);
        (0..3).for_each(|at| restore(&mut cluster, at));
        let started = if way == "all voters" { 2 } else { 1 };
        (0..started).for_each(|at| cluster.nodes[at].start());
        cluster.run_for(LONG);
        assert_eq!(cluster.leader(), None, "{way}");
        cluster.nodes[0].running = None;
        match way {
            "edit the members" => cluster.nodes[0].config.cluster.nodes.truncate(1),
            "single node" => cluster.nodes[0].config.cluster = ClusterConfig::default(),
            _ => {}
        }
        cluster.nodes[0].start();
        cluster.run_for(LONG);
        match way {
            "all voters" => cluster.nodes[2].start(),
            "promote" => {
                recovery::promote(&mut cluster, 0, AcceptedLoss::Unknown).unwrap();
            }
            _ => {}
        }
        let new = session(&mut cluster);
        assert_ne!(new, old, "{way}");
        cluster.run_for(Duration::from_millis(300));
        let leader = serving(&mut cluster);
        cluster.nodes[leader].running = None;
        cluster.nodes[leader].start();
        assert_eq!(session(&mut cluster), new, "{way}");
    }
}

fn accept_loss(cluster: &mut Cluster) {
    let accepts = |at| matches!(cluster.command(at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
    assert!((0..2).any(accepts), "one has the longest log");
}

#[test]
fn a_restored_sole_voter_starts_a_timeline_after_it_has_waited_for_its_standbys() {
    let mut cluster = Cluster::of(&[1], |_| ());
    let old = session(&mut cluster);
    restore(&mut cluster, 0);
    cluster.nodes[0].start();
    assert_ne!(session(&mut cluster), old);

    let mut cluster = Venue::with_standby().cluster;
    let old = session(&mut cluster);
    let leader = cluster.await_leader();
    assert_matches!(cluster.command(leader, switch_to(4)), Outcome::Ok(_));
    restore(&mut cluster, STANDBY);
    (0..STANDBY).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[STANDBY].start();
    cluster.run_for(2 * LONG);
    let refused = recovery::promote(&mut cluster, STANDBY, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("cluster recover"), "{refused}");
    assert_eq!(cluster.leader(), None);
    assert_ne!(session(&mut cluster), old);
}

/// Regression: a restored node crashed in its promotion, and came back as an ordinary voter. With one peer it could
/// elect a leader that lacked acknowledged orders, in the old session.
#[test]
fn an_interrupted_promotion_keeps_the_restriction() {
    let mut cluster = Cluster::new();
    session(&mut cluster);
    (0..3).for_each(|at| restore(&mut cluster, at));
    let term = |cluster: &Cluster| hard_state(cluster, 0).term;
    cluster.nodes[0].hanging = Some(AgentName::Journal);
    cluster.nodes[0].start();
    cluster.run_for(LONG);
    let before = cluster.view(0).term;
    recovery::promote(&mut cluster, 0, AcceptedLoss::Unknown).unwrap();
    cluster.run("its election", |cluster| term(cluster) > before);
    cluster.run_for(Duration::from_millis(50));
    cluster.nodes[0].lose_power();
    cluster.nodes[0].hanging = None;
    cluster.nodes[0].start();
    let view = cluster.view(0);
    assert_eq!(view.members.len(), 3, "the promotion is undone");
    let problems = &view.members[0].problems;
    assert!(problems.iter().any(|name| name == MemberView::DATA_LOSS));
}

/// Regression: a standby that had missed an election received the loss term of a `recover`. It was promoted into a
/// lower term, so its next restart ended the session once more.
#[test]
fn a_promotion_covers_a_loss_term_from_a_later_term() {
    let mut cluster = Venue::with_standby().cluster;
    cluster.stop(STANDBY);
    session_after_failover(&mut cluster);
    (0..STANDBY).for_each(|at| restore(&mut cluster, at));
    [0, 1, STANDBY].into_iter().for_each(|at| cluster.nodes[at].start());
    cluster.run_for(LONG);
    // No voter can store a vote, so the standby learns no new term.
    (0..STANDBY).for_each(|at| cluster.nodes[at].hanging_worker = Some("hard-state"));
    accept_loss(&mut cluster);
    cluster.run("the loss term", |cluster| {
        let stored = hard_state(cluster, STANDBY);
        stored.loss_term > stored.term + 1
    });
    (0..STANDBY).for_each(|at| cluster.nodes[at].running = None);
    cluster.run_for(LONG);
    recovery::promote(&mut cluster, STANDBY, AcceptedLoss::Unknown).unwrap();
    let new = session(&mut cluster);
    cluster.nodes[STANDBY].running = None;
    cluster.nodes[STANDBY].start();
    assert_eq!(session(&mut cluster), new);
}

#[test]
fn a_site_switch_keeps_the_session() {
    let mut venue = Venue::with_standby();
    let old = name(&venue.clients[0]);
    let leader = venue.cluster.leader().unwrap();
    let moved = venue.cluster.command(leader, Command::SwitchSite(SwitchSite { to: 4, force: false }));
    assert_matches!(moved, Outcome::Ok(_));
    venue.await_standby();
    venue.log_in_at(STANDBY);
    assert_eq!(name(&venue.clients[0]), old);
}

fn single_node(policy: AcknowledgementPolicy) -> Cluster {
    Cluster::of(&[1], |config| {
        config.cluster = ClusterConfig::default();
        config.acknowledge.policy = policy;
        config.streams.readers_max = 1;
    })
}

/// Both users trade once. Returns the buyer.
fn trade(cluster: &mut Cluster, user_ref: u32) -> Client {
    let [mut bob, mut alice] = ["BOB", "ALICE"].map(|user| log_in(cluster, 0, user, (BLANK, 0)));
    order(cluster, &mut bob, user_ref, b'S');
    order(cluster, &mut alice, user_ref, b'B');
    cluster.run("the execution", |_| kinds(&mut alice) == "AE");
    alice
}

#[test]
fn a_cluster_of_one_node_starts_a_timeline_after_it_lost_unsynced_acknowledgements() {
    let replicated = AcknowledgementPolicy::Replicated;
    let mut cluster = Cluster::of(&[1], |config| config.acknowledge.policy = replicated);
    let old = session(&mut cluster);
    cluster.nodes[0].lose_power();
    // The first start is killed before consensus stores anything.
    cluster.nodes[0].start();
    cluster.nodes[0].running = None;
    cluster.nodes[0].start();
    let new = session(&mut cluster);
    assert_ne!(new, old);
    cluster.nodes[0].running = None;
    cluster.nodes[0].start();
    assert_eq!(session(&mut cluster), new);
}

#[test]
fn a_single_node_starts_a_timeline_only_if_it_may_have_lost_acknowledged_orders() {
    use AcknowledgementPolicy::{Durable, Local};
    for (policy, loses_power) in [(Local, false), (Durable, true), (Local, true)] {
        let mut cluster = single_node(policy);
        let old = name(&trade(&mut cluster, 1));
        cluster.run_for(Duration::from_millis(300));
        cluster.nodes[0].running = None;
        if loses_power {
            cluster.nodes[0].lose_power();
        }
        // The first start is killed before it writes a batch. The second one finds a log buffer with everything.
        cluster.nodes[0].start();
        cluster.nodes[0].running = None;
        cluster.nodes[0].start();
        let new = name(&trade(&mut cluster, 2));
        assert_eq!(new != old, policy == Local && loses_power, "{policy:?}");
        cluster.nodes[0].running = None;
        cluster.nodes[0].start();
        assert_eq!(name(&trade(&mut cluster, 3)), new);
        if new != old {
            // All clients connect at once, and there is one reader.
            let mut both = ["ALICE", "BOB"].map(|user| connect(&cluster, 0, user, (old, 1)));
            cluster.run("the end of both streams", |_| {
                both.iter_mut().for_each(|client| drop(client.poll()));
                both.iter().all(|client| client.has_ended)
            });
            assert_eq!(both.each_mut().map(kinds), ["SAE", "SAE"]);
        }
    }
}

/// Regression: match number 1036 named two different trades, one before a restore and one after it.
#[test]
fn two_restores_of_one_backup_reuse_no_name_and_no_number() {
    let mut cluster = single_node(AcknowledgementPolicy::Durable);
    trade(&mut cluster, 1);
    cluster.stop(0);
    let backup = cluster.nodes[0].disk.backup();
    let mut names = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    for is_restored in [false, true, true] {
        if is_restored {
            cluster.nodes[0].lose_power();
            cluster.nodes[0].disk = backup.backup();
        }
        cluster.nodes[0].start();
        for date in [20_261_217, 20_261_218] {
            let alice = trade(&mut cluster, 2);
            assert_eq!(SessionName::parse(&name(&alice)).unwrap().date, date);
            assert!(names.insert(name(&alice)), "{names:?}");
            assert!(ids(&alice).into_iter().all(|id| numbers.insert(id)));
            cluster.admin(0, "\"close_day\"");
            cluster.command(0, Command::OpenDay(OpenDay { date: Some(20_261_218), far_ahead: false }));
        }
    }
}

/// Like `rsync --inplace --delete`: the files keep their inodes, so the directory does not look like a copy.
fn overwrite_journal(disk: &MemoryStorage, older: &MemoryStorage) {
    let [journal, older] = [disk, older].map(|disk| disk.open_directory(JOURNAL_DIRECTORY).unwrap());
    for name in journal.list().unwrap() {
        match older.get(&name) {
            Some(bytes) => {
                let file = journal.open(&name, WriteMode::Buffered).unwrap();
                file.write_at(0, &bytes).unwrap();
            }
            None => journal.delete(&name).unwrap(),
        }
    }
}

/// Regression: an older copy was written over the journal of a single node. The node silently
/// truncated its stream files, and reused sequence numbers for different messages.
#[test]
fn a_journal_that_is_behind_the_stream_files_starts_a_timeline() {
    for loses_a_day in [false, true] {
        let mut cluster = single_node(AcknowledgementPolicy::Durable);
        let old = name(&trade(&mut cluster, 1));
        cluster.stop(0);
        let older = cluster.nodes[0].disk.copy();
        cluster.nodes[0].start();
        if loses_a_day {
            cluster.run_for(LONG);
            cluster.admin(0, "\"close_day\"");
            cluster.admin(0, "\"reopen_day\"");
        }
        let lost = name(&trade(&mut cluster, 2));
        cluster.stop(0);
        overwrite_journal(&cluster.nodes[0].disk, &older);
        // The first start truncates the stream files, and is killed before it writes a batch.
        cluster.nodes[0].start();
        cluster.nodes[0].running = None;
        cluster.nodes[0].start();
        let new = name(&trade(&mut cluster, 2));
        assert!(new != old && new != lost, "{loses_a_day}");
        cluster.nodes[0].running = None;
        cluster.nodes[0].start();
        assert_eq!(name(&trade(&mut cluster, 3)), new);
    }
}

/// Regression: after a recovery, `open-day` showed the date as the session name, and no client could log in with that.
#[test]
fn an_opening_shows_the_session_name_that_clients_get() {
    let mut cluster = single_node(AcknowledgementPolicy::Local);
    trade(&mut cluster, 1);
    cluster.admin(0, "\"close_day\"");
    cluster.run_for(Duration::from_millis(300));
    cluster.nodes[0].lose_power();
    cluster.nodes[0].start();
    cluster.run_for(LONG);
    let next = || Command::OpenDay(OpenDay { date: Some(20_261_218), far_ahead: false });
    for opening in [Command::ReopenDay, next()] {
        let Outcome::Ok(Reply::Records(result)) = cluster.command(0, opening) else {
            panic!("the day was not opened");
        };
        let name = name(&log_in(&mut cluster, 0, "ALICE", (BLANK, 1)));
        assert_ne!(SessionName::parse(&name).unwrap().timeline, 0);
        let hex = hex::encode(name);
        assert!(result.records[1].record.contains(&hex));
        cluster.admin(0, "\"close_day\"");
    }
    cluster.command(0, next());
    assert_eq!(cluster.admin(0, "\"show_day\"")["open"], false);
}

/// Regression: a login to an earlier day was rejected while all readers were busy, and its client
/// missed the end of that day.
#[test]
fn a_login_to_an_earlier_day_waits_for_a_reader() {
    let mut cluster = single_node(AcknowledgementPolicy::Durable);
    let old = name(&trade(&mut cluster, 1));
    cluster.admin(0, "\"close_day\"");
    cluster.admin(0, "\"reopen_day\"");
    // The first login keeps the only reader for as long as its files are not read.
    cluster.nodes[0].hanging_worker = Some("stream-history");
    let mut both = ["ALICE", "BOB"].map(|user| connect(&cluster, 0, user, (old, 1)));
    for _ in 0..300 {
        cluster.step();
        both.iter_mut().for_each(|client| drop(client.poll()));
    }
    assert_eq!(cluster.nodes[0].counter(CounterId::EarlierDayReaders), 1);
    assert!(both.iter().all(|client| !client.is_logged_in && !client.is_disconnected));
    cluster.nodes[0].hanging_worker = None;
    cluster.run("the end of both streams", |_| {
        both.iter_mut().for_each(|client| drop(client.poll()));
        both.iter().all(|client| client.has_ended)
    });
    assert_eq!(both.each_mut().map(kinds), ["SAES", "SAES"]);
}

/// Regression: the only voter was restored from a backup and recovered. Its standby returned with a longer log, and
/// exited with the request to report a bug, or waited for as long as the leader's log was the shorter one. It also
/// reported the voter's rollback once more, which stopped the venue.
#[test]
fn a_standby_ahead_of_a_recovered_voter_exits_and_names_the_loss() {
    standby_returns_after_recovery(0);
    standby_returns_after_recovery(8);
}

fn standby_returns_after_recovery(trades_since: u32) {
    let mut cluster = Cluster::of(&[1, 2], |config| config.cluster.standbys = vec![2]);
    cluster.await_leader();
    trade(&mut cluster, 1);
    cluster.run_for(LONG);
    let backup = restored(&cluster.nodes[0].disk);
    (2..6).for_each(|user_ref| drop(trade(&mut cluster, user_ref)));
    cluster.await_convergence();
    cluster.stop(1);
    cluster.nodes[0].lose_power();
    cluster.nodes[0].disk = backup;
    cluster.nodes[0].start();
    cluster.run_for(2 * LONG);
    let accepted = cluster.command(0, ACCEPT_ANY_LOSS);
    assert_matches!(accepted, Outcome::Ok(_));
    let new = session(&mut cluster);
    (10..10 + trades_since).for_each(|user_ref| drop(trade(&mut cluster, user_ref)));
    cluster.nodes[1].may_exit = true;
    cluster.nodes[1].start();
    cluster.run("its exit", |cluster| cluster.nodes[1].exit.is_some());
    let exit = cluster.nodes[1].exit.take().unwrap();
    assert_eq!(exit.code, ExitCode::Removed, "{exit}");
    assert!(exit.message.contains("cluster loss"), "{exit}");
    assert_eq!(session(&mut cluster), new);
}
