use super::*;
use crate::Published;
use crate::directory::AcknowledgementPolicy;
use crate::primitives::position::BATCH_LENGTH_MAX;
use crate::storage::{DirectStorage, MemoryStorage, StorageFile, WriteMode};
use crate::testing::{DATA_LENGTH, Harness, disk_directory};

fn journal(batches: u64) -> Harness<MemoryStorage> {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    for n in 0..batches {
        // Every third batch is empty, so its index increases but not the sequence.
        let records = if n % 3 == 0 { vec![] } else { vec![40; (n % 7) as usize + 1] };
        harness.append(1, &records, n);
        harness.drain().unwrap();
    }
    harness
}

fn reader(harness: &Harness<MemoryStorage>, options: ReadOptions) -> JournalReader<MemoryStorage> {
    JournalReader::new(harness.storage.clone(), &harness.meta, options)
}

#[test]
fn a_live_journal_is_followed() {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    let mut reader = reader(&harness, ReadOptions::ALL);
    assert!(reader.next_batch().unwrap().is_none());
    assert_eq!(reader.end_reason(), Some(EndReason::Zeros));
    for n in 1..=100u64 {
        harness.append(1, &[800], n - 1);
        harness.drain().unwrap();
        assert_eq!(reader.next_batch().unwrap().unwrap().header.index, n);
        assert!(reader.next_batch().unwrap().is_none());
    }
    assert_eq!(reader.tail(), harness.appender.tail());
    assert!(reader.tail().position.0 > 4 * DATA_LENGTH);
}

#[test]
fn a_live_journal_on_disk_is_followed_through_its_mapping() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let mut harness = Harness::new(storage.clone(), AcknowledgementPolicy::Durable);
    let mut reader = JournalReader::new(storage, &harness.meta, ReadOptions::ALL);
    for n in 1..=60u64 {
        assert!(reader.next_batch().unwrap().is_none());
        harness.append(1, &[800], n - 1);
        harness.drain().unwrap();
        assert_eq!(reader.next_batch().unwrap().unwrap().header.index, n);
    }
}

#[test]
fn follows_live_journal_with_direct_reads() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let data_length = BATCH_LENGTH_MAX;
    let policy = AcknowledgementPolicy::Durable;
    let mut harness = Harness::with_length(storage.clone(), policy, data_length);
    let mut reader = JournalReader::concurrent(storage, &harness.meta, ReadOptions::ALL);
    assert!(reader.next_batch().unwrap().is_none());
    assert_eq!(reader.end_reason(), Some(EndReason::Zeros));
    let longest = harness.appender.body_length_max() / 8000;
    let counts = [1, longest, 8, 9, longest / 2, longest / 3, 2];
    for n in 1..=40u64 {
        let count = counts[n as usize % counts.len()];
        harness.append(1, &vec![8000; count], n - 1);
        harness.drain().unwrap();
        if n % 5 != 0 {
            continue;
        }
        for index in n - 4..=n {
            let batch = reader.next_batch().unwrap().unwrap();
            assert_eq!(batch.header.index, index);
            assert_eq!(batch.body(), harness.appended[index as usize - 1].1);
        }
        assert!(reader.next_batch().unwrap().is_none());
    }
    assert_eq!(reader.tail(), harness.appender.tail());
    assert!(reader.tail().position.0 > 3 * data_length);
}

/// Regression: the snapshot worker mapped the segment that was being written. Every direct write
/// then had to invalidate its pages, and completed in a kernel worker on the matching thread's
/// core.
#[test]
fn concurrent_reader_does_not_map_open_segments() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let mut harness = Harness::new(storage.clone(), AcknowledgementPolicy::Durable);
    while harness.appender.tail().position.0 < 5 * DATA_LENGTH + BLOCK_LENGTH {
        harness.append(1, &[800], 0);
        harness.drain().unwrap();
    }
    let end = harness.appender.tail().position.segment(DATA_LENGTH);
    let mapped = |mut reader: JournalReader<DirectStorage>| {
        let mut seen = std::collections::BTreeSet::new();
        while reader.next_batch().unwrap().is_some() {
            let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
            let ours = |number: &u64| {
                let path = directory.path().join(segment_name(*number));
                maps.contains(path.to_str().unwrap())
            };
            seen.extend((0..=end).filter(ours));
        }
        assert_eq!(reader.tail(), harness.appender.tail());
        seen.into_iter().collect::<Vec<_>>()
    };
    let options = ReadOptions::ALL;
    let all: Vec<u64> = (0..=end).collect();
    let exclusive = JournalReader::new(storage.clone(), &harness.meta, options);
    assert_eq!(mapped(exclusive), all);
    let beside = JournalReader::concurrent(storage, &harness.meta, options);
    assert_eq!(mapped(beside), all[..end as usize]);
}

