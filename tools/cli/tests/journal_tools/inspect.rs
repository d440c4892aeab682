//! `journal inspect`: identity, segments, records and filters.

use crate::support::fixture::{ClosedJournal, begin, fingerprint, run_on, stopped};
use lockstep_record::event::NullSink;
use lockstep_venue_runner::child::Running;
use serde_json::Value;
use std::collections::HashSet;
use std::process::{Command, Stdio};

#[test]
fn a_stopped_journal_is_described_and_not_touched() {
    let fixture = stopped();
    let before = fingerprint(&fixture.journal());
    let (code, report) = fixture.json(&["inspect", "{dir}", "--json"]);
    assert_eq!(code, 0);
    let meta = fixture.meta();
    assert_eq!(report["journal_id"], meta.journal_id.to_string());
    assert_eq!(report["cluster_id"], meta.cluster_id.to_string());
    assert_eq!(report["outcome"], "clean_stop");
    assert_eq!(report["holder"], Value::Null);
    assert_eq!(report["last_sequence"], fixture.machine.last_sequence().0);
    assert_eq!(report["last_index"], fixture.machine.last_index().0);
    for name in ["commit_index", "stopped_index"] {
        let index = &report["hard_state"][name];
        assert_eq!(index, fixture.machine.last_index().0, "{name}");
    }
    let batches = fixture.batches();
    assert_eq!(report["batches"], batches.len());
    let used: Vec<&Value> =
        report["segments"].as_array().unwrap().iter().filter(|segment| segment["batches"] != 0).collect();
    assert!(used.len() >= 3, "several segments: {report}");
    for pair in used.windows(2) {
        let next = pair[0]["last_index"].as_u64().unwrap() + 1;
        assert_eq!(pair[1]["first_index"], next);
        let data_length = meta.segment_data_length;
        let first_position = pair[1]["number"].as_u64().unwrap() * data_length;
        assert_eq!(pair[1]["first_position"], first_position);
    }
    let of_kinds = report["kinds"].as_object().unwrap().values();
    let total: u64 = of_kinds.map(|count| count.as_u64().unwrap()).sum();
    assert_eq!(report["records"], total);
    // The journal directory itself is accepted, too, and the text output has the same facts.
    let nested = fixture.journal();
    let text = run_on(fixture.directory.path(), &["inspect", nested.to_str().unwrap()]);
    assert_eq!(text.code, 0, "{}", text.err);
    assert!(text.out.contains(&meta.journal_id.to_string()));
    let stopped = format!("complete up to batch {}", fixture.machine.last_index().0);
    assert!(text.out.contains(&stopped), "{}", text.out);
    assert_eq!(fingerprint(&nested), before);
}

