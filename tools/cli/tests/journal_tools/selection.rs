//! `journal export --day` and `--from-time`, on a venue that rolls.

use crate::common::{command, enter, risk_bounds, roll_day, small_venue};
use crate::support::book::displayed;
use crate::support::busy::FIRST_DAY;
use crate::support::days::{Day, Point, rolled_days};
use crate::support::export::{export, rows};
use crate::support::fixture::ClosedJournal;
use crate::support::itch_reader::{Reader, added_queues, messages};
use crate::support::trades::{break_trade, journal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

type Rows = Vec<BTreeMap<String, String>>;

/// Exports CSV. Returns the first replayed sequence number and a table.
fn table(fixture: &ClosedJournal, name: &str, selection: &[&str]) -> (u64, Rows) {
    let out = TempDir::new().unwrap();
    let arguments = [&["--format", "csv", "--table", name], selection].concat();
    let report = export(fixture, out.path(), &arguments);
    (report["first_sequence"].as_u64().unwrap(), rows(out.path(), name))
}

#[test]
fn days_and_times_are_exported_from_the_nearest_snapshot() {
    let (fixture, days) = rolled_days();
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let (_, all) = table(&fixture, "trades", &[]);
    let trim = ["archive", "{dir}", "--out", to, "--trim", "--retain-snapshots", "1"];
    assert_eq!(fixture.run(&trim).code, 0);
    assert!(!fixture.segment(0).exists(), "nothing was trimmed");
    let between = |after: &Point, until: &Point| -> Rows {
        let sequences = after.sequence + 1..=until.sequence;
        let rows = all.iter();
        let rows = rows.filter(|row| sequences.contains(&row["sequence"].parse().unwrap()));
        let rows: Rows = rows.cloned().collect();
        assert!(rows.len() > 5, "too few trades");
        rows
    };
    let after_snapshot = |day: usize| days[day].snapshot.sequence + 1;
    for (text, first, last, replayed_from) in [
        ("20260102", 0, 0, 1),
        ("20260104", 2, 2, after_snapshot(1)),
        ("20260103..20260104", 1, 2, after_snapshot(0)),
        ("..20260103", 0, 1, 1),
        ("20260105..", 3, 3, after_snapshot(2)),
    ] {
        let wanted = (replayed_from, between(&days[first].start, &days[last].end));
        assert!(table(&fixture, "trades", &["--day", text]) == wanted, "{text}");
    }
    let from = (days[1].afternoon.time + 1).to_string();
    let until = days[2].afternoon.time.to_string();
    let times = ["--from-time", &from, "--until-time", &until];
    let wanted = between(&days[1].afternoon, &days[2].afternoon);
    assert!(table(&fixture, "trades", &times) == (after_snapshot(1), wanted));
    // The instruments were defined before the replayed part.
    let (_, instruments) = table(&fixture, "instruments", &["--day", "20260104"]);
    let listed = instruments.iter().map(|row| [&row["symbol"], &row["day"]]);
    let listed: Vec<_> = listed.collect();
    assert_eq!(listed, [["LKSA", "20260104"], ["LKSB", "20260104"]]);

    for format in ["csv", "itch"] {
        let code = |more: &[&str]| {
            let out = TempDir::new().unwrap();
            let out = out.path().to_str().unwrap();
            let export = ["export", "{dir}", "--format", format, "--out", out];
            fixture.run(&[&export, more].concat()).code
        };
        assert_eq!(code(&["--day", "20260102", "--no-archive"]), 27, "{format}");
        assert_eq!(code(&["--day", "20260201"]), 1, "{format}");
        assert_eq!(code(&["--from-time", &until, "--until-time", &from]), 2);
    }
}

/// Checks the snapshot beside an ITCH file against the venue's book at `start`, and the book after the file against
/// `end`.
fn check_slice(path: &Path, first_number: &Value, start: &Point, end: &Point) {
    let (snapshot, _) = messages(&path.with_extension("glimpse"));
    assert!(!start.queues.is_empty());
    assert_eq!(added_queues(&snapshot), start.queues);
    let next_number = str::from_utf8(&snapshot.last().unwrap().bytes[1..]).unwrap();
    assert_eq!(next_number.trim(), first_number.to_string());
    let mut reader = Reader::before(path);
    messages(path).0.iter().for_each(|m| reader.take(m));
    assert_eq!(reader.book(), end.book);
}

#[test]
fn a_slice_of_a_session_has_the_book_at_its_start_beside_it() {
    let (fixture, days) = rolled_days();
    let itch = |selection: &[&str]| {
        let out = TempDir::new().unwrap();
        let report = export(&fixture, out.path(), &[&["--format", "itch"], selection].concat());
        (out, report["first_numbers"].clone())
    };
    let (all, first_numbers) = itch(&["--day", "20260102.."]);
    assert!(!all.path().join("20260102.glimpse").exists());
    for day in 1..days.len() {
        let date = (FIRST_DAY + day as u32).to_string();
        let path = |out: &TempDir| out.path().join(format!("{date}.itch"));
        let (alone, first) = itch(&["--day", &date]);
        assert_eq!(fs::read_dir(alone.path()).unwrap().count(), 2);
        assert_eq!(first[0], first_numbers[day]);
        for kind in ["itch", "glimpse"] {
            let read = |out| fs::read(path(out).with_extension(kind)).unwrap();
            assert!(read(&all) == read(&alone), "{date}.{kind}");
        }
        assert_eq!(messages(&path(&alone)).1, day + 1 < days.len());
        check_slice(&path(&alone), &first[0], &days[day - 1].end, &days[day].end);
        let Day { afternoon, end, .. } = &days[day];
        let (joined, first) = itch(&["--from-time", &(afternoon.time + 1).to_string()]);
        check_slice(&path(&joined), &first[0], afternoon, end);
    }
}

#[test]
fn the_book_before_a_roll_includes_the_orders_of_its_batch() {
    let fixture = journal(&[
        small_venue(),
        vec![command(1, 1, enter(1, b'B', 10, 100_000))],
        vec![
            command(1, 1, enter(2, b'B', 20, 100_000)),
            command(2, 1, enter(1, b'S', 3, 100_000)),
            roll_day(20_250_102),
        ],
    ]);
    let out = TempDir::new().unwrap();
    export(&fixture, out.path(), &["--format", "itch"]);
    let path = out.path().join("20250102.itch");
    let mut reader = Reader::before(&path);
    assert_eq!(reader.book().into_values().collect::<Vec<_>>(), [27]);
    messages(&path).0.iter().for_each(|m| reader.take(m));
    assert_eq!(reader.book(), displayed(&fixture.machine));
}

#[test]
fn a_trade_that_is_broken_after_the_roll_is_marked() {
    let mut begin = small_venue();
    begin.insert(1, risk_bounds(8, 8, 0));
    let fixture = journal(&[
        begin,
        vec![command(1, 1, enter(1, b'B', 10, 100_000)), command(2, 1, enter(1, b'S', 10, 100_000))],
        vec![roll_day(20_250_102)],
        vec![break_trade(1)],
    ]);
    let (_, trades) = table(&fixture, "trades", &["--day", "20250101"]);
    assert_eq!(trades.len(), 1);
    assert_ne!(trades[0]["broken_at"], "");
}
