use super::*;
use crate::directory::{AcknowledgementPolicy, JournalMeta};
use crate::segment::segment_name;
use crate::storage::{Fault, FaultyStorage, MemoryStorage, Storage};
use crate::testing::{DATA_LENGTH, Harness};
use std::assert_matches;

const KEY: &[u8] = b"sixteen bytes or more";

fn key() -> SealKey {
    SealKey::new(KEY).unwrap()
}

/// A journal of several finished segments.
fn journal() -> Harness<MemoryStorage> {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    while harness.buffer.published_position().0 < 3 * DATA_LENGTH + 100 {
        harness.append(1, &[2000], 0);
        harness.drain().unwrap();
    }
    harness
}

fn seal_all<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    committed: u64,
    key: Option<SealKey>,
) -> Result<Sealer<S>, SealError> {
    let mut sealer = Sealer::new(storage, meta, key);
    while sealer.do_work(crate::LogPosition(committed))? > 0 {}
    Ok(sealer)
}

fn faults(storage: &MemoryStorage, meta: &JournalMeta, key: Option<&SealKey>) -> Vec<SealFault> {
    let report = verify_seals(storage, meta, SealKind::Segment, key, None).unwrap();
    report.findings.into_iter().map(|found| found.fault).collect()
}

#[test]
fn finished_segments_are_sealed_once_and_verify() {
    let harness = journal();
    let storage = &harness.storage;
    let meta = &harness.meta;
    let sealer = seal_all(storage, meta, 2 * DATA_LENGTH - 1, Some(key())).unwrap();
    assert_eq!(sealer.sealed_segments(), 1, "only finished segments");
    drop(sealer);
    let sealer = seal_all(storage, meta, 3 * DATA_LENGTH + 100, Some(key())).unwrap();
    assert_eq!(sealer.sealed_segments(), 3);
    let report = verify_seals(storage, meta, SealKind::Segment, Some(&key()), None).unwrap();
    assert!(report.is_sound(), "{report:?}");
    assert_eq!((report.seal_count, report.content_count), (3, 3));
    let exported = report.last.unwrap().to_string();
    let (kind, ordinal, number, chain, _) = Seal::parse_line(&exported).unwrap();
    assert_eq!((kind, ordinal, number), (SealKind::Segment, 2, 2));
    let anchored = |anchor| {
        let report = verify_seals(storage, meta, SealKind::Segment, None, Some(anchor));
        report.unwrap().is_sound()
    };
    assert!(anchored((ordinal, chain)));
    assert!(!anchored((ordinal, [1; 32])));
    assert!(!anchored((3, chain)), "a truncated chain");
}

/// A forger may correct every checksum and even calculate the chain again, but the key reveals it.
#[test]
fn alteration_is_found_and_recomputing_the_chain_does_not_hide_it() {
    let harness = journal();
    let storage = &harness.storage;
    let meta = &harness.meta;
    seal_all(storage, meta, 3 * DATA_LENGTH, Some(key())).unwrap();
    let mut altered = storage.get(&segment_name(1)).unwrap();
    altered[5000] ^= 1;
    storage.put(&segment_name(1), &altered);
    assert_eq!(faults(storage, meta, Some(&key())), [SealFault::Altered]);
    storage.delete(SealKind::Segment.file_name()).unwrap();
    let other = SealKey::new(b"the forger's own key").unwrap();
    seal_all(storage, meta, 3 * DATA_LENGTH, Some(other)).unwrap();
    let found = faults(storage, meta, Some(&key()));
    assert_matches!(found[..], [SealFault::OtherKey { .. }, ..], "{found:?}");
    storage.delete(SealKind::Segment.file_name()).unwrap();
    seal_all(storage, meta, 3 * DATA_LENGTH, None).unwrap();
    assert_eq!(faults(storage, meta, Some(&key())), vec![SealFault::NotKeyed; 3]);
    assert_eq!(faults(storage, meta, None), []);
}

#[test]
fn detects_removal_and_reordering() {
    let harness = journal();
    let storage = &harness.storage;
    let meta = &harness.meta;
    seal_all(storage, meta, 3 * DATA_LENGTH, Some(key())).unwrap();
    let name = SealKind::Segment.file_name();
    let good = storage.get(name).unwrap();
    storage.delete(&segment_name(0)).unwrap();
    assert_eq!(faults(storage, meta, Some(&key())), [SealFault::Absent]);
    // The middle entry is removed, and the next one gets its number and a new CRC.
    let mut last = read_seals(storage, SealKind::Segment).unwrap()[2];
    last.ordinal = 1;
    let mut forged = good[..SEAL_LENGTH].to_vec();
    forged.extend(last.encode());
    storage.put(name, &forged);
    let found = faults(storage, meta, Some(&key()));
    for wanted in [SealFault::Entry, SealFault::Chain, SealFault::Gap { before: 0 }] {
        assert!(found.contains(&wanted), "{wanted:?} in {found:?}");
    }
}

