use super::retention::Retention;
use super::*;
use crate::directory::AcknowledgementPolicy;
use crate::segment::segment_name;
use crate::snapshot::{SnapshotInfo, SnapshotWriter, UNBALANCED_TAG, snapshot_name};
use crate::storage::{DirectStorage, Fault, FaultyStorage, MemoryStorage, Storage};
use crate::testing::{DATA_LENGTH, Harness, disk_directory};
use crate::{LogTail, TimelineId};
use std::assert_matches;
use std::collections::BTreeSet;

const ONE: Retention = Retention { keep: 1, keep_ns: 0 };

/// Four segments, and three snapshots after batches in segments 0, 1 and 2.
fn journal() -> Harness<MemoryStorage> {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    for segment in 0..3 {
        while harness.buffer.published_position().0 < segment * DATA_LENGTH + 5000 {
            harness.append(1, &[2000], 0);
            harness.drain().unwrap();
        }
        let tail = *harness.appender.tail();
        snapshot(&harness.storage, &tail);
    }
    harness
}

fn snapshot(storage: &MemoryStorage, tail: &LogTail) {
    snapshot_of_day(storage, tail, 0);
}

fn snapshot_of_day(storage: &MemoryStorage, tail: &LogTail, stream_index: u64) {
    snapshot_with_section(storage, tail, stream_index, 1);
}

fn snapshot_with_section(storage: &MemoryStorage, tail: &LogTail, stream_index: u64, tag: u32) {
    let mut writer = SnapshotWriter::create(storage, tail.index).unwrap();
    writer.section(tag).unwrap();
    writer.bytes(&tail.index.to_le_bytes()).unwrap();
    let info = SnapshotInfo {
        cluster_id: crate::ClusterId([1; 16]),
        timeline_id: TimelineId([3; 16]),
        tail: *tail,
        digest: 0,
        feature_set_version: 0,
        image_version: 1,
        state_hash: [0; 32],
        stream_index,
    };
    writer.finish(&info).unwrap();
}

fn files(storage: &MemoryStorage) -> Vec<String> {
    let names = storage.list().unwrap().into_iter();
    names.filter(|name| name.ends_with(".segment") || name.ends_with(".snapshot")).collect()
}

fn keep<S: Storage, A: Storage>(storage: &S, archive: A) -> Result<Vec<Removed>, ArchiveError> {
    let meta = crate::directory::read_meta(storage).expect("a journal");
    let mut archiver = Archiver::new(storage, &meta, Some(Archive::open(archive)?), ONE);
    let mut gone = Vec::new();
    while let Some(kept) = archiver.do_work(u64::MAX, u64::MAX, u64::MAX)? {
        gone.push(kept);
    }
    Ok(gone)
}

#[test]
fn archives_oldest_first_and_restores_identically() {
    let harness = journal();
    let before = harness.storage.copy();
    let archive = MemoryStorage::new();
    let gone = keep(&harness.storage, archive.clone()).unwrap();
    let kinds: Vec<_> = gone.iter().map(|kept| kept.kind).collect();
    use ArchiveKind::{Segment, Snapshot};
    assert_eq!(kinds, [Snapshot, Snapshot, Segment, Segment]);
    assert!(gone.iter().all(|kept| kept.stored_length < DATA_LENGTH), "compressed");
    assert_eq!(files(&harness.storage).len(), files(&before).len() - 4);
    assert!(!files(&harness.storage).contains(&segment_name(1)));
    assert!(files(&harness.storage).contains(&segment_name(2)));
    let archive = Archive::open(archive).unwrap();
    for entry in archive.entries() {
        archive.verify(entry).unwrap();
        archive.restore(&harness.storage, entry.kind, entry.number).unwrap();
        archive.restore(&harness.storage, entry.kind, entry.number).unwrap();
    }
    for name in files(&before) {
        assert_eq!(harness.storage.get(&name), before.get(&name), "{name}");
    }
    let missing = archive.restore(&harness.storage, Segment, 99).unwrap_err();
    assert_matches!(missing, ArchiveError::NotArchived { .. });
}