#[test]
fn rereads_partial_write() {
    let harness = journal(150);
    let name = segment_name(0);
    let whole = harness.storage.get(&name).unwrap();
    for cut in (64..=whole.len()).step_by(64) {
        let mut begun = vec![0; whole.len()];
        begun[..cut].copy_from_slice(&whole[..cut]);
        let storage = harness.storage.copy();
        let file = storage.open(&name, WriteMode::Buffered).unwrap();
        file.write_at(0, &begun).unwrap();
        // Without later segments, the reader cannot assume that the first one is full.
        for number in 1..=harness.appender.tail().position.segment(DATA_LENGTH) + 1 {
            let _ = storage.delete(&segment_name(number));
        }
        let mut reader = JournalReader::concurrent(storage, &harness.meta, ReadOptions::ALL);
        let mut count = 0;
        while reader.next_batch().unwrap().is_some() {
            count += 1;
        }
        file.write_at(0, &whole).unwrap();
        while let Some(batch) = reader.next_batch().unwrap() {
            count += 1;
            assert_eq!(batch.header.index, count);
        }
        let is_in_later_segment = |it: &&(Published, Vec<u8>)| it.0.position.0 >= DATA_LENGTH;
        let expected = harness.appended.iter().find(is_in_later_segment).unwrap().0.index - 1;
        assert_eq!(count, expected, "cut at {cut}");
    }
}

#[test]
fn seeking_finds_every_sequence_and_index() {
    let harness = journal(150);
    let mut sequence = 1;
    for (at, (published, body)) in harness.appended.iter().enumerate() {
        let mut found = reader(&harness, ReadOptions::ALL).seek_index(published.index).unwrap();
        let batch = found.next_batch().unwrap().unwrap();
        assert_eq!(batch.header.index, at as u64 + 1);
        for _ in 0..body.len() / 40 {
            let mut found = reader(&harness, ReadOptions::ALL).seek_sequence(sequence).unwrap();
            assert_eq!(found.next_batch().unwrap().unwrap().position, published.position);
            sequence += 1;
        }
    }
    let mut beyond = reader(&harness, ReadOptions::ALL).seek_sequence(sequence + 10).unwrap();
    assert!(beyond.next_batch().unwrap().is_none());
    assert!(harness.appender.tail().position.0 > 2 * DATA_LENGTH);
}

#[test]
fn reports_damage_before_known_end() {
    let harness = journal(50);
    let end = harness.appender.tail().position;
    let options = ReadOptions { until: Some(end), ..ReadOptions::ALL };
    let mut whole = reader(&harness, options);
    let mut count = 0;
    while whole.next_batch().unwrap().is_some() {
        count += 1;
    }
    assert_eq!(count, 50);
    let victim = harness.appended[19].0.position;
    let name = segment_name(victim.segment(DATA_LENGTH));
    let mut bytes = harness.storage.get(&name).unwrap();
    let offset = BLOCK_LENGTH + victim.offset_in_segment(DATA_LENGTH);
    bytes[offset as usize + 100] ^= 1;
    harness.storage.put(&name, &bytes);
    for options in [options, ReadOptions::ALL] {
        let mut damaged = reader(&harness, options);
        for _ in 0..19 {
            damaged.next_batch().unwrap().unwrap();
        }
        let sequence = damaged.tail().next_sequence;
        let reason = EndReason::Invalid(BatchError::HeaderChecksum);
        let segment = victim.segment(DATA_LENGTH);
        if options.until.is_some() {
            let error = ReadError::Damaged { segment, offset, sequence, reason };
            assert_eq!(damaged.next_batch().unwrap_err(), error);
        } else {
            assert!(damaged.next_batch().unwrap().is_none());
            assert_eq!(damaged.end_reason(), Some(reason));
        }
    }
}

#[test]
fn another_clusters_batches_do_not_follow() {
    let harness = journal(3);
    let meta = JournalMeta { cluster_id: crate::ClusterId([8; 16]), ..harness.meta };
    let mut reader = JournalReader::new(harness.storage.clone(), &meta, ReadOptions::ALL);
    assert!(reader.next_batch().unwrap().is_none());
    let found = crate::ClusterId([1; 16]);
    let reason = EndReason::DoesNotFollow(OrderError::Cluster { found });
    assert_eq!(reader.end_reason(), Some(reason));
}
