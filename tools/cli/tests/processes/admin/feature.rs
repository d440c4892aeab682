//! `lockstep feature` on a running venue: changes take effect between two orders, survive a
//! restart, and can be reverted.

use crate::support::calendar::{with_day, zones_at_noon};
use crate::support::fixture::{Fixture, LAYOUT, assert_exit, plan, segments, stop_cleanly};
use crate::support::process::run;
use crate::support::raw::{Raw, bid};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_config::DayConfig;
use lockstep_config::venue_day;
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::{BLOCK_LENGTH, BatchHeader, Checksum};
use serde_json::Value;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Runs `lockstep feature --config … ARGUMENTS` and returns its exit code, output and error.
fn feature(directory: &VenueDir, arguments: &[&str]) -> (Option<i32>, String, String) {
    let config = directory.config();
    let mut all = vec!["feature", "--config", config.to_str().expect("UTF-8")];
    all.extend(arguments);
    let output = run(&all);
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[track_caller]
fn good(directory: &VenueDir, arguments: &[&str]) -> String {
    let (code, out, error) = feature(directory, arguments);
    assert_eq!(code, Some(0), "{arguments:?}: {out}{error}");
    out
}

#[track_caller]
fn bad(directory: &VenueDir, arguments: &[&str], code: i32, names: &[&str]) {
    let (found, out, error) = feature(directory, arguments);
    let printed = out + &error;
    assert_eq!(found, Some(code), "{arguments:?}: {printed}");
    for name in names {
        assert!(printed.contains(name), "{arguments:?}: {printed} should contain {name:?}");
    }
}

/// The changes of `quantity_max` that `history` shows, as (what, before, after).
fn history(directory: &VenueDir, arguments: &[&str]) -> Vec<[String; 3]> {
    let mut all = vec!["--json", "history"];
    all.extend(arguments);
    let text = good(directory, &all);
    let line = |line: &str| {
        let change: Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(change["feature"], "quantity_max");
        assert!(change["operator"].as_str().expect("who").contains("uid"));
        ["event", "before", "after"].map(|name| change[name].as_str().expect(name).to_owned())
    };
    text.lines().map(line).collect()
}

#[test]
fn change_can_be_scheduled_and_guard_reverts_it() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let plan = ["activate", "post_only_reprice=on", "--at", "day-open"];
    good(directory, &[&plan[..], &["--guard", "rejects=5/10s"]].concat());
    let shown = good(directory, &["show", "post_only_reprice"]);
    assert!(shown.contains("on when the next day opens"), "{shown}");
    bad(directory, &["activate", "quantity_max=9", "--at", "2020-01-01"], 1, &["has passed"]);
    bad(directory, &["activate", "quantity_max=9", "--guard", "fills=1/1s"], 2, &["rejects=100/10s"]);
    good(directory, &["revert", "post_only_reprice"]);
    // Regression: the history showed only "dropped: off -> off".
    let changes = good(directory, &["history"]);
    let dropped = "post_only_reprice dropped: on was planned by ";
    assert!(changes.contains(dropped), "{changes}");
    // One reject is permitted; the second reverts the feature.
    good(directory, &["activate", "quantity_max=99", "--guard", "reject-0x13=1/1h,firms=1"]);
    let shown = good(directory, &["show", "quantity_max"]);
    assert!(shown.contains("0x13 > 1 in 1h"), "{shown}");
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=2 {
        client.message(&bid(user_ref));
        client.receive_for(b'J', user_ref);
    }
    client.message(&bid(3));
    client.receive_for(b'A', 3);
    assert!(good(directory, &["history"]).contains("reverted by its guard: 99 -> 999999"));
    drop(client);
    stop_cleanly(venue);
}