/// Regression: a copy of a data directory ran beside the original, with the same archive. It
/// overwrote the original's archived segments, and each process removed the other's manifest
/// entries.
#[test]
fn shared_archive_keeps_original_segments() {
    let original = journal();
    let copy = journal();
    let name = segment_name(1);
    let mut bytes = copy.storage.get(&name).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    copy.storage.put(&name, &bytes);
    let archive = MemoryStorage::new();
    let mut of_copy = Archive::open(archive.clone()).unwrap();
    let mut of_original = Archive::open(archive.clone()).unwrap();
    let kind = ArchiveKind::Segment;
    let kept = of_original.add(&original.storage, kind, 1).unwrap();
    let refused = of_copy.add(&copy.storage, kind, 1).unwrap_err();
    assert_matches!(refused, ArchiveError::OtherLog { .. }, "{refused}");
    of_copy.add(&copy.storage, kind, 0).unwrap();
    let archive = Archive::open(archive).unwrap();
    assert_eq!(archive.entry(kind, 1), Some(&kept));
    assert!(archive.entry(kind, 0).is_some());
    archive.verify(&kept).unwrap();
}

/// Regression: each added file rewrote the whole manifest, which grows with uptime.
#[test]
fn adding_a_file_replaces_one_part_of_the_manifest() {
    let journal = MemoryStorage::new();
    let directory = MemoryStorage::new();
    let open = || Archive::open(directory.clone());
    let mut archives = [open().unwrap(), open().unwrap()];
    let mut add = |by: usize, number: u64, byte: u8| {
        journal.put(&snapshot_name(number), &[byte; 100]);
        let added = archives[by].add(&journal, ArchiveKind::Snapshot, number);
        added.unwrap()
    };
    let mut added: Vec<_> = (0..4).map(|number| add(0, number, 1)).collect();
    let first = directory.file_id(MANIFEST_NAME).unwrap();
    added.extend((4..11).map(|number| add(number as usize % 2, number, 1)));
    assert_eq!(directory.file_id(MANIFEST_NAME).unwrap(), first);
    assert_eq!(open().unwrap().entries(), added);

    // Each process sees what the other has replaced in an earlier part.
    let before = added[5];
    let replaced = add(0, 5, 2);
    assert_ne!(replaced, before);
    added[4] = add(1, 4, 2);
    added[5] = replaced;
    added.swap(4, 5);
    assert_eq!(open().unwrap().entries(), added);

    directory.delete("archive.manifest.2").unwrap();
    assert_matches!(open(), Err(ArchiveError::Manifest { .. }));
}

#[test]
fn a_damaged_snapshot_is_neither_trimmed_nor_counted() {
    let harness = journal();
    let newest = *crate::snapshot::list(&harness.storage).unwrap().last().unwrap();
    let mut bytes = harness.storage.get(&snapshot_name(newest)).unwrap();
    let last = bytes.len() - 4096;
    bytes[last] ^= 1;
    harness.storage.put(&snapshot_name(newest), &bytes);
    let gone = keep(&harness.storage, MemoryStorage::new()).unwrap();
    assert!(gone.iter().all(|kept| kept.number != newest));
    let segments = gone.iter().filter(|kept| kept.kind == ArchiveKind::Segment);
    assert_eq!(segments.count(), 1, "segment 1 is needed by the older one");
}

#[test]
fn the_last_sound_snapshot_stays_as_long_as_a_later_one_whose_ledger_does_not_add_up() {
    let mut harness = journal();
    let sound = *crate::snapshot::list(&harness.storage).unwrap().iter().max().unwrap();
    let mut add = |tag| {
        harness.append(1, &[2000], 0);
        harness.drain().unwrap();
        let tail = *harness.appender.tail();
        snapshot_with_section(&harness.storage, &tail, 0, tag);
        keep(&harness.storage, MemoryStorage::new()).unwrap();
        (tail.index, BTreeSet::from_iter(crate::snapshot::list(&harness.storage).unwrap()))
    };
    for _ in 0..2 {
        let (newest, kept) = add(UNBALANCED_TAG);
        assert_eq!(kept, [sound, newest].into());
    }
    let (newest, kept) = add(1);
    assert_eq!(kept, [newest].into());
}

/// Regression: `journal verify` reported damage, because the node had removed a snapshot since the tool had listed it.
#[test]
fn a_reader_keeps_the_snapshots_that_a_node_removes_meanwhile() {
    let harness = journal();
    let before = harness.storage.copy();
    let reader = LayeredStorage::new(harness.storage.clone()).pin().unwrap();
    let mut archiver = Archiver::<_, MemoryStorage>::new(&harness.storage, &harness.meta, None, ONE);
    while archiver.do_work(u64::MAX, u64::MAX, u64::MAX).unwrap().is_some() {}
    assert_eq!(files(&harness.storage).len(), files(&before).len() - 2);
    for name in files(&before) {
        assert!(reader.list().unwrap().contains(&name), "{name}");
        assert_eq!(Some(reader.map(&name).unwrap().to_vec()), before.get(&name), "{name}");
    }
}

