//! The log is the only source of the venue's definition: a file seeds it once.

use crate::support::client::Client;
use crate::support::environment::{TEN_O_CLOCK_NS, config_text};
use crate::support::harness::Cluster;
use crate::support::leadership::fail_over;
use crate::support::site::{STANDBY, Venue};
use lockstep_config::{Config, DayConfig, HashCost, TimeOfDay, hash_password};
use lockstep_wire::soup::Password;
use serde_json::Value;
use std::time::Duration;

const HOUR_MS: u32 = 3_600_000;

fn hash(password: &str) -> String {
    hash_password(&Password::new(password).unwrap(), HashCost::CHEAP).unwrap()
}

fn remove_definition(config: &mut Config) {
    config.firms.clear();
    config.sessions.clear();
    config.instruments.clear();
    config.day = DayConfig::default();
}

/// Gives every node the usual definition, for its next start.
fn add_definition(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        let complete = Config::parse(&config_text(node.address().ip(), "")).unwrap();
        node.config.firms = complete.firms;
        node.config.sessions = complete.sessions;
        node.config.instruments = complete.instruments;
    }
}

/// Gives each node a definition that shows in every entry which node it came from.
fn mark_with_node_id(config: &mut Config) {
    let node = config.cluster.node as u32;
    config.day.close_at = TimeOfDay::from_ms((15 + node) * HOUR_MS).map(lockstep_config::CloseAt::Time);
    config.instruments[0].fields.lot_size = Some(u64::from(node).into());
    for session in &mut config.sessions {
        session.fields.self_trade_group = Some(node);
    }
}