#[test]
fn feature_activates_between_orders_and_reverts() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let rehearsed = good(directory, &["rehearse", "quantity_max=99"]);
    assert!(rehearsed.contains("buy 1:1 rejected: 0x13 InvalidQuantity"), "{rehearsed}");
    good(directory, &["check", "quantity_max=99"]);
    bad(directory, &["check", "quantity_max=0"], 1, &["1 to 999999"]);
    good(directory, &["activate", "quantity_max=99", "--note", "trial"]);
    client.message(&bid(2));
    client.receive_for(b'J', 2);
    // A second operator, or a retry, gets an error that names the earlier activation.
    let done = ["already", "since record", "(uid "];
    bad(directory, &["activate", "quantity_max=99"], 1, &done);
    bad(directory, &["activate", "quantity_max=many"], 2, &["whole number"]);
    bad(directory, &["activate", "speed_bump=1"], 1, &["speed_bump", "feature list"]);
    bad(directory, &["revert", "price_max"], 1, &["not active"]);
    let listed = good(directory, &["list"]);
    let mut lines = listed.lines().map(|line| line.split_whitespace().take(3));
    assert!(lines.any(|line| line.eq(["quantity_max", "99", "yes"])), "{listed}");
    assert!(good(directory, &["history"]).contains("trial"));
    drop(client);
    stop_cleanly(venue);

    let venue = fixture.start();
    assert!(good(directory, &["show", "quantity_max"]).contains("since "));
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(3));
    client.receive_for(b'J', 3);
    good(directory, &["revert", "quantity_max"]);
    client.message(&bid(4));
    client.receive_for(b'A', 4);
    let changes = [["activated", "999999", "99"], ["reverted", "99", "999999"]];
    let running = history(directory, &[]);
    assert_eq!(running, changes);
    drop(client);
    stop_cleanly(venue);
    let data = directory.data();
    let data = data.to_str().expect("UTF-8");
    assert_eq!(history(directory, &[data]), changes);
    // The same queries on the data directory, without a node.
    let ask = |arguments: &[&str]| {
        let output = run(&[&["feature", "--dir", data], arguments].concat());
        let out = String::from_utf8(output.stdout).expect("UTF-8");
        (output.status.code(), out)
    };
    assert!(ask(&["list"]).1.contains("quantity_max"));
    assert!(ask(&["show", "quantity_max"]).1.contains("999999"));
    assert_eq!(ask(&["check", "quantity_max=99"]).0, Some(0));
    assert_eq!(ask(&["check", "quantity_max=0"]).0, Some(1));
    assert_eq!(ask(&["activate", "quantity_max=99"]).0, Some(2));
    // Regression: there was no output at all.
    let release = lockstep_cluster::BuildVersion::of_this_binary().to_string();
    assert!(ask(&["nodes"]).1.contains(&release));
    // Regression: given two directories, the command silently read the first.
    assert_eq!(ask(&["history", data]).0, Some(2));
}

/// Regressions: the history attributed a scheduled change to the operator who opened the day. An
/// instrument's override ended when the instrument was retired, but the history still showed it as
/// active. A scheduled guard was not shown anywhere.
#[test]
fn history_shows_scheduler_and_retired_overrides() {
    let [zone, _] = zones_at_noon();
    let section = format!("time_zone = \"{zone}\"");
    let (fixture, venue) = Fixture::serving(with_day(&section));
    let directory = &fixture.directory;
    let admin = |arguments: &[&str]| {
        crate::support::admin::good(directory, &[&["--yes"], arguments].concat());
    };
    let planned = ["activate", "looks_max=20", "--note", "ann", "--at", "day-open"];
    good(directory, &[&planned[..], &["--guard", "rejects=5/10s"]].concat());
    let shown = good(directory, &["show", "looks_max"]);
    assert!(shown.contains("then reverted by Rejects > 5"), "{shown}");
    good(directory, &["activate", "quantity_max=50", "--symbol", "AAPL"]);
    // Regression: this time meant the opening of the next day.
    let past = ["activate", "price_max=9", "--at", "1970-01-01T00:00:00Z"];
    bad(directory, &past, 1, &["has passed"]);
    for code in ["0x00", "0x99"] {
        let guard = format!("reject-{code}=1/10s");
        let guarded = ["activate", "price_max=9", "--guard", &guard];
        bad(directory, &guarded, 2, &["unknown reject code"]);
    }
    // Regression: the prompt did not mention that the instrument's override becomes final too.
    good(directory, &["activate", "quantity_max=500"]);
    bad(directory, &["finalise", "quantity_max"], 2, &["AAPL 50"]);
    admin(&["retire", "AAPL"]);
    let calendar: DayConfig = toml::from_str(&section).expect("a calendar");
    let today = crate::support::admin::json(directory, &["show", "day"])["date"].as_u64();
    let today = u32::try_from(today.expect("a date")).expect("a date");
    let ends_ns = venue_day::venue_day(&calendar, today).expect("today").ends_ns;
    let tomorrow = venue_day::day_at(&calendar, ends_ns + 2 * 3_600_000_000_000).expect("tomorrow");
    admin(&["close-day"]);
    let date = tomorrow.date.to_string();
    admin(&["open-day", "--date", &date, "--note", "ben"]);
    let history = good(directory, &["history"]);
    let line = |part: &str| {
        let found = history.lines().find(|line| line.contains(part));
        found.unwrap_or_else(|| panic!("{part:?} is missing: {history}"))
    };
    let activated = line("looks_max activated: 1000 -> 20, guarded by rejects=5/10s");
    assert!(activated.ends_with(": ann"), "{activated}");
    line("quantity_max for AAPL (instrument 1) ended with its instrument: 50 -> 500");
    stop_cleanly(venue);
}