/// Regression: without an archive nothing was ever removed, and snapshots filled the disk.
#[test]
fn without_archive_removes_only_snapshots() {
    let harness = journal();
    let before = crate::snapshot::list(&harness.storage).unwrap();
    let segments = |storage: &MemoryStorage| {
        let names = files(storage).into_iter();
        names.filter(|name| name.ends_with(".segment")).collect::<Vec<_>>()
    };
    let log = segments(&harness.storage);
    let mut archiver = Archiver::<_, MemoryStorage>::new(&harness.storage, &harness.meta, None, ONE);
    assert_eq!(archiver.do_work(u64::MAX, 0, 0).unwrap(), None, "not sealed yet");
    let mut gone = 0;
    while archiver.do_work(u64::MAX, u64::MAX, u64::MAX).unwrap().is_some() {
        gone += 1;
    }
    let left = crate::snapshot::list(&harness.storage).unwrap();
    assert_eq!(left, before[gone..]);
    assert!(gone > 0 && left.len() == 1, "{left:?}");
    assert_eq!(segments(&harness.storage), log);
}

/// Regression: `journal archive` ran while the node was archiving. The node's worker slept until
/// the other process had finished, which deadlocks the single-threaded simulator.
#[test]
fn skips_locked_archive() {
    let harness = journal();
    let directory = MemoryStorage::new();
    let archive = Archive::open(directory.clone()).unwrap();
    let mut archiver = Archiver::new(&harness.storage, &harness.meta, Some(archive), ONE);
    let before = files(&harness.storage);
    let other = directory.lock("archive.lock").unwrap();
    assert_eq!(archiver.do_work(u64::MAX, u64::MAX, u64::MAX).unwrap(), None);
    assert_eq!(files(&harness.storage), before);
    drop(other);
    let kept = archiver.do_work(u64::MAX, u64::MAX, u64::MAX).unwrap();
    assert!(kept.is_some_and(|kept| kept.stored_length > 0));
}

#[test]
fn retains_unsealed_files() {
    let harness = journal();
    let archive = Archive::open(MemoryStorage::new()).unwrap();
    let mut archiver = Archiver::new(&harness.storage, &harness.meta, Some(archive), ONE);
    assert_eq!(archiver.do_work(u64::MAX, 0, 0).unwrap(), None);
    let kept = archiver.do_work(u64::MAX, 1, 0).unwrap().unwrap();
    assert_eq!((kept.kind, kept.number), (ArchiveKind::Segment, 0));
    assert_eq!(archiver.do_work(u64::MAX, 1, 0).unwrap(), None);
}

#[test]
fn a_damaged_copy_or_manifest_is_found() {
    let harness = journal();
    let directory = MemoryStorage::new();
    keep(&harness.storage, directory.clone()).unwrap();
    let text = directory.get(MANIFEST_NAME).unwrap();
    for at in 0..text.len() {
        let mut bad = text.clone();
        bad[at] ^= 1;
        directory.put(MANIFEST_NAME, &bad);
        let result = Archive::open(directory.clone());
        assert_matches!(result, Err(ArchiveError::Manifest { .. }), "byte {at}");
    }
    directory.put(MANIFEST_NAME, &text);
    let archive = Archive::open(directory.clone()).unwrap();
    let entry = archive.entries()[2];
    let good = directory.get(&entry.stored_name()).unwrap();
    for at in (0..good.len()).step_by(7) {
        let mut bad = good.clone();
        bad[at] ^= 0x20;
        directory.put(&entry.stored_name(), &bad);
        let damaged = archive.restore(&harness.storage, entry.kind, entry.number);
        assert_matches!(damaged, Err(ArchiveError::Damaged { .. }), "byte {at}");
        assert!(!files(&harness.storage).contains(&entry.name()));
    }
}

/// Injects a fault at every operation on either directory, then a power cut. Each file must be
/// intact in one of the two.
#[test]
fn archiving_is_crash_safe() {
    let harness = journal();
    let wanted = files(&harness.storage);
    let run = |fault, in_journal: u64, in_archive: u64| {
        let journal = FaultyStorage::new(harness.storage.copy(), fault, in_journal);
        let archive = FaultyStorage::new(MemoryStorage::new(), fault, in_archive);
        let result = keep(&journal, archive.clone());
        (journal, archive, result)
    };
    let (journal, archive, _) = run(Fault::Fail, 0, 0);
    let counts = (journal.operation_count(), archive.operation_count());
    let meta_reads = 1;
    let plans = (meta_reads + 1..=counts.0).map(|at| (at, 0)).chain((1..=counts.1).map(|at| (0, at)));
    let mut failures = 0;
    for (in_journal, in_archive) in plans {
        for fault in
            [Fault::Fail, Fault::PowerCut, Fault::Torn, Fault::ShortWrite, Fault::Flip, Fault::Misdirect, Fault::Lost]
        {
            let (journal, archive, result) = run(fault, in_journal, in_archive);
            failures += u32::from(result.is_err());
            let journal = journal.inner().power_cut(|| false);
            let archive = archive.inner().power_cut(|| false);
            let archive = Archive::open(archive);
            for name in &wanted {
                if files(&journal).contains(name) {
                    assert_eq!(journal.get(name), harness.storage.get(name));
                    continue;
                }
                let archive = archive.as_ref().expect("an intact manifest");
                let entry = archive.entries().iter().find(|entry| entry.name() == *name);
                archive.verify(entry.expect("in the manifest")).expect("intact");
            }
        }
    }
    assert!(failures > 100, "{failures}");
}