fn records(fixture: &ClosedJournal, filter: &[&str]) -> Vec<Value> {
    let mut arguments = vec!["inspect", "{dir}", "--show=records", "--json"];
    arguments.extend(filter);
    let output = fixture.run(&arguments);
    assert_eq!(output.code, 0, "{}", output.err);
    let lines = output.out.lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn records_are_shown_whole_and_filtered() {
    let fixture = stopped();
    let all = records(&fixture, &[]);
    assert_eq!(all.len() as u64, fixture.machine.last_sequence().0);
    let batches = fixture.batches();
    for (at, record) in all.iter().enumerate() {
        assert_eq!(record["sequence"], at + 1);
        let batch = &batches[record["index"].as_u64().unwrap() as usize - 1];
        assert_eq!(record["position"], batch.header.position.0);
        assert!(record["fields"].is_object(), "{record}");
    }
    assert_eq!(all[0]["kind"], "set_bounds");
    let expect = |filter: &[&str], keep: &dyn Fn(&Value) -> bool| {
        let expected: Vec<&Value> = all.iter().filter(|record| keep(record)).collect();
        assert!(!expected.is_empty() && expected.len() < all.len(), "{filter:?} selects all records or none");
        let found = records(&fixture, filter);
        assert!(found.iter().eq(expected), "{filter:?}");
    };
    let sequence = |record: &Value| record["sequence"].as_u64().unwrap();
    expect(&["--from", "1000", "--until", "1234"], &|r| (1000..=1234).contains(&sequence(r)));
    expect(&["--session", "3"], &|r| r["session"] == 3);
    let is_definition = |r: &&Value| r["kind"] == "define_session" && r["fields"]["session"] == 3;
    let user = &all.iter().find(is_definition).unwrap()["fields"]["user"];
    let user = user.as_str().unwrap();
    expect(&["--session", user], &|r| r["session"] == 3);
    let of_order = records(&fixture, &["--order", "3:1"]);
    expect(&["--order", &format!("{user}:1")], &|r| of_order.contains(r));
    let unknown = fixture.run(&["inspect", "{dir}", "--session", "NOBODY"]);
    assert!(unknown.code == 1 && unknown.err.contains("NOBODY"));
    expect(&["--session", "0"], &|r| r["session"] == 0);
    expect(&["--kind", "cancel_order", "--kind", "login"], &|r| r["kind"] == "cancel_order" || r["kind"] == "login");
    let middle = all[all.len() / 2]["time_ns"].as_u64().unwrap();
    let time = all[all.len() / 2]["time"].as_str().unwrap().to_owned();
    expect(&["--from-time", &time], &|r| r["time_ns"].as_u64().unwrap() >= middle);
    expect(&["--until-time", &middle.to_string()], &|r| r["time_ns"].as_u64().unwrap() <= middle);
    expect(&["--limit", "10"], &|r| sequence(r) <= 10);
    let of_symbol = about(&all, "LKSA");
    expect(&["--symbol", "LKSA"], &|r| of_symbol.contains(&sequence(r)));
    expect(&["--symbol", "LKSA", "--from", "2000"], &|r| of_symbol.contains(&sequence(r)) && sequence(r) >= 2000);
    // The text output has the same number of lines, and each begins with its sequence.
    let text = fixture.run(&["inspect", "{dir}", "--show=records", "--from", "500"]);
    let first = text.out.lines().next().unwrap();
    assert_eq!(first.split_whitespace().next(), Some("500"));
    assert_eq!(text.out.lines().count(), all.len() - 499);
}

/// Returns the sequences of all records about a symbol, found by following the order references.
fn about(all: &[Value], symbol: &str) -> HashSet<u64> {
    let mut orders = HashSet::new();
    let mut sequences = HashSet::new();
    for record in all {
        let fields = &record["fields"];
        let session = record["session"].clone();
        let number = |name: &str| (session.to_string(), fields[name].as_u64().unwrap());
        let is_about = match record["kind"].as_str().unwrap() {
            "enter_order" if fields["symbol"] == symbol => orders.insert(number("user_ref_num")),
            "replace_order" if orders.contains(&number("original_user_ref_num")) => {
                orders.insert(number("user_ref_num"))
            }
            "cancel_order" => orders.contains(&number("user_ref_num")),
            "define_instrument" => fields["symbol"] == symbol,
            _ => false,
        };
        if is_about {
            sequences.insert(record["sequence"].as_u64().unwrap());
        }
    }
    sequences
}

#[test]
fn live_journal_is_read_up_to_published_index() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(30, &mut NullSink);
    open_journal.builder.drain().unwrap();
    open_journal.batches(5, &mut NullSink);
    let machine = &open_journal.builder.machine;
    let before = fingerprint(open_journal.builder.directory());
    let directory = open_journal.directory.path();
    let output = run_on(directory, &["inspect", "{dir}", "--json", "--log-buffer", "{log}"]);
    assert_eq!(output.code, 0, "{}", output.err);
    let report: Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(report["holder"], std::process::id());
    assert_eq!(report["outcome"], "live");
    assert_eq!(report["last_sequence"], machine.last_sequence().0);
    assert_eq!(report["log_buffer_batches"], 5);
    assert_eq!(report["log_buffer"]["published_index"], machine.last_index().0);
    assert_eq!(report["log_buffer"]["process"], std::process::id());
    assert_eq!(report["records"], machine.last_sequence().0);
    assert_eq!(fingerprint(open_journal.builder.directory()), before);
    // The node can continue to write afterwards.
    open_journal.batches(5, &mut NullSink);
    open_journal.builder.drain().unwrap();
    let fixture = open_journal.stop();
    assert_eq!(fixture.run(&["verify", "{dir}"]).code, 0);
}

/// A reader that closes the pipe early, as in `lockstep journal inspect … | head`, is not an error.
#[test]
fn closed_pipe_is_not_an_error() {
    let fixture = stopped();
    let mut head = Command::new("head");
    head.args(["-c", "100"]).stdout(Stdio::piped());
    let (reader, writer) = std::io::pipe().unwrap();
    let mut reading = Running::spawn(head.stdin(reader)).unwrap();
    // Otherwise the pipe would keep a reader.
    drop(head);
    let mut child = Running::spawn(
        Command::new(env!("CARGO_BIN_EXE_lockstep"))
            .args(["journal", "inspect", "--show=records"])
            .arg(fixture.directory.path())
            .stdout(writer)
            .stderr(Stdio::piped()),
    )
    .unwrap();
    assert_eq!(reading.finish().unwrap().stdout.len(), 100);
    let output = child.finish().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stderr.is_empty());
}

#[test]
fn invalid_filters_are_usage_errors() {
    let fixture = stopped();
    for wrong in [
        ["inspect", "{dir}", "--kind", "entre_order"],
        ["inspect", "{dir}", "--symbol", "TOOLONGSYMBOL"],
        ["inspect", "{dir}", "--from-time", "yesterday"],
    ] {
        let output = fixture.run(&wrong);
        assert_eq!(output.code, 2, "{wrong:?}: {}", output.err);
    }
}