/// The tests run as one user, so the activation is never confirmed and has no effect.
#[test]
fn activation_waits_for_second_operator() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    good(directory, &["operators", "2"]);
    let output = good(directory, &["activate", "quantity_max=99"]);
    assert!(output.contains("feature confirm quantity_max"), "{output}");
    let waits = good(directory, &["operators"]);
    assert!(waits.contains("quantity_max: 99 by ") && waits.contains("(uid "), "{waits}");
    // Regression: the audit export showed "done" for a change that never took effect.
    let data = directory.data();
    let data = data.to_str().expect("UTF-8");
    let out = tempfile::tempdir().expect("a directory");
    let to = out.path().to_str().expect("UTF-8");
    let tables = ["--format", "csv", "--table", "operator", "--out", to];
    let exported = run(&[&["journal", "export", data], &tables[..]].concat());
    assert!(exported.status.success(), "{exported:?}");
    let table = std::fs::read_to_string(out.path().join("operator.csv")).expect("a table");
    assert!(table.contains("awaiting confirmation"), "{table}");
    let history = good(directory, &["history"]);
    for part in ["requires two operators", "change to 99 is awaiting confirmation"] {
        assert!(history.contains(part), "{history}");
    }
    bad(directory, &["confirm", "quantity_max", "--yes"], 1, &["another user"]);
    let shown = good(directory, &["show", "quantity_max"]);
    assert!(shown.contains("99 by ") && shown.contains("(uid "), "{shown}");
    assert!(shown.contains("999999"), "{shown}");
    // Regression: a second request silently dropped the first.
    let output = good(directory, &["operators", "1"]);
    assert!(output.contains("activate quantity_max=99"), "{output}");
    good(directory, &["activate", "quantity_max=99"]);
    good(directory, &["revert", "quantity_max"]);
    bad(directory, &["confirm", "quantity_max"], 1, &["no such change"]);
    stop_cleanly(venue);
}

/// An order of a professional customer.
fn professional_bid(user_ref: u32) -> Vec<u8> {
    let mut message = bid(user_ref);
    // The length of the options, which was 0; then CustomerType with its length, tag and value.
    message.truncate(message.len() - 2);
    message.extend([0, 3, 2, 4, b'P']);
    message
}

