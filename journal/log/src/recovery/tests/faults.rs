//! Injects a failed, torn, corrupted, lost or misdirected write at every storage operation of a fixed run.

use super::*;
use crate::storage::{Fault, FaultyStorage};
use crate::testing::Random;
use crate::writer::{JournalError, WriterOptions};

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

/// A run of some 30 batches with a crash at its end, sometimes with work left in the log buffer.
fn script(harness: &mut Harness<FaultyStorage>) -> Result<(), JournalError> {
    let mut random = Random(11);
    for _ in 0..30u64 {
        let records = vec![8 * (1 + random.below(60)) as usize; random.below(4) as usize];
        let durable = harness.buffer.durable_position();
        let committed = harness.appended.iter().filter(|(p, _)| p.end() <= durable).count();
        harness.append(COMMANDS, &records, committed as u64);
        // The writer delays a short write for some duty cycles.
        for _ in 0..random.below(9) {
            harness.writer.do_work()?;
            harness.preparer.do_work();
        }
    }
    Ok(())
}

/// Like [`script`] with fewer and longer batches, so that up to four writes are in flight and end in any order. All
/// batches fit into the log buffer.
fn deep_script(harness: &mut Harness<FaultyStorage>) -> Result<usize, JournalError> {
    let mut random = Random(3);
    let mut most = 0;
    for _ in 0..12u64 {
        let durable = harness.buffer.durable_position();
        let done = harness.appended.iter().filter(|(p, _)| p.end() <= durable);
        let committed = done.count() as u64;
        // This is long enough to be written while another write is in flight.
        let length = 8 * (8_400 + random.below(1_000)) as usize;
        harness.append(COMMANDS, &[length], committed);
        for _ in 0..random.below(2) {
            harness.writer.do_work()?;
            harness.preparer.do_work();
            most = most.max(harness.writer.in_flight_count());
        }
    }
    Ok(most)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Script {
    Small,
    Deep,
}

fn run(script_of: Script, fault: Fault, operation: u64) -> (Harness<FaultyStorage>, u64) {
    let (memory, data_length) = match script_of {
        Script::Small => (MemoryStorage::new(), DATA),
        Script::Deep => (MemoryStorage::new().deferring(7), 512 << 10),
    };
    let storage = FaultyStorage::new(memory, fault, operation);
    let mut harness = Harness::with_length(storage, AcknowledgementPolicy::Durable, data_length);
    let before = harness.storage.operation_count();
    // A run with an error ends here, as with a crash.
    match script_of {
        Script::Small => drop(script(&mut harness)),
        Script::Deep => {
            harness.writer = harness.writer.with_options(WriterOptions { depth: 4 });
            let most = deep_script(&mut harness);
            assert!(operation != 0 || most == Ok(4), "the depth is used: {most:?}");
        }
    }
    (harness, before)
}

fn crash(harness: &mut Harness<FaultyStorage>, storage: MemoryStorage) -> Crashed {
    let identity = *harness.buffer.identity();
    let crashed = Crashed {
        storage,
        meta: harness.meta,
        ring: harness.ring_file(),
        appended: std::mem::take(&mut harness.appended),
        boot_id: identity.boot_id,
    };
    // Start-up does this before the first batch.
    crashed.store_hard_state(&HardState {
        log_buffer_id: identity.log_buffer_id,
        boot_id: identity.boot_id,
        ..HardState::default()
    });
    crashed
}

#[test]
fn faults_never_lose_witnessed_batches() {
    let outcomes = fail_each_operation(Script::Small, 40);
    assert!(outcomes["kept"] > 100 && outcomes.contains_key("refused"));
}

#[test]
fn pipelined_faults_never_lose_witnessed_batches() {
    let outcomes = fail_each_operation(Script::Deep, 12);
    assert!(outcomes["kept"] > 60, "{outcomes:?}");
}

fn fail_each_operation(script_of: Script, operations_min: u64) -> std::collections::BTreeMap<&'static str, u64> {
    let (harness, before) = run(script_of, Fault::Fail, 0);
    let after = harness.storage.operation_count();
    assert!(after - before > operations_min, "{before} {after}");
    let mut outcomes = std::collections::BTreeMap::new();
    for operation in before + 1..=after {
        for (round, fault) in FAULTS.into_iter().enumerate() {
            let (mut harness, _) = run(script_of, fault, operation);
            let durable = harness.buffer.durable_position();
            let lies = matches!(fault, Fault::Flip | Fault::Misdirect | Fault::Lost);
            let acknowledged = harness.appended.iter().filter(|(p, _)| p.end() <= durable).count() as u64;
            // First only the process dies: the log buffer has everything.
            let disk = harness.storage.inner().copy();
            let crashed = crash(&mut harness, disk);
            let all = crashed.appended.len() as u64;
            let recovery = crashed.recover_and_apply(Some(&crashed.ring));
            assert_eq!(recovery.tail.index, all, "{fault:?} at {operation}");
            // Then the machine dies: only the disk is left.
            let mut random = Random(operation * 8 + round as u64);
            let disk = harness.storage.inner().power_cut(|| random.below(2) == 0);
            let crashed = Crashed { storage: disk, ..crashed };
            let outcome = match crashed.recover(None) {
                Ok(recovery) => {
                    crashed.recover_and_apply(None);
                    let kept = recovery.tail.index >= acknowledged;
                    assert!(kept || lies, "{fault:?} at {operation}: acknowledged batch lost");
                    if kept { "kept" } else { "lost by a lying disk, no witness" }
                }
                Err(RecoveryError::Damaged(_)) if lies => "refused",
                Err(error) => panic!("{fault:?} at {operation}: {error}"),
            };
            *outcomes.entry(outcome).or_insert(0u64) += 1;
        }
    }
    println!("{script_of:?}: {outcomes:?}");
    outcomes
}

