//! Snapshots and seals of a running node, as an operator requests them and an auditor checks them.

use crate::support::fixture::{Fixture, LAYOUT, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::support::raw::{Raw, bid, cancel, packet};
use crate::support::snapshots::{ORDERS, SNAPSHOTS, data, fill, take};
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::WithDeadline;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Enters orders, beginning with the number `from`, and cancels each one.
fn trade(client: &mut Raw, from: u32, count: u32) {
    for user_ref in from..from + count {
        client.send(&packet(&bid(user_ref)));
        client.send(&packet(&cancel(user_ref)));
        client.receive_for(b'C', user_ref);
    }
}

/// The running node's snapshot agent takes the snapshot. It contains the state at the time of the
/// request, and `verify` checks it against the log.
#[test]
fn running_node_takes_snapshot_on_request() {
    let (fixture, venue) = Fixture::serving(VenueOptions { more: format!("{LAYOUT}\n{SNAPSHOTS}\n"), ..plan() });
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    trade(&mut client, 1, 20);
    let (code, first, printed) = take(directory, &[]);
    assert_eq!((code, &first["by"]), (0, &"node".into()), "{first} {printed}");
    trade(&mut client, 21, 20);
    let (code, second, printed) = take(directory, &[]);
    assert_eq!((code, &second["by"]), (0, &"node".into()), "{second} {printed}");
    let sequence = |report: &Value| report["taken"]["sequence"].as_u64().expect("a snapshot");
    assert!(sequence(&second) >= sequence(&first) + 40, "{first} {second}");
    // Another process can take a snapshot, too, with the same result: this index has a snapshot already.
    let (code, third, printed) = take(directory, &["--in-process"]);
    assert_eq!((code, &third["by"]), (0, &"this process".into()), "{printed}");
    client.message(&bid(41));
    client.receive_for(b'A', 41);
    stop_cleanly(venue);
    let verified = run(&["snapshot", "verify", &data(directory), "--replay"]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
    // The next start loads this snapshot.
    let venue = fixture.start();
    stop_cleanly(venue);
}

/// If the node has no snapshot agent, the tool takes the snapshot itself, unless `--socket` was
/// given.
#[test]
fn tool_takes_snapshot_if_node_has_no_agent() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    trade(&mut client, 1, 5);
    let socket = directory.data().join("admin.sock");
    let socket = socket.to_str().expect("UTF-8");
    let (code, _, printed) = take(directory, &["--socket", socket]);
    assert_eq!(code, 1);
    assert!(printed.contains("`snapshot` agent"), "{printed}");
    let (code, report, printed) = take(directory, &[]);
    assert_eq!((code, &report["by"]), (0, &"this process".into()), "{printed}");
    assert!(report["taken"]["sequence"].as_u64() > Some(10), "{report}");
    stop_cleanly(venue);
    let verified = run(&["snapshot", "verify", &data(directory), "--replay"]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
}

/// The batch and the record of the last snapshot that `lockstep snapshotter` has reported.
fn newest_snapshot(printed: &str) -> Option<(u64, u64)> {
    printed.lines().rev().find_map(|line| {
        let (batch, rest) = line.strip_prefix("snapshot after batch ")?.split_once(", record ")?;
        Some((batch.parse().ok()?, rest.split_once(':')?.0.parse().ok()?))
    })
}

#[test]
fn snapshotter_follows_a_running_node() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut command = Command::new(binary());
    command.args(["snapshotter", &data(directory), "--every-records", "1", "--log-buffer"]).arg(directory.log_buffer());
    let mut snapshotter = command.start().expect("a process");
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    // The second orders are entered after a snapshot, so only a process that follows the log has them.
    for from in [1, 6] {
        let before = fixture.counter(CounterId::AppliedSequence);
        trade(&mut client, from, 5);
        wait_until("a snapshot with these ten requests", || {
            assert!(!snapshotter.has_ended().expect("a status"), "{:?}", snapshotter.finish());
            newest_snapshot(&snapshotter.stdout()).is_some_and(|(_, record)| record >= before + 10)
        });
    }
    signals::terminate(snapshotter.id()).expect("a signal");
    let output = snapshotter.finish().expect("an exit");
    let printed = snapshotter.stdout();
    assert!(output.status.success() && !printed.contains("snapshot failed"), "{output:?}");
    stop_cleanly(venue);
    let verified = run(&["snapshot", "verify", &data(directory), "--replay"]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
    let (batch, record) = newest_snapshot(&printed).expect("a snapshot");
    let expected = format!("from the snapshot after batch {batch}, record {record}");
    let lines = stop_cleanly(fixture.start()).lines;
    assert!(lines.iter().any(|line| line.ends_with(&expected)), "no {expected:?} in {lines:#?}");
}

struct Sealed {
    fixture: Fixture,
    key: PathBuf,
    wrong_key: PathBuf,
    /// A copy of a seal that the operator keeps on another host.
    anchors: PathBuf,
}

impl Sealed {
    /// Runs `journal verify` with this key, and with or without the anchors. Returns the exit code and the report.
    fn verify(&self, key: Option<&PathBuf>, anchored: bool) -> (i32, Value) {
        let data = data(&self.fixture.directory);
        let mut arguments = vec!["journal", "verify", &data, "--json"];
        if let Some(key) = key {
            arguments.extend(["--key", key.to_str().expect("UTF-8")]);
        }
        if anchored {
            arguments.extend(["--anchors", self.anchors.to_str().expect("UTF-8")]);
        }
        let output = run(&arguments);
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        let report = serde_json::from_slice(&output.stdout);
        let report = report.unwrap_or_else(|error| panic!("{error}: {printed}"));
        (output.status.code().unwrap_or(-1), report)
    }

    fn seal_files(&self) -> PathBuf {
        self.fixture.directory.journal().join("segments.seals")
    }
}

fn seals(report: &Value) -> u64 {
    let all = report["seals"].as_array().expect("seals").iter();
    let of_segments = all.filter(|chain| chain["kind"] == "segment");
    of_segments.map(|chain| chain["count"].as_u64().expect("a count")).sum()
}

/// Returns a stopped venue with several sealed segments. The anchors contain an earlier seal, and more segments were
/// sealed after it.
fn sealed() -> Sealed {
    let fixture = Fixture::new(VenueOptions {
        more: format!("{LAYOUT}\n[seal]\nenabled = true\nkey_file = \"seal.key\"\n"),
        segment_bytes: 2 << 20,
        // The client sends nothing while the journal is verified.
        network: "peer_timeout = \"1h\"".to_owned(),
        ..plan()
    });
    let directory = fixture.directory.path.clone();
    let key = directory.join("seal.key");
    let wrong_key = directory.join("wrong.key");
    fs::write(&key, b"sixteen bytes and a few more").expect("key");
    fs::write(&wrong_key, b"another key of sixteen bytes").expect("key");
    crate::venue::format(binary(), &fixture.directory).expect("format");
    let sealed = Sealed { fixture, key, wrong_key, anchors: directory.join("anchors") };
    let venue = sealed.fixture.start();
    let mut client = Raw::logged_in(venue.address, &sealed.fixture.directory, 1, 1);
    fill(&mut client, 1);
    fill(&mut client, 1 + ORDERS);
    let mut report = Value::Null;
    wait_until("two seals of a running node", || {
        (_, report) = sealed.verify(Some(&sealed.key), false);
        seals(&report) >= 2
    });
    let chains = report["seals"].as_array().expect("seals");
    let of_segments = chains.iter().find(|chain| chain["kind"] == "segment");
    let last = of_segments.expect("a chain")["last"].as_str().expect("a line").to_owned();
    fs::write(&sealed.anchors, format!("{last}\n")).expect("anchors");
    let before = seals(&report);
    fill(&mut client, 1 + 2 * ORDERS);
    wait_until("more seals", || seals(&sealed.verify(None, false).1) > before);
    stop_cleanly(venue);
    sealed
}

/// The seals of a running node are valid with their key and the anchors, and invalid with another key. They also
/// protect bytes that no checksum covers.
#[test]
fn seals_verify_with_key_and_anchors() {
    let sealed = sealed();
    let (code, report) = sealed.verify(Some(&sealed.key), true);
    assert_eq!((code, &report["findings"]), (0, &Value::Array(vec![])), "{report}");
    assert_eq!(sealed.verify(None, true).0, 0, "anchors need no key");
    let (code, report) = sealed.verify(Some(&sealed.wrong_key), false);
    assert_eq!(code, 1, "{report}");
    // Changes a byte after the last batch of the first segment. It belongs to no batch, so all checksums are still
    // valid.
    let segment = sealed.fixture.directory.journal().join("0000000000000000.segment");
    let good = fs::read(&segment).expect("segment");
    let mut bytes = good.clone();
    let end = bytes.len() - 1;
    assert_eq!(bytes[end], 0, "a gap");
    bytes[end] = 1;
    fs::write(&segment, &bytes).expect("segment");
    let (code, report) = sealed.verify(Some(&sealed.key), true);
    assert_eq!(code, 1, "{report}");
    let all = report["findings"].as_array().expect("findings");
    let found = all.iter().find(|finding| finding["kind"] == "seal");
    assert_eq!(found.expect("a seal finding")["segment"], 0, "{report}");
    fs::write(&segment, &good).expect("segment");
    assert_eq!(sealed.verify(Some(&sealed.key), true).0, 0);
}

/// Regression: `verify --key` passed without seals, and the node sealed the old segments again without a word.
#[test]
fn removed_seals_are_detected() {
    let sealed = sealed();
    let path = sealed.seal_files();
    let journal = sealed.fixture.directory.journal();
    let good = fs::read(&path).expect("seals");
    let printed = run(&["journal", "verify", journal.to_str().expect("UTF-8")]).stdout;
    let printed = String::from_utf8_lossy(&printed);
    let line = printed.lines().find(|line| line.starts_with("last seal")).expect("a seal");
    fs::write(&sealed.anchors, line).expect("anchors");
    assert_eq!(sealed.verify(Some(&sealed.key), true).0, 0);

    fs::write(&path, &good[..256]).expect("seals");
    assert_eq!(sealed.verify(Some(&sealed.key), false).0, 1);
    let venue = sealed.fixture.start();
    wait_until("all seals again", || fs::read(&path).expect("seals").starts_with(&good));
    let log = stop_cleanly(venue).log;
    assert!(log.contains("segments.seals was deleted, truncated or damaged"), "{log}");
    assert_eq!(sealed.verify(Some(&sealed.key), true).0, 1, "the loss stays evident");
    let remove = |suffixes: &[&str]| {
        let paths = fs::read_dir(&journal).expect("a journal").map(|entry| entry.expect("an entry").path());
        let paths = paths.filter(|path| suffixes.iter().any(|suffix| path.extension().is_some_and(|it| it == *suffix)));
        paths.for_each(|path| fs::remove_file(path).expect("a removal"));
    };
    remove(&["damaged"]);
    assert_eq!(sealed.verify(Some(&sealed.key), true).0, 0);

    // Without the copy of the newest seal, only an anchor reveals a truncation.
    remove(&["last"]);
    fs::write(&path, &good[..256]).expect("seals");
    assert_eq!([false, true].map(|anchors| sealed.verify(Some(&sealed.key), anchors).0), [0, 1]);
    remove(&["seals"]);
    assert_eq!(sealed.verify(Some(&sealed.key), false).0, 1);
}
