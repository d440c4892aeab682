use super::*;
use crate::pace::CHUNK_LENGTH;
use crate::storage::{DirectStorage, Fault, FaultyStorage, MemoryStorage, WriteMode};
use crate::storage::{StorageError, StorageFile};
use crate::testing::disk_directory;
use std::assert_matches;

const CLUSTER: ClusterId = ClusterId([1; 16]);

fn info(index: u64) -> SnapshotInfo {
    SnapshotInfo {
        cluster_id: CLUSTER,
        timeline_id: TimelineId([3; 16]),
        tail: LogTail {
            position: LogPosition(640 * index),
            index,
            term: 4,
            next_sequence: 5 * index,
            timestamp: 77,
            header_checksum: Checksum([9; 16]),
        },
        digest: 0x1234,
        feature_set_version: 0,
        image_version: 2,
        state_hash: [8; 32],
        stream_index: 1,
    }
}

/// Three sections: short, empty, longer than a block.
fn contents() -> [(u32, Vec<u8>); 3] {
    let long = (0..5000u32).map(|at| (at * 7) as u8).collect();
    [(1, b"short".to_vec()), (2, Vec::new()), (16, long)]
}

fn write<S: Storage>(storage: &S, index: u64) -> Result<SnapshotHeader, StorageError> {
    let mut writer = SnapshotWriter::create(storage, index)?;
    for (tag, bytes) in contents() {
        writer.section(tag)?;
        for piece in bytes.chunks(999) {
            writer.bytes(piece)?;
        }
    }
    writer.finish(&info(index))
}

fn assert_whole<S: Storage>(storage: &S, index: u64) {
    let file = SnapshotFile::open(storage, index, CLUSTER).unwrap();
    file.verify().unwrap();
    assert_eq!(file.header().info, info(index));
    for (tag, bytes) in contents() {
        assert_eq!(file.section(tag), Some(&bytes[..]));
    }
    assert_eq!(file.section(3), None);
}

#[test]
fn a_snapshot_reads_back_from_memory_and_from_a_disk() {
    let memory = MemoryStorage::new();
    let header = write(&memory, 42).unwrap();
    assert_eq!(header.file_length, 4096 * (1 + 1 + 2));
    assert_whole(&memory, 42);
    assert_eq!(list(&memory).unwrap(), [42]);
    let directory = disk_directory();
    let disk = DirectStorage::open(directory.path()).unwrap();
    write(&disk, 42).unwrap();
    assert_whole(&disk, 42);
    let one = memory.get(&snapshot_name(42)).unwrap();
    let other = disk.map(&snapshot_name(42));
    assert_eq!(one, other.unwrap().to_vec(), "the same bytes everywhere");
}

/// A section is exactly as long as the writer's buffer, one byte shorter, or one byte longer.
#[test]
fn sections_around_the_buffer_length_read_back() {
    for length in (CHUNK_LENGTH - 1..=CHUNK_LENGTH + 1).chain([5 * CHUNK_LENGTH + 7]) {
        let memory = MemoryStorage::new();
        let mut writer = SnapshotWriter::create(&memory, 1).unwrap();
        let content = vec![7; length];
        writer.section(1).unwrap();
        writer.bytes(&content).unwrap();
        writer.section(2).unwrap();
        writer.bytes(b"behind").unwrap();
        let header = writer.finish(&info(1)).unwrap();
        read_back(&memory, &header).unwrap();
        let file = SnapshotFile::open(&memory, 1, CLUSTER).unwrap();
        file.verify().unwrap();
        assert_eq!(file.section(1).unwrap(), content);
        assert_eq!(file.section(2).unwrap(), b"behind");
    }
}