#[test]
fn every_damaged_byte_of_the_chain_is_found() {
    let harness = journal();
    let storage = &harness.storage;
    let meta = &harness.meta;
    seal_all(storage, meta, 2 * DATA_LENGTH, Some(key())).unwrap();
    let name = SealKind::Segment.file_name();
    let good = storage.get(name).unwrap();
    assert_eq!(good.len(), 2 * SEAL_LENGTH);
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        storage.put(name, &bad);
        let result = read_seals(storage, SealKind::Segment);
        if at < SEAL_LENGTH {
            let error = SealError::Damaged { file: name, ordinal: 0 };
            assert_eq!(result, Err(error), "byte {at}");
        } else {
            assert_eq!(result.unwrap().len(), 1, "byte {at}: treated as torn");
        }
    }
    storage.put(name, &good);
    assert_eq!(faults(storage, meta, Some(&key())), []);
}

/// A fault occurs at any operation. The result must be an error, or a chain that continues where it was, but never a
/// wrong seal that verifies.
#[test]
fn faults_while_sealing_leave_a_chain_that_can_be_continued() {
    let harness = journal();
    let meta = &harness.meta;
    let all = [Fault::Fail, Fault::PowerCut, Fault::Torn, Fault::ShortWrite, Fault::Lost];
    let counting = FaultyStorage::new(harness.storage.copy(), Fault::Fail, 0);
    seal_all(&counting, meta, 3 * DATA_LENGTH, Some(key())).unwrap();
    let mut errors = 0;
    for operation in 1..=counting.operation_count() {
        for fault in all {
            let storage = FaultyStorage::new(harness.storage.copy(), fault, operation);
            let result = seal_all(&storage, meta, 3 * DATA_LENGTH, Some(key()));
            errors += u32::from(result.is_err());
            let disk = storage.inner().power_cut(|| true);
            if seal_all(&disk, meta, 3 * DATA_LENGTH, Some(key())).is_ok() {
                assert_eq!(faults(&disk, meta, Some(&key())), [], "{fault:?} {operation}");
            }
        }
    }
    assert!(errors > 20);
}

/// Regression: a damaged chain stopped the node, and a deleted or truncated one was calculated again without a word.
#[test]
fn lost_seals_are_calculated_again_and_stay_evident() {
    type Damage = fn(&MemoryStorage, &str, Vec<u8>);
    let flip = |mut bytes: Vec<u8>, entry: usize| {
        bytes[entry * SEAL_LENGTH + 64] ^= 1;
        bytes
    };
    let shortened: [Damage; 3] = [
        |storage, file, _| storage.delete(file).unwrap(),
        |storage, file, _| storage.put(file, &[]),
        |storage, file, good| storage.put(file, &good[..SEAL_LENGTH]),
    ];
    let kind = SealKind::Segment;
    let committed = 3 * DATA_LENGTH + 100;
    for case in 0..7 {
        let harness = journal();
        let storage = &harness.storage;
        let meta = &harness.meta;
        let file = kind.file_name();
        let mut sealer = seal_all(storage, meta, committed, Some(key())).unwrap();
        assert_eq!((sealer.take_losses(), find_losses(storage, meta, kind).unwrap()), (vec![], vec![]));
        let good = storage.get(file).unwrap();
        match shortened.get(case) {
            Some(shorten) => shorten(storage, file, good.clone()),
            None if case < 6 => storage.put(file, &flip(good.clone(), case - 3)),
            // Release 0.2.0 kept no copy of the newest seal.
            None => ["segments.seals.last", file].iter().for_each(|name| storage.delete(name).unwrap()),
        }
        let damaged = storage.get(file).unwrap_or_default();
        let found = find_losses(storage, meta, kind).unwrap();
        assert_eq!(found.len(), 1, "case {case}");
        // A running sealer notices only a shorter file.
        if (3..6).contains(&case) {
            sealer = Sealer::new(storage, meta, Some(key()));
        }
        while sealer.do_work(crate::LogPosition(committed)).unwrap() > 0 {}
        assert!(storage.get(file).unwrap() == good, "case {case}");
        let evidence = find_losses(storage, meta, kind).unwrap();
        let [SealError::Resealed { kept }] = &evidence[..] else {
            panic!("case {case}: {evidence:?}");
        };
        assert_eq!(storage.get(kept), Some(damaged));
        assert_eq!(sealer.take_losses(), [found, evidence].concat());
    }
}

#[test]
fn a_chain_begins_anew_if_the_segments_of_its_lost_seals_are_gone() {
    let harness = journal();
    let storage = &harness.storage;
    let meta = &harness.meta;
    let file = SealKind::Segment.file_name();
    seal_all(storage, meta, 3 * DATA_LENGTH, None).unwrap();
    storage.put(file, &storage.get(file).unwrap()[..SEAL_LENGTH]);
    (0..2).for_each(|number| storage.delete(&segment_name(number)).unwrap());
    assert_eq!(seal_all(storage, meta, 3 * DATA_LENGTH, None).unwrap().sealed_segments(), 3);
    assert_eq!(faults(storage, meta, None), []);
}
