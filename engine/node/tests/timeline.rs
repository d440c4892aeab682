//! After possible data loss a client gets a new session name, and after any other recovery it keeps the old one.

use super::fencing::repeat_until;
use super::harness::Group;
use super::recovery::{self, ACCEPT_ANY_LOSS, add_standby, restored, switch_to};
use super::site::{STANDBY, Venue};
use super::stepped::{Client, SESSION_MARK};
use lockstep_api::admin::protocol::{
    AcceptedLoss, ChangeState, Command, MemberView, OpenDay, Outcome, PromoteNode, Reply,
    SwitchSite,
};
use lockstep_api::config::{AcknowledgementPolicy, AgentName, ClusterConfig, JOURNAL_DIRECTORY};
use lockstep_journal::folder::{HardState, HardStateLoad, read_meta};
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};
use lockstep_record::SessionName;
use lockstep_runtime::counters::CounterId;
use lockstep_wire::ouch::Outbound;
use std::collections::BTreeSet;
use std::time::Duration;

const BLANK: [u8; 10] = [b' '; 10];
/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

fn connect(group: &Group, at: usize, user: &str, requested: ([u8; 10], u64)) -> Client {
    let address = group.nodes[at].address();
    Client::connect_to(&group.network, address, user, requested, Vec::new())
}

/// Logs in, and reads what arrives within 50 ms.
fn log_in(group: &mut Group, at: usize, user: &str, requested: ([u8; 10], u64)) -> Client {
    group.run("the node listens", |group| {
        group.nodes[at].status().unwrap().listening().is_some()
    });
    let mut client = connect(group, at, user, requested);
    group.run("a login response", |_| {
        client.poll();
        client.is_logged_in || client.is_disconnected
    });
    for _ in 0..50 {
        group.step();
        client.poll();
    }
    client
}

fn name(client: &Client) -> [u8; 10] {
    client.accepted.expect("it is logged in").0
}