#[test]
fn every_damaged_byte_is_found() {
    let storage = MemoryStorage::new();
    write(&storage, 7).unwrap();
    let name = snapshot_name(7);
    let good = storage.get(&name).unwrap();
    let header = SnapshotFile::open(&storage, 7, CLUSTER).unwrap().header().clone();
    read_back(&storage, &header).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x40;
        let damaged = MemoryStorage::new();
        damaged.put(&name, &bad);
        assert!(read_back(&damaged, &header).is_err(), "byte {at}");
        let file = SnapshotFile::open(&damaged, 7, CLUSTER);
        assert!(file.and_then(|file| file.verify()).is_err(), "byte {at}");
    }
    for length in [0, 1, 4095, 4096, 8192, good.len() - 1, good.len() + 1] {
        let mut bad = good.clone();
        bad.resize(length, 0);
        let damaged = MemoryStorage::new();
        damaged.put(&name, &bad);
        assert!(read_back(&damaged, &header).is_err(), "length {length}");
        assert!(SnapshotFile::open(&damaged, 7, CLUSTER).is_err(), "length {length}");
    }
    storage.rename(&name, &snapshot_name(8)).unwrap();
    let other = SnapshotFile::open(&storage, 8, CLUSTER).unwrap_err();
    assert_matches!(other, SnapshotError::OtherIndex { found: 7, .. });
    let foreign = SnapshotFile::open(&storage, 8, ClusterId([2; 16])).unwrap_err();
    assert_matches!(foreign, SnapshotError::OtherCluster { .. });
}

/// Each operation of the writing fails, is torn, flips a bit or is lost. Then power fails, and any part of the unsynced
/// data survives. A file with a snapshot's name must be complete, or its damage must be detected. An error must leave
/// no such file.
#[test]
fn partial_snapshot_never_verifies() {
    let counting = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0);
    write(&counting, 5).unwrap();
    let operations = counting.operation_count();
    assert!(operations > 8);
    let mut detected = 0;
    for operation in 1..=operations {
        for fault in FAULTS {
            let storage = FaultyStorage::new(MemoryStorage::new(), fault, operation);
            let result = write(&storage, 5);
            for keep in [false, true] {
                let disk = storage.inner().power_cut(|| keep);
                if result.is_ok() {
                    assert_eq!(list(&disk).unwrap(), [5], "{fault:?} {operation}");
                }
                for index in list(&disk).unwrap() {
                    let file = SnapshotFile::open(&disk, index, CLUSTER);
                    match file.and_then(|file| file.verify()) {
                        Ok(()) => assert_whole(&disk, index),
                        Err(_) => detected += 1,
                    }
                }
            }
            // What is left must not hinder the next snapshot.
            let again = storage.inner();
            write(again, 6).unwrap();
            assert_whole(again, 6);
        }
    }
    assert!(detected > 0, "no silent fault was detected");
}

const FAULTS: [Fault; 8] = [
    Fault::Fail,
    Fault::NoSpace,
    Fault::ShortWrite,
    Fault::PowerCut,
    Fault::Torn,
    Fault::Flip,
    Fault::Misdirect,
    Fault::Lost,
];

#[test]
fn locks_out_second_writer_and_removes_leftovers() {
    let storage = MemoryStorage::new();
    let first = SnapshotWriter::create(&storage, 1).unwrap();
    let second = SnapshotWriter::create(&storage, 2).unwrap_err();
    assert_matches!(second, StorageError::Locked { .. });
    drop(first);
    assert!(storage.list().unwrap().contains(&preparing_name(1)));
    assert_eq!(list(&storage).unwrap(), []);
    write(&storage, 2).unwrap();
    assert!(!storage.list().unwrap().contains(&preparing_name(1)));
    let file = storage.open(&snapshot_name(2), WriteMode::Buffered).unwrap();
    assert!(file.length().unwrap() > 0);
}

#[test]
fn reports_newer_format() {
    let mut header = SnapshotHeader {
        info: info(3),
        file_length: 4096 + 4096,
        sections: vec![SnapshotSection { tag: 1, offset: 4096, length: 1, checksum: Checksum::of(b"x") }],
    }
    .encode();
    header[8..10].copy_from_slice(&7u16.to_le_bytes());
    header_block::finish(header_without_checksum(&mut header));
    let error = SnapshotHeader::decode(&header).unwrap_err();
    assert_matches!(error, HeaderBlockError::OtherFormat { version: 7, .. });
}

fn header_without_checksum(header: &mut [u8; 4096]) -> &mut [u8; 4096] {
    header[112..128].fill(0);
    header
}
