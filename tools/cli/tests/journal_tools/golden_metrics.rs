//! The golden metrics files of a node and of a gateway. A later build may add metrics, so its file has other offsets;
//! but both files must read the same.

use crate::support::golden_journal::golden;
use crate::support::golden_metrics::{GATEWAY_NAME, NAME, checksums, write, write_for_gateway};
use lockstep_journal::FORMAT_VERSION;
use lockstep_runtime::counters::{ChecksumKind, CounterId, CountersView, Metric, Sample};
use std::fs;
use std::path::Path;

fn words(path: &Path) -> Vec<u64> {
    let bytes = fs::read(path).unwrap();
    Vec::from_iter(bytes.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it)))
}

fn identity(metric: &Metric) -> impl PartialEq + std::fmt::Debug {
    (&metric.name, metric.metric_type, metric.decimals, &metric.label)
}

#[test]
fn this_build_reads_and_writes_the_golden_metrics_file() {
    let directory = tempfile::tempdir().unwrap();
    let paths = ["old", "own"].map(|name| directory.path().join(name));
    fs::copy(golden(FORMAT_VERSION).join(NAME), &paths[0]).unwrap();
    write(&paths[1]);

    let [old, own] = paths.each_ref().map(|path| words(path));
    // Magic and version; then the state, the directory and the warnings; then the rings.
    assert_eq!(old[..2], own[..2]);
    assert!(old[16..4_640] == own[16..4_640]);
    assert!(own[6] == old[6] && own[own[5] as usize..].starts_with(&old[old[5] as usize..]));

    let view = CountersView::open(&paths[0]).unwrap();
    for kind in ChecksumKind::ALL {
        assert_eq!(view.checksums(kind).unwrap(), checksums(kind));
    }
    let old = view.sample().unwrap();
    let own = Sample::parse(&own).unwrap();
    assert_eq!(old.value(CounterId::ReplicationLag), Some(34 + 35));
    assert_eq!(old.warnings[0].text, "an error");
    assert_keeps_metrics(&old, &own);
}

#[test]
fn a_gateway_keeps_its_golden_metrics() {
    let directory = tempfile::tempdir().unwrap();
    let own = directory.path().join("own");
    write_for_gateway(&own);
    let paths = [golden(FORMAT_VERSION).join(GATEWAY_NAME), own];
    let [old, own] = paths.map(|path| Sample::parse(&words(&path)).unwrap());
    assert_keeps_metrics(&old, &own);
}

fn assert_keeps_metrics(old: &Sample, own: &Sample) {
    assert!(old.metrics.len() > 10);
    // The labels of `build_info` name the release.
    let metrics = old.metrics.iter();
    for old in metrics.filter(|it| it.id != CounterId::BuildInfo as u32) {
        let own = own.metrics.iter().find(|it| it.id == old.id);
        let own = own.unwrap_or_else(|| panic!("{} was removed", old.name));
        assert_eq!(identity(own), identity(old));
        let is_kept = old.series.iter().all(|it| own.series.contains(it));
        assert!(is_kept, "{}", old.name);
    }
}

#[test]
fn a_newer_metrics_file_is_refused_by_name() {
    let mut newer = words(&golden(FORMAT_VERSION).join(NAME));
    newer[1] += 1;
    let error = Sample::parse(&newer).unwrap_err().to_string();
    assert!(error.contains("of format 2"), "{error}");
}