/// Regression: `finalise` was run for the wrong feature. It is irreversible, but did not ask for
/// confirmation.
#[test]
fn irreversible_changes_need_confirmation_and_errors_are_one_line() {
    let snapshots = "\n[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]";
    let more = LAYOUT.to_owned() + snapshots;
    let (fixture, venue) = Fixture::serving(VenueOptions { more, ..plan() });
    let directory = &fixture.directory;
    let printed = good(directory, &["activate", "professional_customers=on"]);
    assert_eq!(printed, "professional_customers is on; it was off\n");
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=2 {
        client.message(&professional_bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    // The tests have no terminal.
    let revert = ["revert", "professional_customers"];
    let asks = ["cancels 2 orders", "AAPL", "DEMO", "--yes"];
    bad(directory, &revert, 2, &asks);
    bad(directory, &["finalise", "professional_customers"], 2, &["becomes permanent", "--yes"]);
    good(directory, &[&revert[..], &["--yes"]].concat());
    client.receive_for(b'C', 1);
    client.receive_for(b'C', 2);
    // No order uses the feature any more, so no confirmation is needed.
    good(directory, &["activate", "professional_customers=on"]);
    good(directory, &revert);
    good(directory, &["activate", "instrument_limits=on"]);
    bad(directory, &["revert", "instrument_limits"], 2, &["from every instrument", "--yes"]);
    for (arguments, remedy) in [
        (&["activate", "quantity_max=0"][..], "1 to 999999"),
        (&["activate", "quantity_max=999999"], "already"),
        (&["activate", "reprice_ticks_max=5"], "post_only_reprice"),
        (&["activate", "live_allocation=on", "--symbol", "AAPL"], "--symbol"),
        (&["check", "quantity_max=0"], "1 to 999999"),
        (&["revert", "price_max"], "nothing to revert"),
        (&["finalise", "price_max", "--yes"], "activate it first"),
        (&["confirm", "price_max"], "feature operators"),
    ] {
        let (code, out, error) = feature(directory, arguments);
        assert_eq!((code, &*out), (Some(1), ""), "{arguments:?}: {error}");
        assert!(error.contains(remedy), "{arguments:?}: {error}");
        assert_eq!(error.lines().count(), 1, "{arguments:?}: {error}");
    }
    good(directory, &["finalise", "instrument_limits", "--yes"]);
    drop(client);
    stop_cleanly(venue);
}

/// Changes the records of the batch that contains `text`, and the checksums of all batches from there on.
fn forge(directory: &VenueDir, text: &[u8], change: impl Fn(&mut [u8])) {
    let storage = DirectStorage::open(&directory.journal()).expect("journal");
    let meta = read_meta(&storage).expect("meta");
    let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
    let length = meta.segment_data_length;
    let mut forged = Vec::new();
    let mut previous = None;
    while let Some(batch) = reader.next_batch().expect("an intact journal") {
        let mut header = batch.header;
        let mut body = batch.body().to_vec();
        let has_text = body.windows(text.len()).any(|part| part == text);
        if has_text && previous.is_none() {
            change(&mut body);
            header.body_checksum = Checksum::of(&body);
        } else if let Some(previous) = previous {
            header.previous_checksum = previous;
        } else {
            continue;
        }
        let encoded = header.encode();
        previous = Some(BatchHeader::decode(&encoded).expect("a header").header_checksum);
        let segment = usize::try_from(batch.position.segment(length)).expect("few segments");
        let at = BLOCK_LENGTH + batch.position.offset_in_segment(length);
        forged.push((segment, at, [&encoded[..], &body].concat()));
    }
    assert!(forged.len() > 1, "batches follow the one with this text");
    for (segment, at, bytes) in forged {
        let file = OpenOptions::new().write(true).open(&segments(directory)[segment]);
        file.and_then(|file| file.write_all_at(&bytes, at)).expect("write");
    }
}

/// Name and content of each file of the journal, without the lock, which names the last process.
fn files(directory: &VenueDir) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = std::fs::read_dir(directory.journal()).expect("journal");
    let paths = entries.map(|entry| entry.expect("entry").path());
    let paths = paths.filter(|path| !path.ends_with("journal.lock"));
    let mut files: Vec<_> = paths.map(|path| (path.clone(), std::fs::read(path).expect("a file"))).collect();
    files.sort();
    files
}

/// Regression: after a downgrade, an old binary read data that only the new one understood, and modified
/// the directory before it failed (strimzi#10735).
#[test]
fn unsupported_active_feature_exits_with_17_and_changes_nothing() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    good(directory, &["activate", "looks_max=7"]);
    // The following batches state that a feature is active.
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=20 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    drop(client);
    stop_cleanly(venue);
    // As a newer release would have written it.
    forge(directory, b"looks_max", |body| {
        let mut replace = |old: &[u8], new: &[u8]| {
            let at = body.windows(old.len()).position(|part| part == old);
            let at = at.expect("this text");
            body[at..at + new.len()].copy_from_slice(new);
        };
        replace(b"looks_max", b"speedbump");
        replace(b"0.1.0", b"7.1.0");
    });
    let before = files(directory);
    let ended = fixture.serve_until_exit();
    assert_exit(&ended, 17, &["speedbump", "release 7.1.0", "record "]);
    assert!(files(directory) == before, "the journal was changed");
    // A tool that does not support the feature can still describe it.
    let journal = directory.journal();
    let journal = journal.to_str().expect("UTF-8");
    let shown = run(&["journal", "inspect", journal, "--show=records", "--kind", "activate_feature"]);
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    for part in ["speedbump", "value=7 ", "value_type=N", "price levels or orders that are searched", "7.1.0"] {
        assert!(shown.contains(part), "{shown}");
    }
}
