//! A definition file takes effect entirely or not at all, also across a failover.

use crate::support::client::Client;
use crate::support::environment::SECRET_HASH;
use crate::support::harness::Cluster;
use crate::support::login::log_in;
use lockstep_admin_api::protocol::{
    ApplyDefinition, Command, CommandResult, Outcome, ProblemCode, RecordOutcome, Reply,
};
use lockstep_config::{HashCost, hash_password};
use lockstep_wire::soup::Password;
use serde_json::json;
use std::assert_matches;

/// Enough instruments for several batches.
const INSTRUMENTS: u64 = 300;

fn cluster() -> Cluster {
    Cluster::with(|config| config.journal.batch_records_max = 32)
}

fn request(text: &str) -> ApplyDefinition {
    let (request, uploads) = ApplyDefinition::new("new.toml", text);
    assert_eq!(uploads, []);
    request
}

fn many_instruments() -> ApplyDefinition {
    let entry = |number| format!("[[instrument]]\nsymbol = \"N{number}\"\n");
    let entries: String = (0..INSTRUMENTS).map(entry).collect();
    request(&format!("[capacity]\ninstruments_max = 400\n{entries}"))
}

fn apply(cluster: &mut Cluster, request: ApplyDefinition) -> CommandResult {
    let leader = cluster.await_leader();
    match cluster.command(leader, Command::ApplyDefinition(request)) {
        Outcome::Ok(Reply::Records(result)) => result,
        other => panic!("{other:?}"),
    }
}