/// The node whose file each entry came from: the calendar, the instrument and both sessions.
fn marks(cluster: &mut Cluster, at: usize) -> [u64; 4] {
    let number = |value: &Value| value.as_u64().unwrap();
    let closes_at = number(&cluster.admin(at, r#""show_day""#)["closes_at"]);
    let instruments = cluster.admin(at, r#""show_instruments""#);
    let sessions = cluster.admin(at, r#""show_sessions""#);
    [
        (closes_at - TEN_O_CLOCK_NS) / (u64::from(HOUR_MS) * 1_000_000) - 5,
        instruments[0]["lot_size"].as_str().unwrap().parse::<u64>().unwrap(),
        number(&sessions[0]["self_trade_group"]),
        number(&sessions[1]["self_trade_group"]),
    ]
}

/// Whether the leader accepts this user with the password `secret`.
fn can_log_in(cluster: &mut Cluster, user: &str) -> bool {
    let leader = cluster.await_leader();
    let address = cluster.nodes[leader].address();
    let new_only = ([b' '; 10], 0);
    let mut client = Client::connect_to(&cluster.network, address, user, new_only, Vec::new());
    cluster.run("a login response", |_| {
        client.poll();
        client.is_logged_in || client.is_disconnected
    });
    client.is_logged_in
}

fn set_password(cluster: &mut Cluster, session: u32, hash: &str) {
    let leader = cluster.await_leader();
    let define = format!(r#"{{"define_session":{{"id":{session},"password_argon2id":"{hash}"}}}}"#);
    cluster.admin(leader, &define);
}

fn restart_all(cluster: &mut Cluster) -> usize {
    cluster.nodes.iter_mut().for_each(|node| node.running = None);
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.await_leader()
}

/// The first leader dies at each step of seeding, and the nodes' files differ. The venue must get the whole definition
/// of one file.
#[test]
fn interrupted_seed_leaves_the_definition_of_one_file() {
    let mut seeded_by_first = [false; 2];
    for steps in 0.. {
        let mut cluster = Cluster::with(|config| {
            mark_with_node_id(config);
            config.journal.batch_records_max = 1;
        });
        let leads = |cluster: &Cluster| {
            let mut nodes = cluster.nodes.iter();
            nodes.position(|node| node.status().is_some_and(|s| s.leading().is_some()))
        };
        cluster.run("an election", |cluster| leads(cluster).is_some());
        let first = leads(&cluster).unwrap();
        (0..steps).for_each(|_| cluster.step());
        if cluster.leader().is_some() {
            break;
        }
        cluster.nodes[first].running = None;
        let leader = cluster.await_leader();
        let marks = marks(&mut cluster, leader);
        assert_eq!(marks, [marks[0]; 4], "after {steps} steps");
        seeded_by_first[usize::from(marks[0] == first as u64 + 1)] = true;
        assert!(can_log_in(&mut cluster, "BOB"));
        // Sessions that do not reconnect after a failover have their orders cancelled.
        let status = cluster.admin(leader, r#""show_status""#);
        assert_eq!(status["grace_ns"], 30_000_000_000u64);
    }
    assert_eq!(seeded_by_first, [true; 2]);
}

/// A first leader without a definition must not leave the venue empty for ever, nor open a day by the wrong calendar.
#[test]
fn leader_without_a_definition_does_not_seed() {
    let mut cluster = Cluster::with(remove_definition);
    let leader = cluster.await_leader();
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.admin(leader, r#""show_day""#)["open"], false);
    add_definition(&mut cluster);
    restart_all(&mut cluster);
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
}

/// An operator's first definition counts as the seed: no file is applied over it.
#[test]
fn venue_defined_by_commands_is_not_seeded() {
    let mut cluster = Cluster::with(remove_definition);
    let leader = cluster.await_leader();
    cluster.admin(leader, r#"{"define_firm":{"id":3,"code":"HAND"}}"#);
    add_definition(&mut cluster);
    let leader = restart_all(&mut cluster);
    let status = cluster.admin(leader, r#""show_status""#);
    assert_eq!([&status["firms"], &status["sessions"]], [1, 0]);
    assert_eq!(status["day"]["open"], true, "the default calendar runs");
}

/// Regression: a failover revived a revoked password and moved the day's close, because both came from the new
/// leader's file. A restart of all nodes applied the file over an operator's changes.
///
/// No file contradicts the venue's ids or names. Such a file could not be applied anyway, and would hide the fault.
#[test]
fn different_and_empty_files_change_nothing() {
    let mut cluster = Cluster::with(mark_with_node_id);
    let first = cluster.await_leader();
    let seeded = [first as u64 + 1; 4];
    assert!(can_log_in(&mut cluster, "ALICE"));
    set_password(&mut cluster, 1, &hash("other"));
    assert!(!can_log_in(&mut cluster, "ALICE"), "revoked at once");
    cluster.admin(first, r#"{"set_grace":{"grace_ns":0}}"#);
    remove_definition(&mut cluster.nodes[(first + 1) % 3].config);
    let check = |cluster: &mut Cluster, leader: usize| {
        assert_eq!(marks(cluster, leader), seeded, "at node {}", leader + 1);
        let logins = ["ALICE", "BOB"].map(|user| can_log_in(cluster, user));
        assert_eq!(logins, [false, true], "at node {}", leader + 1);
        assert_eq!(cluster.admin(leader, r#""show_status""#)["grace_ns"], 0);
    };
    let next = fail_over(&mut cluster);
    check(&mut cluster, next);
    let mut leader = restart_all(&mut cluster);
    check(&mut cluster, leader);
    for _ in 0..2 {
        cluster.run_for(Duration::from_secs(2));
        let to = (leader + 1) % 3;
        cluster.admin(leader, &format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, to + 1));
        cluster.run("the transfer", |cluster| cluster.leader() == Some(to));
        leader = to;
        check(&mut cluster, leader);
    }
    set_password(&mut cluster, 1, &hash("secret"));
    set_password(&mut cluster, 2, "none");
    for _ in 0..2 {
        let logins = ["ALICE", "BOB"].map(|user| can_log_in(&mut cluster, user));
        assert_eq!(logins, [true, false]);
        let dead = cluster.await_leader();
        fail_over(&mut cluster);
        cluster.nodes[dead].start();
    }
}

/// Regressions: a restart listed the instruments of its file again, and a promotion applied the standby's stale file.
#[test]
fn a_restart_and_a_promotion_apply_no_stale_file() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    set_password(cluster, 1, "none");
    set_password(cluster, 2, &hash("other"));
    assert!(!can_log_in(cluster, "BOB"));
    set_password(cluster, 2, &hash("secret"));
    let definition = |cluster: &mut Cluster| {
        let logins = ["ALICE", "BOB"].map(|user| can_log_in(cluster, user));
        let leader = cluster.await_leader();
        (logins, cluster.admin(leader, r#""export_definition""#)["text"].as_str().unwrap().to_owned())
    };
    let expected = definition(cluster);
    assert_eq!(expected.0, [false, true]);
    cluster.await_convergence();

    // The files have both users' old passwords, another lot size and calendar, and one more instrument.
    for node in &mut cluster.nodes {
        node.config.sessions[1].password_argon2id = Some(hash("other").into());
        let more = "lot_size = 100\n[[instrument]]\nid = 4\nsymbol = \"RAIN\"\n";
        node.config.instruments = Config::parse(&config_text(node.address().ip(), more)).unwrap().instruments;
        node.config.day = toml::from_str("opening = \"operator\"\ntime_zone = \"Asia/Tokyo\"").unwrap();
    }
    restart_all(cluster);
    assert_eq!(definition(cluster), expected);
    cluster.await_convergence();
    venue.cluster.nodes[STANDBY].running = None;
    venue.lose_site();
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.run_for(Duration::from_secs(2));
    venue.promote("the site burned").unwrap();
    assert_eq!(definition(&mut venue.cluster), expected);
}
