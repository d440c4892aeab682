//! `journal export`: tables of what clients received, and an ITCH file that reproduces the venue's
//! order book.

use crate::support::book::{displayed, queues};
use crate::support::busy::{Busy, FIRST_DAY, SECOND_DAY, two_days};
use crate::support::export::{compare, csv, export};
use crate::support::fixture::{ClosedJournal, begin, stopped};
use crate::support::itch_reader::{Reader, Side, added_queues, messages};
use lockstep_record::event::{Control, Delivery, Event, EventSink, NullSink};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

/// Returns the displayed order book after a replay.
fn book(fixture: &ClosedJournal, until: u64) -> Value {
    let until = until.to_string();
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--show=books", "--until", &until]);
    assert_eq!(code, 0);
    report["books"].clone()
}

/// At many points of two busy days, a reader of the ITCH file has the same displayed order book as the venue, price
/// level by price level.
#[test]
fn itch_book_matches_venue_book() {
    let fixture = two_days(7, &mut NullSink).stop();
    let last = fixture.machine.last_sequence().0;
    let mut levels = 0;
    let mut kinds: BTreeMap<char, u64> = BTreeMap::new();
    for until in (60..=last).step_by((last / 24) as usize).chain([last]) {
        let directory = TempDir::new().unwrap();
        let text = until.to_string();
        let report = export(&fixture, directory.path(), &["--format", "itch", "--until", &text]);
        let path = PathBuf::from(report["files"][0]["path"].as_str().unwrap());
        let (messages, ended) = messages(&path);
        assert_eq!(report["files"][0]["count"], messages.len());
        assert_eq!(report["complete"], ended);
        let reader = Reader::read(&messages);
        for instrument in book(&fixture, until).as_array().unwrap() {
            let locate = instrument["instrument"].as_u64().unwrap();
            for (name, letter) in [("bids", b'B'), ("asks", b'S')] {
                let venue = instrument[name].as_array().unwrap().iter();
                let venue: Side =
                    venue.map(|l| (l["price"].as_u64().unwrap(), l["quantity"].as_u64().unwrap())).collect();
                assert_eq!(reader.side(locate, letter), venue, "{until} {locate} {name}");
                levels += venue.len();
            }
            let halted = instrument["state"] != "Trading";
            let shown = reader.states.get(&locate).copied();
            assert_eq!(shown, Some(if halted { b'H' } else { b'T' }));
        }
        for (kind, count) in reader.kinds {
            *kinds.entry(kind).or_default() += count;
        }
    }
    assert!(levels > 200, "only {levels} levels were compared");
    for kind in ['S', 'R', 'H', 'A', 'E', 'X', 'D', 'U', 'P'] {
        assert!(kinds.get(&kind).is_some_and(|count| *count > 10), "{kind} in {kinds:?}");
    }
}

#[test]
fn day_is_selectable_and_complete_day_has_end_marker() {
    let fixture = two_days(8, &mut NullSink).stop();
    let directory = TempDir::new().unwrap();
    let day = FIRST_DAY.to_string();
    let report = export(&fixture, directory.path(), &["--format", "itch", "--day", &day]);
    assert_eq!((&report["day"], &report["complete"]), (&FIRST_DAY.into(), &true.into()));
    let (messages, ended) = messages(&directory.path().join("20260102.itch"));
    let reader = Reader::read(&messages);
    assert!(ended);
    assert_eq!(reader.events, b"OSQMEC");
    // Orders that stay in the book after the day are not in the feed of that day, either.
    let report = export(&fixture, directory.path(), &["--format", "itch"]);
    assert_eq!((&report["day"], &report["complete"]), (&SECOND_DAY.into(), &false.into()));
    let (second, ended) = crate::support::itch_reader::messages(&directory.path().join("20260103.itch"));
    assert!(!ended && second.len() > 100);
    let absent = TempDir::new().unwrap();
    let out = absent.path().to_str().unwrap();
    let output = fixture.run(&["export", "{dir}", "--format", "itch", "--day", "20250101", "--out", out]);
    assert_eq!(output.code, 1, "{}", output.err);
    assert_eq!(fs::read_dir(absent.path()).unwrap().count(), 0);
}

/// Regression: a day was closed by mistake and reopened. Its export contained only the second session,
/// without a warning.
#[test]
fn reopened_day_is_exported_completely() {
    let mut open_journal = begin(&mut NullSink);
    let mut busy = Busy::new(11);
    busy.next_day(&mut open_journal, &mut NullSink);
    busy.batches(&mut open_journal, 20, &mut NullSink);
    busy.next_session(&mut open_journal, *b" 20260103B", &mut NullSink);
    busy.batches(&mut open_journal, 20, &mut NullSink);
    let fixture = open_journal.stop();
    let names = |more: &[&str]| {
        let directory = TempDir::new().unwrap();
        export(&fixture, directory.path(), &[&["--format", "itch"], more].concat());
        let entries = fs::read_dir(directory.path()).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        let traded = names.iter().all(|name| {
            let (messages, _) = messages(&directory.path().join(name));
            messages.iter().any(|message| message.kind() == b'E')
        });
        assert!(traded || more == ["--day", "20260102"], "{names:?}");
        names
    };
    let both = ["20260103.itch", "20260103B.itch"];
    assert_eq!(names(&[]), both);
    assert_eq!(names(&["--day", "20260103"]), both);
    assert_eq!(names(&["--day", "20260103B"]), both[1..]);
    assert_eq!(names(&["--day", "20260102"]), ["20260102.itch"]);
}