/// The leader's last sequence and its number of instruments.
fn progress(cluster: &mut Cluster) -> (u64, u64) {
    let leader = cluster.await_leader();
    let status = cluster.admin(leader, r#""show_status""#);
    let number = |key: &str| status[key].as_u64().unwrap();
    (number("sequence"), number("instruments"))
}

#[test]
fn a_failover_between_staging_and_commit_applies_nothing() {
    let mut cluster = cluster();
    let leader = cluster.await_leader();
    let (sequence, instruments) = progress(&mut cluster);
    let node = cluster.nodes[leader].running.as_ref().unwrap();
    let command = Command::ApplyDefinition(many_instruments());
    let _outcome = node.commands.give(command, "test");
    let applied = |cluster: &Cluster| cluster.nodes[leader].status().unwrap().applied().index.0;
    let before = applied(&cluster);
    cluster.run("staged batches", |cluster| applied(cluster) > before + 1);
    cluster.nodes[leader].running = None;
    let (staged_until, found) = progress(&mut cluster);
    let staged = staged_until - sequence;
    assert!((32..INSTRUMENTS).contains(&staged), "{staged} were staged");
    assert_eq!(found, instruments);
    cluster.nodes[leader].start();
    let result = apply(&mut cluster, many_instruments());
    assert_eq!(result.records[0].outcome, RecordOutcome::Applied);
    assert_eq!(progress(&mut cluster).1, instruments + INSTRUMENTS);
    cluster.await_convergence();
}

#[test]
fn the_apply_with_a_stale_difference_is_refused() {
    let mut cluster = cluster();
    let [first, second] = ["ONE", "TWO"].map(|symbol| {
        let request = request(&format!("[[instrument]]\nsymbol = \"{symbol}\""));
        let dry_run = ApplyDefinition { dry_run: true, ..request.clone() };
        let shown = apply(&mut cluster, dry_run);
        assert_eq!(shown.records, []);
        ApplyDefinition { revision: Some(shown.difference.unwrap().revision), ..request }
    });
    let instruments = progress(&mut cluster).1;
    let applied = apply(&mut cluster, first.clone());
    assert_eq!(applied.records[0].outcome, RecordOutcome::Applied);
    let reason = apply(&mut cluster, second).records.remove(0).reason;
    assert!(reason.unwrap().contains("has changed since"));
    assert_eq!(apply(&mut cluster, first).records, [], "it is repeatable");
    assert_eq!(progress(&mut cluster).1, instruments + 1);
}

fn sign_up(cluster: &mut Cluster, code: &str) {
    let leader = cluster.await_leader();
    let result = cluster.admin(leader, &format!(r#"{{"define_firm":{{"code":"{code}"}}}}"#));
    assert_eq!(result["records"][0]["outcome"], "applied");
}

/// Regression: any sign-up between the dry run and the confirmation refused the file, so a busy venue could apply none.
#[test]
fn a_sign_up_refuses_an_apply_only_if_it_changes_the_difference() {
    let mut cluster = cluster();
    let leader = cluster.await_leader();
    cluster.admin(leader, r#"{"set_capacity":{"firms_max":300}}"#);
    let [unrelated, related] = [["A1", "A2"], ["B1", "B2"]].map(|codes| {
        let request = request(&codes.map(|code| format!("[[firm]]\ncode = \"{code}\"\n")).concat());
        let shown = apply(&mut cluster, ApplyDefinition { dry_run: true, ..request.clone() });
        ApplyDefinition { digest: shown.difference.unwrap().digest, ..request }
    });
    sign_up(&mut cluster, "B1");
    assert_eq!(apply(&mut cluster, unrelated.clone()).records[0].outcome, RecordOutcome::Applied);
    assert_eq!(apply(&mut cluster, unrelated).records, [], "it is repeatable");
    let refused = cluster.command(leader, Command::ApplyDefinition(related));
    assert_matches!(&refused, Outcome::Error(it) if it.message.contains("has changed since"));
}

const USERS: [&str; 4] = ["ALICE", "BOB", "CAROL", "DORA"];

/// A cluster with the sessions 1 to 4 of [`USERS`], and its leader.
fn with_four_users() -> (Cluster, usize) {
    // Test clients send no heartbeats, and a timeout must not close their connections.
    let mut cluster = Cluster::with(|config| config.network.peer_timeout_ms = 600_000);
    let leader = cluster.await_leader();
    for user in &USERS[2..] {
        let session = json!({"user": user, "firm": "ACME", "password_argon2id": SECRET_HASH});
        cluster.admin(leader, &json!({"define_session": session}).to_string());
    }
    (cluster, leader)
}

fn session(id: u32, user: &str, firm: &str, hash: &str) -> String {
    format!("[[session]]\nid = {id}\nuser = {user:?}\nfirm = {firm:?}\npassword_argon2id = {hash:?}\n")
}

fn other_hash() -> String {
    hash_password(&Password::new("other").unwrap(), HashCost::CHEAP).unwrap()
}

fn log_in_as(cluster: &mut Cluster, at: usize, user: &str) -> Client {
    let client = log_in(cluster, at, user, ([b' '; 10], 1));
    assert!(client.is_logged_in, "{user} was refused");
    client
}

/// Regression: an operator swapped two users in the file by mistake. Parts of the file took effect, and neither user
/// could log in.
#[test]
fn a_file_with_an_error_changes_no_login() {
    let (mut cluster, leader) = with_four_users();
    let before = cluster.admin(leader, r#""show_sessions""#);
    let entries = [(3, "carol", "ACME"), (1, "bob", "BETA"), (2, "alice", "ACME")];
    let file = entries.map(|(id, user, firm)| session(id, user, firm, &other_hash())).concat();
    let Outcome::Error(refused) = cluster.command(leader, Command::ApplyDefinition(request(&file))) else {
        panic!("the file was accepted");
    };
    assert_eq!(refused.code, ProblemCode::Configuration);
    for part in ["new.toml: line ", "session BOB: id = 1", "under id 2"] {
        assert!(refused.message.contains(part), "{refused:?}");
    }
    assert_eq!(cluster.admin(leader, r#""show_sessions""#), before);
    USERS.iter().for_each(|user| drop(log_in_as(&mut cluster, leader, user)));
}

/// Regression: a user that was removed, or whose session was reassigned, stayed connected and kept trading. No command
/// could disconnect it.
#[test]
fn a_removed_reassigned_or_disconnected_user_loses_its_connection() {
    let (mut cluster, leader) = with_four_users();
    let await_close = |cluster: &mut Cluster, client: &mut Client| {
        cluster.run("the end of the connection", |_| {
            client.poll();
            client.is_disconnected
        });
        assert!(!client.has_ended, "the trading session is not over");
    };
    let [mut alice, mut bob, mut carol, mut dora] = USERS.map(|user| log_in_as(&mut cluster, leader, user));
    let rest = "[[firm]]\ncode = \"ACME\"\n[[firm]]\ncode = \"BETA\"\n[[instrument]]\nsymbol = \"AAAA\"\n";
    let file = session(1, "alice", "ACME", &other_hash()) + &session(3, "carol", "ACME", SECRET_HASH) + rest;
    apply(&mut cluster, ApplyDefinition { prune: true, ..request(&file) });
    let sessions = cluster.admin(leader, r#""show_sessions""#);
    assert_eq!([0, 1, 2, 3].map(|at| sessions[at]["connected"] == true), [true, false, true, false], "{sessions}");
    cluster.admin(leader, r#"{"define_session":{"id":3,"user":"emil","rename":true}}"#);
    [&mut bob, &mut carol, &mut dora].into_iter().for_each(|client| await_close(&mut cluster, client));

    // A password change does not disconnect the user.
    let change = json!({"id": 1, "cancel_on_disconnect": true, "password_argon2id": SECRET_HASH});
    cluster.admin(leader, &json!({"define_session": change}).to_string());
    alice.order(1, b'B');
    cluster.run("the order", |_| alice.poll().ends_with(b"A"));
    for _ in 0..2 {
        let result = cluster.admin(leader, r#"{"disconnect_session":{"session":"alice"}}"#);
        assert_eq!(result["records"][0]["outcome"], "applied");
    }
    await_close(&mut cluster, &mut alice);
    assert_eq!(log_in_as(&mut cluster, leader, "ALICE").poll(), b"SAC");
}