fn kinds(client: &mut Client) -> String {
    let kinds = client.poll().into_iter();
    kinds
        .filter(|kind| *kind != SESSION_MARK)
        .map(char::from)
        .collect()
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

fn order(group: &mut Group, client: &mut Client, user_ref: u32, side: u8) {
    let before = client.poll().len();
    client.order(user_ref, side);
    group.run("a response", |_| client.poll().len() > before);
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
    let Venue {
        mut group,
        clients: [mut alice, _],
        ..
    } = Venue::with_standby();
    order(&mut group, &mut alice, 1_000, b'B');
    group.await_convergence();
    group.run_for(LONG);
    group.nodes[STANDBY].running = None;
    let (old, kept) = (name(&alice), alice.messages.len() as u64);
    order(&mut group, &mut alice, 1_001, b'B');
    (0..STANDBY).for_each(|at| group.nodes[at].running = None);
    group.nodes[STANDBY].start();
    group.run_for(LONG);
    let promoted = group.command(STANDBY, promote());
    assert!(matches!(promoted, Outcome::Ok(_)), "{promoted:?}");
    group.await_leader();
    let mut bob = log_in(&mut group, STANDBY, "BOB", (BLANK, 1));
    order(&mut group, &mut bob, 1_000, b'S');
    assert!(ids(&bob).iter().all(|id| !ids(&alice).contains(id)));

    for restarts in [false, true] {
        if restarts {
            group.nodes[STANDBY].running = None;
            group.nodes[STANDBY].start();
            group.await_leader();
        }
        let beyond = log_in(&mut group, STANDBY, "ALICE", (old, kept + 2));
        assert_eq!(beyond.accepted, Some((old, kept + 1)));
        assert!(beyond.has_ended && beyond.messages.is_empty());
        let rest = log_in(&mut group, STANDBY, "ALICE", (old, 2));
        assert!(rest.has_ended && rest.messages == alice.messages[1..kept as usize]);
        assert_eq!(log_in(&mut group, STANDBY, "ALICE", (BLANK, 2)).text, "S");
    }
    let lost = log_in(&mut group, STANDBY, "ALICE", (*b"  20261218", 5));
    assert!(lost.has_ended && lost.accepted == Some((*b"  20261218", 1)));
    let mut alice = log_in(&mut group, STANDBY, "ALICE", (BLANK, 1));
    assert!(name(&alice) != old && name(&alice) == name(&bob));
    assert_eq!(kinds(&mut alice), "RE");
    assert!(log_in(&mut group, STANDBY, "ALICE", (BLANK, 3)).is_logged_in);
}

/// A promoted node cannot know whether the uncommitted end of its log was acknowledged or replaced (decision 0054). Here it was replaced,
/// by an order with the same fields. The comparison in docs/wire-protocol.md must find exactly that message.
#[test]
fn a_client_finds_a_replaced_tail_by_comparing_its_last_message() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let stale = group.leader().unwrap();
    let hosts = [0, 1, 2].map(|by| group.nodes[(stale + by) % 3].address().ip());
    group.network.partition(&hosts[..1], &hosts[1..]);
    clients[0].order(2, b'B');
    for _ in 0..5 {
        clients[0].poll();
        group.step();
    }
    group.nodes[stale].running = None;
    let leader = group.await_leader();
    let mut alice = log_in(&mut group, leader, "ALICE", (BLANK, 1));
    order(&mut group, &mut alice, 2, b'B');
    group.nodes.iter_mut().for_each(|node| node.running = None);
    group.nodes[stale].start();
    group.run_for(LONG);
    let promoted = group.command(stale, promote());
    assert!(matches!(promoted, Outcome::Ok(_)), "{promoted:?}");
    group.await_leader();
    let mut again = log_in(&mut group, stale, "ALICE", (name(&alice), 1));
    assert!(again.has_ended);
    assert_eq!([kinds(&mut again), kinds(&mut alice)], ["SAEA", "SAEA"]);
    assert!(again.messages[..3] == alice.messages[..3] && again.messages[3] != alice.messages[3]);
}

