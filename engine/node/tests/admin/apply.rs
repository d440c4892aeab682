//! A definition file takes effect entirely or not at all, also across a failover.

use crate::support::harness::Cluster;
use lockstep_admin_api::protocol::{ApplyDefinition, Command, CommandResult, Outcome, RecordOutcome, Reply};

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
    assert!(matches!(&refused, Outcome::Error(it) if it.message.contains("has changed since")), "{refused:?}");
}