/// Regression: the file of the session after a recovery added the live orders by client session, so they were not in
/// priority order.
#[test]
fn the_session_after_a_fork_has_a_file_that_begins_with_the_whole_book() {
    let mut open_journal = begin(&mut NullSink);
    let mut busy = Busy::new(11);
    busy.next_day(&mut open_journal, &mut NullSink);
    busy.batches(&mut open_journal, 20, &mut NullSink);
    busy.start_timeline(&mut open_journal, &mut NullSink);
    let at_fork = displayed(&open_journal.builder.machine);
    let queues_at_fork = queues(&open_journal.builder.machine);
    busy.batches(&mut open_journal, 20, &mut NullSink);
    let fixture = open_journal.stop();
    let name = String::from_utf8(fixture.machine.day().session_name.to_vec()).unwrap();
    for (day, has_old) in [("20260103", true), (&name[..], false)] {
        let directory = TempDir::new().unwrap();
        export(&fixture, directory.path(), &["--format", "itch", "--day", day]);
        let old = directory.path().join("20260103.itch");
        assert_eq!(old.exists(), has_old);
        if has_old {
            let (old, is_complete) = messages(&old);
            assert!(is_complete && Reader::read(&old).book() == at_fork);
        }
        let (new, _) = messages(&directory.path().join(format!("20260103-{name}.itch")));
        let forked_ns = new[0].number(5, 6);
        let opening = &new[..new.partition_point(|m| m.number(5, 6) == forked_ns)];
        assert_eq!(Reader::read(opening).book(), at_fork);
        assert!(queues_at_fork.values().flatten().count() > 10);
        assert_eq!(added_queues(opening), queues_at_fork);
        let whole = Reader::read(&new);
        assert!(whole.volume > 0 && whole.book() == displayed(&fixture.machine));
    }
}

/// Counts the messages to sessions as they are sent.
#[derive(Default)]
struct Delivered {
    orders: u64,
    executions: u64,
    total_quantity: u64,
    matches: BTreeMap<u64, (u64, u64)>,
}

impl EventSink for Delivered {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        self.orders += u64::from(!matches!(event, Event::System(_)));
        if let Event::Executed(e) = &event {
            self.executions += 1;
            self.total_quantity += u64::from(e.quantity);
            let trade = (e.price.0.cast_unsigned(), e.quantity.into());
            let before = self.matches.insert(e.match_number.0, trade);
            assert!(before.is_none_or(|before| before == trade));
        }
    }
    fn control(&mut self, _: &Control) {}
}

#[test]
fn tables_contain_the_messages_to_clients() {
    let mut delivered = Delivered::default();
    let fixture = two_days(9, &mut delivered).stop();
    let directory = TempDir::new().unwrap();
    let report = export(&fixture, directory.path(), &["--format", "csv"]);
    export(&fixture, directory.path(), &["--format", "parquet"]);
    assert_eq!(report["matches_with_one_side"], 0);
    let count = |name: &str| csv(&directory.path().join(format!("{name}.csv"))).len() as u64 - 1;
    assert!(delivered.executions > 200, "a flow without trades proves little");
    assert_eq!(count("executions"), delivered.executions);
    assert_eq!(count("trades"), delivered.matches.len() as u64);
    assert_eq!(count("orders"), delivered.orders);
    let trades = csv(&directory.path().join("trades.csv"));
    let column = |name: &str| trades[0].iter().position(|n| n == name).unwrap();
    let batches = fixture.batches();
    for trade in &trades[1..] {
        let index: usize = trade[column("index")].parse().unwrap();
        let position = batches[index - 1].header.position;
        assert_eq!(trade[column("position")], position.to_string());
        let number: u64 = trade[column("match_number")].parse().unwrap();
        let (price, quantity) = delivered.matches[&number];
        assert_eq!(trade[column("quantity")], quantity.to_string());
        assert_eq!(trade[column("price")], format!("{}.{:04}", price / 10_000, price % 10_000));
        assert!(["B", "S"].contains(&trade[column("aggressor")].as_str()));
    }
    for name in [
        "orders",
        "executions",
        "trades",
        "rejects",
        "logins",
        "sessions",
        "instruments",
        "settlements",
        "positions",
        "ledger",
        "operator",
    ] {
        compare(&directory.path().join(name));
    }
}

#[test]
fn writes_only_requested_tables_and_never_overwrites() {
    let fixture = stopped();
    let directory = TempDir::new().unwrap();
    let out = directory.path().to_str().unwrap();
    let arguments = ["export", "{dir}", "--format", "csv", "--table", "trades", "--out", out];
    assert_eq!(fixture.run(&arguments).code, 0);
    let names: Vec<_> = fs::read_dir(directory.path()).unwrap().collect();
    assert_eq!(names.len(), 1);
    let again = fixture.run(&arguments);
    assert_eq!(again.code, 2);
    assert!(again.err.contains("not overwritten"), "{}", again.err);
    assert_eq!(fixture.run(&["export", "{dir}", "--format", "csv", "--out"]).code, 2);
}