#[test]
fn round_trip_on_disk() {
    let journal = disk_directory();
    let archive = disk_directory();
    let storage = DirectStorage::open(journal.path()).unwrap();
    let mut harness = Harness::new(storage, AcknowledgementPolicy::Local);
    while harness.buffer.published_position().0 < DATA_LENGTH + 5000 {
        harness.append(1, &[2000], 0);
        harness.drain().unwrap();
    }
    let mut archive = Archive::open(DirectStorage::open(archive.path()).unwrap()).unwrap();
    let entry = archive.add(&harness.storage, ArchiveKind::Segment, 0).unwrap();
    assert_eq!(archive.add(&harness.storage, ArchiveKind::Segment, 0).unwrap(), entry);
    let before = harness.storage.map(&segment_name(0)).unwrap().to_vec();
    harness.storage.delete(&segment_name(0)).unwrap();
    archive.restore(&harness.storage, ArchiveKind::Segment, 0).unwrap();
    assert_eq!(harness.storage.map(&segment_name(0)).unwrap().to_vec(), before);
}

/// Seven days with a segment and a snapshot each. The journal keeps the last two.
fn archived_week() -> (Harness<MemoryStorage>, MemoryStorage) {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    for day in 0..7 {
        while harness.buffer.published_position().0 < day * DATA_LENGTH + 5000 {
            harness.append(1, &[2000], 0);
            harness.drain().unwrap();
        }
        let mut tail = *harness.appender.tail();
        tail.timestamp = day * 86_400_000_000_000;
        snapshot_of_day(&harness.storage, &tail, tail.index);
    }
    let archive = MemoryStorage::new();
    keep(&harness.storage, archive.clone()).unwrap();
    (harness, archive)
}

fn expire<A: Storage>(harness: &Harness<MemoryStorage>, archive: A) -> Result<usize, ArchiveError> {
    let archive = Some(Archive::open(archive)?);
    Archiver::new(&harness.storage, &harness.meta, archive, ONE).expire(2)
}

#[test]
fn expiry_survives_a_power_cut_at_every_step() {
    let (harness, whole) = archived_week();
    let counted = FaultyStorage::new(whole.copy(), Fault::PowerCut, 0);
    assert_eq!(expire(&harness, counted.clone()).unwrap(), 4, "two days");
    for operation in 1..=counted.operation_count() {
        let faulty = FaultyStorage::new(whole.copy(), Fault::PowerCut, operation);
        let _ = expire(&harness, faulty.clone());
        assert!(!faulty.hits().is_empty());
        let disk = faulty.after_power_cut().inner().clone();
        let archive = Archive::open(disk.clone()).unwrap();
        for entry in archive.entries() {
            archive.verify(entry).unwrap();
        }
        expire(&harness, disk.clone()).unwrap();
        assert_eq!(disk.list().unwrap(), counted.inner().list().unwrap(), "{operation}");
    }
}

/// Regression: a node whose `archive.directory` named another venue's archive applied its retention there.
#[test]
fn the_archive_of_another_cluster_never_expires() {
    let (mut harness, archive) = archived_week();
    harness.meta.cluster_id = crate::ClusterId([2; 16]);
    assert_eq!(expire(&harness, archive).unwrap(), 0);
}

#[test]
fn nothing_expires_if_the_first_remaining_snapshot_is_damaged() {
    let (harness, archive) = archived_week();
    let names = archive.list().unwrap();
    let name = names.iter().filter(|name| name.ends_with(".snapshot.lz4")).nth(2).unwrap();
    archive.put(name, &[archive.get(name).unwrap(), vec![0]].concat());
    let expired = expire(&harness, archive.clone());
    assert_matches!(expired, Err(ArchiveError::Damaged { .. }));
    assert_eq!(archive.list().unwrap(), names);
}