/// The node on which the operator accepts the loss fails at various steps afterwards, alone or with
/// its peers.
#[test]
fn accepted_loss_starts_timeline_and_failover_does_not() {
    for (steps, all_fail) in [
        (3, false),
        (3, true),
        (20, false),
        (150, true),
        (600, false),
    ] {
        let mut group = Group::with(|config| {
            config.acknowledge.policy = AcknowledgementPolicy::Replicated;
        });
        let mut clients = group.log_in(Default::default());
        group.trade(&mut clients, 1);
        group.run_for(Duration::from_millis(300));
        group.nodes.iter_mut().for_each(|node| {
            node.lose_power();
            node.start();
        });
        group.run_for(LONG);
        let accepts = |at: &usize| matches!(group.command(*at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
        let accepting = (0..3).find(accepts).expect("one has the longest log");
        (0..steps).for_each(|_| group.step());
        for at in (0..3).filter(|at| all_fail || *at == accepting) {
            group.nodes[at].running = None;
            if all_fail {
                group.nodes[at].start();
            }
        }
        let leader = group.await_leader();
        let new = name(&log_in(&mut group, leader, "BOB", (BLANK, 1)));
        assert_ne!(new, name(&clients[0]), "{steps} steps");
        if !all_fail {
            group.nodes[accepting].start();
        }
        group.await_convergence();
        group.run_for(Duration::from_millis(300));
        group.nodes[leader].running = None;
        let leader = group.await_leader();
        assert_eq!(log_in(&mut group, leader, "ALICE", (BLANK, 2)).text, "S");
        assert_eq!(name(&log_in(&mut group, leader, "BOB", (BLANK, 1))), new);
    }
}

fn hard_state(group: &Group, at: usize) -> HardState {
    let journal = group.nodes[at].disk.open_folder(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    HardStateLoad::read(&journal, &meta).unwrap().state
}

/// Waits for the leader of a cluster. A single node reports no leadership.
fn serving(group: &mut Group) -> usize {
    if group.nodes[0].config.cluster.is_enabled() {
        group.await_leader()
    } else {
        0
    }
}

/// The session name that a new login gets.
fn session(group: &mut Group) -> [u8; 10] {
    let leader = serving(group);
    name(&log_in(group, leader, "BOB", (BLANK, 1)))
}

fn session_after_failover(group: &mut Group) -> [u8; 10] {
    group.await_convergence();
    group.run_for(LONG);
    let leader = group.await_leader();
    group.nodes[leader].running = None;
    session(group)
}

/// Replaces the node by a restore of its backup, and does not start it.
fn restore(group: &mut Group, at: usize) {
    group.run_for(Duration::from_millis(300));
    let node = &mut group.nodes[at];
    node.lose_power();
    node.disk = restored(&node.disk);
}

/// Regression: a joining node lost power when it had batches but no stored membership. It
/// considered itself the only replica and sent a loss term to its peers. At the next failover,
/// every client got End of Session.
#[test]
fn a_power_loss_of_a_joining_node_keeps_the_session() {
    let mut group =
        Group::with(|config| config.acknowledge.policy = AcknowledgementPolicy::Replicated);
    let old = session(&mut group);
    let (leader, add) = (group.await_leader(), add_standby(Some(4)));
    repeat_until(&mut group, leader, &add, ChangeState::AwaitingNode);
    group.add(4, &[1, 2, 3, 4]);
    group.nodes[STANDBY].running = None;
    group.nodes[STANDBY].config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    group.nodes[STANDBY].start();
    group.run("its term", |group| hard_state(group, STANDBY).term != 0);
    group.nodes[STANDBY].hanging_helper = Some("hard-state");
    group.run_for(LONG);
    group.nodes[STANDBY].lose_power();
    group.nodes[STANDBY].hanging_helper = None;
    group.nodes[STANDBY].start();
    let stored = hard_state(&group, STANDBY);
    assert!(!stored.group.is_cluster() && stored.owed_index != 0);
    repeat_until(&mut group, leader, &add, ChangeState::Done);
    assert_eq!(session_after_failover(&mut group), old);
}

/// Story: a follower was restored from its backup and caught up. At the next failover, every client got End of Session.
#[test]
fn a_restored_follower_keeps_the_session() {
    let mut group = Group::new();
    let old = session(&mut group);
    let follower = (group.await_leader() + 1) % 3;
    restore(&mut group, follower);
    group.nodes[follower].start();
    assert_eq!(session_after_failover(&mut group), old);
}

/// A restored replica adopts its cluster's timeline. Without an intact peer, every recovery path
/// must start a new session.
#[test]
fn restored_nodes_without_an_intact_peer_always_start_a_timeline() {
    for way in ["recover", "promote", "edit the members", "single node"] {
        let mut group = Group::new();
        let old = session(&mut group);
        (0..3).for_each(|at| restore(&mut group, at));
        let started = if way == "recover" { 3 } else { 1 };
        (0..started).for_each(|at| group.nodes[at].start());
        group.run_for(LONG);
        assert_eq!(group.leader(), None, "{way}");
        group.nodes[0].running = None;
        match way {
            "edit the members" => group.nodes[0].config.cluster.nodes.truncate(1),
            "single node" => group.nodes[0].config.cluster = ClusterConfig::default(),
            _ => {}
        }
        group.nodes[0].start();
        group.run_for(LONG);
        match way {
            "recover" => accept_loss(&mut group),
            "promote" => {
                recovery::promote(&mut group, 0, AcceptedLoss::Unknown).unwrap();
            }
            _ => {}
        }
        let new = session(&mut group);
        assert_ne!(new, old, "{way}");
        group.run_for(Duration::from_millis(300));
        let leader = serving(&mut group);
        group.nodes[leader].running = None;
        group.nodes[leader].start();
        assert_eq!(session(&mut group), new, "{way}");
    }
}

fn accept_loss(group: &mut Group) {
    let accepts = |at| matches!(group.command(at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
    assert!((0..3).any(accepts), "one has the longest log");
}

#[test]
fn a_restored_sole_voter_starts_a_timeline_and_needs_recover_if_it_has_standbys() {
    let mut group = Group::of(&[1], |_| ());
    let old = session(&mut group);
    restore(&mut group, 0);
    group.nodes[0].start();
    assert_ne!(session(&mut group), old);

    let mut group = Venue::with_standby().group;
    let (old, leader) = (session(&mut group), group.await_leader());
    assert!(matches!(
        group.command(leader, switch_to(4)),
        Outcome::Ok(_)
    ));
    restore(&mut group, STANDBY);
    (0..STANDBY).for_each(|at| group.nodes[at].running = None);
    group.nodes[STANDBY].start();
    group.run_for(2 * LONG);
    let refused = recovery::promote(&mut group, STANDBY, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("cluster recover"), "{refused}");
    let accepted = group.command(STANDBY, ACCEPT_ANY_LOSS);
    assert!(matches!(accepted, Outcome::Ok(_)), "{accepted:?}");
    assert_ne!(session(&mut group), old);
}

/// Story: a restored node crashed in its promotion, and came back as an ordinary voter. With one peer it could elect a leader that
/// lacked acknowledged orders, in the old session.
#[test]
fn an_interrupted_promotion_keeps_the_restriction() {
    let mut group = Group::new();
    session(&mut group);
    (0..3).for_each(|at| restore(&mut group, at));
    let term = |group: &Group| hard_state(group, 0).term;
    group.nodes[0].hanging = Some(AgentName::Journal);
    group.nodes[0].start();
    group.run_for(LONG);
    let before = group.view(0).term;
    recovery::promote(&mut group, 0, AcceptedLoss::Unknown).unwrap();
    group.run("its election", |group| term(group) > before);
    group.run_for(Duration::from_millis(50));
    group.nodes[0].lose_power();
    group.nodes[0].hanging = None;
    group.nodes[0].start();
    let view = group.view(0);
    assert_eq!(view.members.len(), 3, "the promotion is undone");
    let problems = &view.members[0].problems;
    assert!(problems.iter().any(|name| name == MemberView::DATA_LOSS));
}

/// Story: a standby that had missed an election received the loss term of a `recover`. It was promoted into a lower term, so its next
/// restart ended the session once more.
#[test]
fn a_promotion_covers_a_loss_term_from_a_later_term() {
    let mut group = Venue::with_standby().group;
    group.stop(STANDBY);
    session_after_failover(&mut group);
    (0..STANDBY).for_each(|at| restore(&mut group, at));
    group.nodes.iter_mut().for_each(|node| node.start());
    group.run_for(LONG);
    // No voter can store a vote, so the standby learns no new term.
    (0..STANDBY).for_each(|at| group.nodes[at].hanging_helper = Some("hard-state"));
    accept_loss(&mut group);
    group.run("the loss term", |group| {
        let stored = hard_state(group, STANDBY);
        stored.loss_term > stored.term + 1
    });
    (0..STANDBY).for_each(|at| group.nodes[at].running = None);
    group.run_for(LONG);
    recovery::promote(&mut group, STANDBY, AcceptedLoss::Unknown).unwrap();
    let new = session(&mut group);
    group.nodes[STANDBY].running = None;
    group.nodes[STANDBY].start();
    assert_eq!(session(&mut group), new);
}

#[test]
fn a_site_switch_keeps_the_session() {
    let mut venue = Venue::with_standby();
    let (old, leader) = (name(&venue.clients[0]), venue.group.leader().unwrap());
    let moved = venue
        .group
        .command(leader, Command::SwitchSite(SwitchSite { to: 4 }));
    assert!(matches!(moved, Outcome::Ok(_)), "{moved:?}");
    venue.await_standby();
    venue.log_in_at(STANDBY);
    assert_eq!(name(&venue.clients[0]), old);
}

fn single_node(policy: AcknowledgementPolicy) -> Group {
    Group::of(&[1], |config| {
        config.cluster = ClusterConfig::default();
        config.acknowledge.policy = policy;
        config.streams.readers_max = 1;
    })
}

/// Both users trade once. Returns the buyer.
fn trade(group: &mut Group, user_ref: u32) -> Client {
    let [mut bob, mut alice] = ["BOB", "ALICE"].map(|user| log_in(group, 0, user, (BLANK, 0)));
    order(group, &mut bob, user_ref, b'S');
    order(group, &mut alice, user_ref, b'B');
    group.run("the execution", |_| kinds(&mut alice) == "AE");
    alice
}

#[test]
fn a_cluster_of_one_node_starts_a_timeline_after_it_lost_unsynced_acknowledgements() {
    let replicated = AcknowledgementPolicy::Replicated;
    let mut group = Group::of(&[1], |config| config.acknowledge.policy = replicated);
    let old = session(&mut group);
    group.nodes[0].lose_power();
    // The first start is killed before consensus stores anything.
    group.nodes[0].start();
    group.nodes[0].running = None;
    group.nodes[0].start();
    let new = session(&mut group);
    assert_ne!(new, old);
    group.nodes[0].running = None;
    group.nodes[0].start();
    assert_eq!(session(&mut group), new);
}

#[test]
fn a_single_node_starts_a_timeline_only_if_it_may_have_lost_acknowledged_orders() {
    use AcknowledgementPolicy::{Durable, Local};
    for (policy, loses_power) in [(Local, false), (Durable, true), (Local, true)] {
        let mut group = single_node(policy);
        let old = name(&trade(&mut group, 1));
        group.run_for(Duration::from_millis(300));
        group.nodes[0].running = None;
        if loses_power {
            group.nodes[0].lose_power();
        }
        // The first start is killed before it writes a batch. The second one finds a log buffer with everything.
        group.nodes[0].start();
        group.nodes[0].running = None;
        group.nodes[0].start();
        let new = name(&trade(&mut group, 2));
        assert_eq!(new != old, policy == Local && loses_power, "{policy:?}");
        group.nodes[0].running = None;
        group.nodes[0].start();
        assert_eq!(name(&trade(&mut group, 3)), new);
        if new != old {
            // All clients connect at once, and there is one reader.
            let mut both = ["ALICE", "BOB"].map(|user| connect(&group, 0, user, (old, 1)));
            group.run("the end of both streams", |_| {
                both.iter_mut().for_each(|client| drop(client.poll()));
                both.iter().all(|client| client.has_ended)
            });
            assert_eq!(both.each_mut().map(kinds), ["SAE", "SAE"]);
        }
    }
}

/// Story: match number 1036 named two different trades, one before a restore and one after it.
#[test]
fn two_restores_of_one_backup_reuse_no_name_and_no_number() {
    let mut group = single_node(AcknowledgementPolicy::Durable);
    trade(&mut group, 1);
    group.stop(0);
    let backup = group.nodes[0].disk.backup();
    let (mut names, mut numbers) = (BTreeSet::new(), BTreeSet::new());
    for is_restored in [false, true, true] {
        if is_restored {
            group.nodes[0].lose_power();
            group.nodes[0].disk = backup.backup();
        }
        group.nodes[0].start();
        for date in [20_261_217, 20_261_218] {
            let alice = trade(&mut group, 2);
            assert_eq!(SessionName::parse(&name(&alice)).unwrap().date, date);
            assert!(names.insert(name(&alice)), "{names:?}");
            assert!(ids(&alice).into_iter().all(|id| numbers.insert(id)));
            group.admin(0, "\"close_day\"");
            group.command(
                0,
                Command::OpenDay(OpenDay {
                    date: Some(20_261_218),
                }),
            );
        }
    }
}

/// Like `rsync --inplace --delete`: the files keep their inodes, so the directory does not look like a copy.
fn overwrite_journal(disk: &MemoryStorage, older: &MemoryStorage) {
    let [journal, older] = [disk, older].map(|disk| disk.open_folder(JOURNAL_DIRECTORY).unwrap());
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
        let mut group = single_node(AcknowledgementPolicy::Durable);
        let old = name(&trade(&mut group, 1));
        group.stop(0);
        let older = group.nodes[0].disk.copy();
        group.nodes[0].start();
        if loses_a_day {
            group.run_for(LONG);
            group.admin(0, "\"close_day\"");
            group.admin(0, "\"reopen_day\"");
        }
        let lost = name(&trade(&mut group, 2));
        group.stop(0);
        overwrite_journal(&group.nodes[0].disk, &older);
        // The first start truncates the stream files, and is killed before it writes a batch.
        group.nodes[0].start();
        group.nodes[0].running = None;
        group.nodes[0].start();
        let new = name(&trade(&mut group, 2));
        assert!(new != old && new != lost, "{loses_a_day}");
        group.nodes[0].running = None;
        group.nodes[0].start();
        assert_eq!(name(&trade(&mut group, 3)), new);
    }
}

/// Story: after a recovery, `open-day` showed the date as the session name, and no client could log in with that.
#[test]
fn an_opening_shows_the_session_name_that_clients_get() {
    let mut group = single_node(AcknowledgementPolicy::Local);
    trade(&mut group, 1);
    group.admin(0, "\"close_day\"");
    group.run_for(Duration::from_millis(300));
    group.nodes[0].lose_power();
    group.nodes[0].start();
    group.run_for(LONG);
    let next = || {
        Command::OpenDay(OpenDay {
            date: Some(20_261_218),
        })
    };
    for opening in [Command::ReopenDay, next()] {
        let Outcome::Ok(Reply::Records(result)) = group.command(0, opening) else {
            panic!("the day was not opened");
        };
        let name = name(&log_in(&mut group, 0, "ALICE", (BLANK, 1)));
        assert_ne!(SessionName::parse(&name).unwrap().timeline, 0);
        let hex = hex::encode(name);
        assert!(result.records[1].record.contains(&hex));
        group.admin(0, "\"close_day\"");
    }
    group.command(0, next());
    assert_eq!(group.admin(0, "\"show_day\"")["open"], false);
}

/// Regression: a login to an earlier day was rejected while all readers were busy, and its client
/// missed the end of that day.
#[test]
fn a_login_to_an_earlier_day_waits_for_a_reader() {
    let mut group = single_node(AcknowledgementPolicy::Durable);
    let old = name(&trade(&mut group, 1));
    group.admin(0, "\"close_day\"");
    group.admin(0, "\"reopen_day\"");
    // The first login keeps the only reader for as long as its files are not read.
    group.nodes[0].hanging_helper = Some("stream-history");
    let mut both = ["ALICE", "BOB"].map(|user| connect(&group, 0, user, (old, 1)));
    for _ in 0..300 {
        group.step();
        both.iter_mut().for_each(|client| drop(client.poll()));
    }
    assert_eq!(group.nodes[0].counter(CounterId::EarlierDayReaders), 1);
    assert!(
        both.iter()
            .all(|client| !client.is_logged_in && !client.is_disconnected)
    );
    group.nodes[0].hanging_helper = None;
    group.run("the end of both streams", |_| {
        both.iter_mut().for_each(|client| drop(client.poll()));
        both.iter().all(|client| client.has_ended)
    });
    assert_eq!(both.each_mut().map(kinds), ["SAES", "SAES"]);
}
