//! Tests of the metrics file, and the generator of `docs/reference/metrics.md`.

use super::layout::{LAYOUT, WARNING_WORDS, WARNINGS_AT};
use super::*;
use crate::counters::histogram::record;
use crate::health::{HEARTBEAT_AGE_MAX, Health, heartbeat_clock_ns};
use std::assert_matches;
use std::fmt::Write;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;

fn created() -> (TempDir, PathBuf, Counters) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("metrics");
    let counters = Counters::create(&path).unwrap();
    (directory, path, counters)
}

fn sample(path: &Path) -> Sample {
    CountersView::open(path).unwrap().sample().unwrap()
}

fn words(bytes: &[u8]) -> Vec<u64> {
    let words = bytes.as_chunks().0.iter();
    words.map(|word| u64::from_le_bytes(*word)).collect()
}

#[test]
fn ids_and_names_are_unique_and_follow_the_conventions_of_prometheus() {
    for (i, Definition { id, name, shape, .. }) in COUNTERS.iter().enumerate() {
        assert!(COUNTERS[..i].iter().all(|it| it.name != *name), "{name} twice");
        assert_ne!(*id as u32, 81, "the id of a removed metric");
        let is_counter = shape.metric_type == MetricType::Counter;
        assert_eq!(name.ends_with("_total"), is_counter, "{name}");
        assert!(!(is_counter && shape.is_optional), "{name}");
        let is_other_unit = |word| ["ms", "us", "ns", "days", "count", "sum"].contains(&word);
        assert!(!name.split('_').any(is_other_unit), "{name}");
        assert!(shape.decimals == 0 || name.contains("_seconds"), "{name}");
    }
}

#[test]
fn a_successor_replaces_the_file_of_a_gateway_only_when_it_publishes_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("metrics");
    let stage = |requests| {
        let (counters, file) = Counters::stage_for_gateway(&path, directory.path()).unwrap();
        counters.counter(CounterId::GatewayRequests).set(requests);
        (counters, file)
    };
    let seen = || (is_in_use(&path), sample(&path).value(CounterId::GatewayRequests));
    let (old, file) = stage(1);
    file.publish().unwrap();
    assert_eq!(sample(&path).metric(CounterId::HasLeader), None);
    drop(stage(2));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    let (_new, file) = stage(3);
    assert_eq!(seen(), (true, Some(1)));
    file.publish().unwrap();
    drop(old);
    assert_eq!(seen(), (true, Some(3)));
}