/// Recovery is interrupted at every operation. The next one must have the same result as without the interruption.
#[test]
fn an_interrupted_recovery_is_repeated() {
    let prepare = || {
        let crashed = Crashed::new(12, 3, 6, false);
        // There is damage to repair, a header to rewrite and, without the ring, a torn tail to
        // truncate.
        crashed.damage(crashed.position(4).plus(40), |byte| !byte);
        crashed.damage_file(&segment_name(1), 70, |byte| !byte);
        crashed
    };
    for with_ring in [true, false] {
        let crashed = prepare();
        let ring = with_ring.then_some(&crashed.ring[..]);
        let image = ring.map(|file| LogBufferImage::of_file(file).unwrap());
        let options = crashed.options(ring);
        if !with_ring {
            crashed.zero_from(crashed.position(5));
        }
        let expected = recover(&crashed.storage, &crashed.meta, &options).unwrap();
        assert_eq!(expected.tail.index, if with_ring { 12 } else { 3 });
        let count = FaultyStorage::new(crashed.storage.copy(), Fault::Fail, 0);
        let work = |storage: &FaultyStorage| {
            let recovery = recover(storage, &crashed.meta, &options)?;
            recovery.apply(storage, &crashed.meta, image).map_err(RecoveryError::from)
        };
        work(&count).unwrap();
        for operation in 1..=count.operation_count() {
            for fault in [Fault::PowerCut, Fault::Torn, Fault::Fail, Fault::ShortWrite] {
                let storage = FaultyStorage::new(crashed.storage.copy(), fault, operation);
                // A failed read is repeated block by block, and succeeds then.
                assert!(work(&storage).is_err() || storage.hits()[0].what == "read", "{fault:?} at {operation}");
                let mut random = Random(operation);
                let disk = storage.inner().power_cut(|| random.below(2) == 0);
                let again = Crashed {
                    storage: disk,
                    meta: crashed.meta,
                    ring: crashed.ring.clone(),
                    appended: crashed.appended.clone(),
                    boot_id: crashed.boot_id,
                };
                let recovery = again.recover_and_apply(ring);
                assert_eq!(recovery.tail, expected.tail, "{fault:?} at {operation}");
            }
        }
    }
}

/// A full disk must not prevent recovery. The truncated bytes are then not saved.
#[test]
fn truncates_torn_tail_on_full_disk() {
    let crashed = Crashed::new(4, 0, 6, false);
    crashed.damage(crashed.position(4).plus(5), |byte| !byte);
    let recovery = crashed.recover(None).unwrap();
    let mut seen = 0;
    for operation in 1..20 {
        let storage = FaultyStorage::new(crashed.storage.copy(), Fault::NoSpace, operation);
        if let Ok(applied) = recovery.apply(&storage, &crashed.meta, None)
            && applied.cut_file.is_none()
        {
            seen += 1;
            let after = Crashed { storage: storage.inner().clone(), ..Crashed::new(4, 0, 6, false) };
            assert_eq!(after.recover_and_apply(None).tail.index, 3);
        }
    }
    assert!(seen >= 2, "creating and writing the copy");
}