#[test]
fn values_labels_and_histograms_are_read_from_outside() {
    let (_directory, path, counters) = created();
    counters.counter(CounterId::Records).add(5);
    counters.counter(CounterId::Records).add(2);
    counters.labelled(CounterId::OrdersRejected, "invalid_price").add(3);
    counters.labelled(CounterId::OrdersRejected, "halted").add(1);
    record(counters.histogram("total").cells(), 20, 9);
    assert_eq!(read_counter(&path, CounterId::Records).unwrap(), 7);
    assert_eq!(read_counter(&path, CounterId::OrdersRejected).unwrap(), 4);
    let of_node = COUNTERS.iter().filter(|it| it.is_of_node());
    assert_eq!(sample(&path).metrics.len(), of_node.count());
    assert_eq!(counters.sample(), sample(&path));
    let values = sample(&path).values();
    let value = |name| values.iter().find(|it| it.name == name).map(|it| it.value);
    assert_eq!(value(r#"orders_rejected_total{reason="halted"}"#), Some(1));
    assert_eq!(value(r#"order_latency_seconds_count{stage="total"}"#), Some(9));
    assert!(value(r#"order_latency_seconds{stage="total",quantile="0.99"}"#).is_some());
    assert_eq!(value(r#"order_latency_seconds{stage="send",quantile="0.99"}"#), None);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
}

#[test]
fn optional_series_and_peers_come_and_go() {
    let (_directory, path, counters) = created();
    let lags = || {
        let series = sample(&path).metric(CounterId::ReplicationLag).unwrap().series.clone();
        Vec::from_iter(series.into_iter().map(|it| format!("{}={}", it.label_value, it.value)))
    };
    assert!(lags().is_empty());
    let peers = counters.peers(CounterId::ReplicationLag);
    peers.set([(2, 10), (7, 0)].into_iter());
    assert_eq!(lags(), ["2=10", "7=0"]);
    peers.set([(7, 1)].into_iter());
    assert_eq!(lags(), ["7=1"]);
    let id = CounterId::StandbyLagRecords;
    assert_eq!(sample(&path).value(id), None);
    for value in [Some(0), None] {
        counters.counter(id).set_optional(value);
        assert_eq!(sample(&path).value(id), value);
    }
}

#[test]
fn a_running_node_keeps_its_file_and_a_dead_one_leaves_it() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path();
    let path = directory.path().join("metrics");
    let first = Counters::create_for_node(&path, data).unwrap();
    let records = first.counter(CounterId::Records);
    records.set(5);
    let second = Counters::create_for_node(&path, data);
    assert_eq!(second.unwrap_err().kind(), ErrorKind::WouldBlock);
    let view = CountersView::open(&path).unwrap();
    assert_ne!(view.health(), Health::Dead);
    drop(first);
    assert_eq!(view.health(), Health::Dead, "a cell's writer holds no lock");
    assert_eq!(read_counter(&path, CounterId::Records).unwrap(), 5);
    let _next = Counters::create_for_node(&path, data).unwrap();
    assert_ne!(CountersView::open(&path).unwrap().run_id(), view.run_id());
    assert_eq!(read_counter(&path, CounterId::Records).unwrap(), 0);
    assert_eq!(view.sample().unwrap().value(CounterId::Records), Some(5));
}

/// Regression: a reader, such as a compromised monitor, could stop every start by locking the file of the last run.
#[test]
fn a_lock_without_a_heartbeat_does_not_stop_a_start() {
    let (directory, path, counters) = created();
    let stale_ns = heartbeat_clock_ns().wrapping_sub(2 * HEARTBEAT_AGE_MAX.as_nanos() as u64);
    counters.heartbeat().set(stale_ns);
    assert_matches!(CountersView::open(&path).unwrap().health(), Health::Frozen { .. });
    Counters::create_for_node(&path, directory.path()).unwrap();
}

#[test]
fn a_reader_trusts_only_its_own_user_and_groups_and_root() {
    let trusted = |owner| view::is_trusted(owner, 7, &[70, 71]);
    let owners = [(7, 1), (0, 0), (8, 71), (8, 80)];
    assert_eq!(owners.map(trusted), [true, true, true, false]);
}

#[test]
fn every_spelling_of_a_data_directory_has_the_same_file() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let link = directory.path().join("link");
    let before = counters_path(&data, None);
    assert_eq!(before.parent(), Some(Path::new("/dev/shm")));
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, &link).unwrap();
    for spelling in [data.clone(), link, data.join("../data/")] {
        assert_eq!(counters_path(&spelling, None), before);
    }
    assert_ne!(counters_path(directory.path(), None), before);
}

#[test]
fn only_files_without_node_and_directory_are_orphans() {
    let memory = tempfile::tempdir().unwrap();
    let create = |name: &str| {
        let data = memory.path().join(name);
        let path = counters_path(&data, Some(&memory.path().join("buffer")));
        (Counters::create_for_node(&path, &data).unwrap(), path)
    };
    std::fs::create_dir(memory.path().join("stopped")).unwrap();
    let (_node, running) = create("running");
    let stopped = create("stopped").1;
    let deleted = create("deleted").1;
    remove_orphans(memory.path());
    assert_eq!([running, stopped, deleted].map(|it| it.exists()), [true, true, false]);
}

#[test]
fn the_ring_keeps_the_newest_warnings_and_cuts_between_characters() {
    let (_directory, path, counters) = created();
    let mut ring = counters.warnings();
    for number in 1..=100 {
        ring.push(number, Severity::Warning, &number.to_string());
    }
    ring.push(101, Severity::Error, &format!("\x1b{}", "€".repeat(500)));
    let warnings = sample(&path).warnings;
    let numbers = warnings.iter().map(|it| it.number);
    assert!(numbers.eq(102 - WARNINGS_MAX as u64..=101));
    assert_eq!(warnings[0].text, warnings[0].number.to_string());
    let last = &warnings[WARNINGS_MAX - 1].text;
    assert!(!last.contains(['\x1b', '\u{fffd}']), "{last}");

    // A writer that has begun to replace the first slot has stored only its last word.
    let mut torn = words(&std::fs::read(&path).unwrap());
    torn[WARNINGS_AT + WARNING_WORDS - 1] += WARNINGS_MAX as u64;
    assert_eq!(Sample::parse(&torn).unwrap().warnings.len(), WARNINGS_MAX - 1);
}

#[test]
fn a_reader_never_sees_a_mix_of_two_warnings() {
    let (_directory, path, counters) = created();
    let mut ring = counters.warnings();
    let is_done = AtomicBool::new(false);
    let text = |number: u64| format!("{number:020}").repeat(20);
    let view = CountersView::open(&path).unwrap();
    let mut seen = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (1..=50_000).for_each(|number| ring.push(number, Severity::Warning, &text(number)));
            is_done.store(true, Ordering::Release);
        });
        while !is_done.load(Ordering::Acquire) || seen.is_empty() {
            seen.extend(view.sample().unwrap().warnings);
        }
    });
    for warning in seen {
        assert_eq!((warning.time_ns, warning.text), (warning.number, text(warning.number)));
    }
}

#[test]
fn checksums_are_read_from_outside_and_never_torn() {
    let (_directory, path, counters) = created();
    let history = counters.checksums(ChecksumKind::Streams);
    let view = CountersView::open(&path).unwrap();
    const LAST: u64 = 300_000;
    std::thread::scope(|scope| {
        scope.spawn(|| (1..=LAST).for_each(|index| history.record(index, !index)));
        let mut found = Vec::new();
        while found.last() != Some(&(LAST, !LAST)) {
            found = view.checksums(ChecksumKind::Streams).unwrap();
            assert!(found.iter().all(|(index, value)| *value == !index));
        }
    });
    let retained = |kind| view.checksums(kind).unwrap().len();
    assert_eq!(ChecksumKind::ALL.map(retained), [0, CHECKSUM_SLOTS, 0]);
}

/// A monitor is upgraded after its node.
#[test]
fn unknown_fields_and_types_of_a_later_release_are_skipped() {
    let (_directory, path, _counters) = created();
    let good = std::fs::read(&path).unwrap();
    let schema_at = 8 * words(&good)[3] as usize;
    let schema = String::from_utf8(good[schema_at..].to_vec()).unwrap();
    // The last space of the first help text becomes the separator of a ninth field.
    let (first, rest) = schema.split_once('\n').unwrap();
    let (before, after) = first.rsplit_once(' ').unwrap();
    let rest = rest.replacen("\tgauge\t", "\tnovel\t", 1);
    let schema = format!("{before}\t{after}\n{rest}");
    let later = Sample::parse(&words(&[&good[..schema_at], schema.as_bytes()].concat()));
    assert_eq!(later.unwrap().metrics.len(), sample(&path).metrics.len() - 1);
}

#[test]
fn damaged_and_truncated_files_are_errors() {
    let (directory, path, counters) = created();
    let good = std::fs::read(&path).unwrap();
    let schema_at = 8 * words(&good)[3] as usize;
    let schema = String::from_utf8(good[schema_at..].to_vec()).unwrap();
    let start = LAYOUT.descriptor(CounterId::Role).start.to_string();
    // Markup in a label, a quote in a name, and series that overlap or lie beyond the file.
    let far = "9".repeat(start.len());
    let near = "0".repeat(start.len());
    for (from, to) in [("leader,", "<b>der,"), ("node_id", "node\"id"), (&*start, &*near), (&*start, &*far)] {
        let bytes = [&good[..schema_at], schema.replacen(from, to, 1).as_bytes()].concat();
        assert!(Sample::parse(&words(&bytes)).is_err(), "{to}");
    }
    let other = directory.path().join("other");
    for length in [0, 8, 40, schema_at, good.len() - 8] {
        std::fs::write(&other, &good[..length]).unwrap();
        assert!(CountersView::open(&other).is_err(), "{length}");
    }
    let view = CountersView::open(&path).unwrap();
    std::fs::write(&path, b"").unwrap();
    assert!(view.sample().is_err());
    assert_eq!(view.health(), Health::Dead);
    drop(counters);
}

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
const MARKER: &str = "<!-- Generated from engine/runtime/src/counters/table.rs. To update: LOCKSTEP_BLESS=1 cargo test -p lockstep-runtime -->\n";

fn generated() -> String {
    let mut page = String::from("\n| name | type | description |\n|---|---|---|\n");
    let mut labels = String::from("\n## Label values\n\n| metric | label | values |\n|---|---|---|\n");
    for Definition { id, name, shape, help } in COUNTERS {
        let label = match shape.label {
            "" => String::new(),
            label => format!("{{{label}}}"),
        };
        let optional = if shape.is_optional { ", optional" } else { "" };
        let metric_type = shape.metric_type.name();
        writeln!(page, "| `lockstep_{name}{label}` | {metric_type}{optional} | {help} |").unwrap();
        let values = shape.label_values();
        if *id != CounterId::BuildInfo && !values[0].is_empty() {
            writeln!(labels, "| `lockstep_{name}` | `{}` | `{}` |", shape.label, values.join("`, `")).unwrap();
        }
    }
    page + &labels
}

#[test]
fn reference_page_is_up_to_date() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once(MARKER).expect("the marker");
    let expected = format!("{introduction}{MARKER}{}", generated());
    if std::env::var_os("LOCKSTEP_BLESS").is_some() {
        return std::fs::write(PAGE, expected).unwrap();
    }
    assert!(page == expected, "docs/reference/metrics.md is stale: run this test with LOCKSTEP_BLESS=1");
}
