use super::*;
use crate::testing::disk_directory;
use crate::{LogPosition, LogTail};
use std::assert_matches;

/// Checks what every kind of storage must do.
fn check_directory<S: Storage>(storage: &S) {
    let file = storage.create("a", WriteMode::Buffered).unwrap();
    assert_matches!(storage.create("a", WriteMode::Buffered), Err(StorageError::Exists { .. }));
    assert_matches!(storage.open("b", WriteMode::Buffered), Err(StorageError::NotFound { .. }));
    assert_matches!(storage.map("b"), Err(StorageError::NotFound { .. }));
    file.write_at(3, b"xyz").unwrap();
    file.sync().unwrap();
    assert_eq!(file.length().unwrap(), 6);
    let mut target = [9; 10];
    assert_eq!(file.read_at(2, &mut target).unwrap(), 4);
    assert_eq!(&target[..4], b"\0xyz");
    file.set_length(5).unwrap();
    storage.rename("a", "c").unwrap();
    storage.sync_directory().unwrap();
    assert_eq!(&storage.map("c").unwrap()[..], b"\0\0\0xy");
    assert_eq!(storage.list().unwrap(), ["c"]);
    storage.delete("c").unwrap();
    let lock = storage.lock("lock").unwrap();
    assert_matches!(storage.lock("lock"), Err(StorageError::Locked { .. }));
    drop(lock);
    drop(storage.lock("lock").unwrap());
}

/// Checks what every kind of storage must do with directories in directories.
fn check_directories<S: Storage>(storage: &S) {
    assert_matches!(storage.open_directory("days"), Err(StorageError::NotFound { .. }));
    let days = storage.create_directory("days").unwrap();
    assert!(days.describe().ends_with("/days"), "{}", days.describe());
    let first = days.create_directory("1").unwrap();
    let file = first.create("a", WriteMode::Buffered).unwrap();
    file.write_at(0, b"first").unwrap();
    // A second creation returns the same directory.
    let again = storage.create_directory("days").unwrap();
    let again = again.create_directory("1").unwrap();
    assert_eq!(&again.map("a").unwrap()[..], b"first");
    assert_eq!(again.stat("a").unwrap().length, 5);
    assert!(again.stat("b").is_err());
    days.create_directory("2").unwrap();
    assert_eq!(days.list().unwrap(), ["1", "2"]);
    assert!(storage.list().unwrap().contains(&"days".to_owned()));
    days.remove_directory("1").unwrap();
    assert_eq!(days.list().unwrap(), ["2"]);
    assert_matches!(days.remove_directory("1"), Err(StorageError::NotFound { .. }));
    let space = days.space().unwrap();
    assert!(space.free <= space.size && space.size > 0, "{space:?}");
}

fn log_buffer(directory: &tempfile::TempDir) -> Arc<LogBuffer> {
    let options = crate::testing::log_buffer_options(directory, 1 << 20);
    LogBuffer::create(&options, &LogTail::EMPTY, &[]).unwrap()
}

/// Writes bytes of a log buffer to a file through the storage's lane.
fn check_lane<S: Storage>(storage: &S, mode: WriteMode) -> &'static str {
    let directory = tempfile::tempdir().unwrap();
    let buffer = log_buffer(&directory);
    let mut appender = buffer.appender(crate::TimelineId::ZERO).unwrap();
    appender.begin(10_000).unwrap();
    for n in 0..1250u64 {
        appender.push(&n.to_le_bytes()).unwrap();
    }
    let mut lane = storage.lane(Arc::clone(&buffer)).unwrap();
    let file = storage.create("data", WriteMode::Buffered).unwrap();
    file.reserve(16 << 10).unwrap();
    file.sync().unwrap();
    drop(file);
    let file = storage.open("data", mode).unwrap();
    let bytes = LogBytes::new(&buffer, LogPosition(0), 12 << 10);
    lane.submit_write(&file, 4096, bytes, 7).unwrap();
    let wait = |lane: &mut S::Lane| {
        loop {
            if let Some(completion) = lane.poll().unwrap() {
                return completion;
            }
            std::thread::yield_now();
        }
    };
    assert_eq!(wait(&mut lane), Completion { token: 7, result: Ok(()) });
    lane.submit_sync(&file, 8).unwrap();
    assert_eq!(wait(&mut lane), Completion { token: 8, result: Ok(()) });
    assert_eq!(lane.poll().unwrap(), None);
    let data = storage.map("data").unwrap();
    let body: Vec<u8> = (0..1250u64).flat_map(u64::to_le_bytes).collect();
    assert_eq!(&data[4096 + 192..][..body.len()], body);
    assert_eq!(data.len(), 16 << 10);
    lane.driver()
}

#[test]
fn memory_and_direct_directories_behave_alike() {
    let directory = tempfile::tempdir().unwrap();
    let direct = DirectStorage::create(&directory.path().join("new/directory")).unwrap();
    check_directory(&direct);
    check_directories(&direct);
    for memory in [MemoryStorage::new(), MemoryStorage::new().deferring(3)] {
        check_directory(&memory);
        check_directories(&memory);
        let faulty = FaultyStorage::new(memory.create_directory("faulty").unwrap(), Fault::Fail, 0);
        check_directory(&faulty);
        check_directories(&faulty);
    }
    assert!(DirectStorage::open(&directory.path().join("none")).is_err());
}

#[test]
fn every_lane_and_mode_writes_the_same_bytes() {
    for mode in [WriteMode::Buffered, WriteMode::Direct, WriteMode::DirectSync] {
        assert_eq!(check_lane(&MemoryStorage::new(), mode), "memory");
        let directory = disk_directory();
        let driver = check_lane(&DirectStorage::open(directory.path()).unwrap(), mode);
        println!("{mode:?}: {driver}");
    }
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn direct_writes_work_on_tmpfs() {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    check_lane(&DirectStorage::open(directory.path()).unwrap(), WriteMode::DirectSync);
}

#[test]
fn the_blocking_lane_writes_ring_memory_without_a_copy_too() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let buffer = log_buffer(&directory);
    let mut appender = buffer.appender(crate::TimelineId::ZERO).unwrap();
    appender.begin(8).unwrap();
    appender.push(&[5; 8]).unwrap();
    let file = storage.create("data", WriteMode::DirectSync).unwrap();
    let mut lane = BlockingLane::new("pwrite");
    lane.submit_write(&file, 0, LogBytes::new(&buffer, LogPosition(0), 4096), 1).unwrap();
    assert_eq!(lane.poll().unwrap(), Some(Completion { token: 1, result: Ok(()) }));
    assert_eq!(storage.map("data").unwrap()[192..200], [5; 8]);
}

#[test]
#[ignore = "depends on the host: /sys"]
fn reports_read_only_directory() {
    // Not even root can create files in this directory.
    let Ok(storage) = DirectStorage::open(std::path::Path::new("/sys/kernel")) else {
        println!("SKIP: no /sys");
        return;
    };
    let refused = storage.create("journal.meta", WriteMode::Buffered).unwrap_err();
    assert_matches!(refused, StorageError::ReadOnly { operation: "create", .. }, "{refused}");
    assert_matches!(storage.lock("journal.lock"), Err(StorageError::ReadOnly { .. }));
}

#[test]
fn an_abandoned_write_is_waited_for() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let buffer = log_buffer(&directory);
    let mut lane = storage.lane(Arc::clone(&buffer)).unwrap();
    let file = storage.create("data", WriteMode::DirectSync).unwrap();
    lane.submit_write(&file, 0, LogBytes::new(&buffer, LogPosition(0), 1 << 20), 1).unwrap();
    drop((lane, file));
    storage.wait_for_writes("data").unwrap();
    assert_eq!(storage.map("data").unwrap().len(), 1 << 20);
}

/// Regression: a parked thread noticed the end of a write only at its next timeout.
#[test]
fn a_completed_write_signals_the_eventfd() {
    use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
    use std::os::fd::AsFd;
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let buffer = log_buffer(&directory);
    let mut lane = storage.lane(Arc::clone(&buffer)).unwrap();
    let file = storage.create("data", WriteMode::DirectSync).unwrap();
    let event = eventfd(0, EventfdFlags::NONBLOCK).unwrap();
    let never = Timespec::try_from(std::time::Duration::from_secs(120)).unwrap();
    for token in 0..20 {
        let bytes = LogBytes::new(&buffer, LogPosition(0), 4096);
        lane.submit_write(&file, 0, bytes, token).unwrap();
        loop {
            let _ = rustix::io::read(&event, &mut [0; 8]);
            if lane.poll().unwrap().is_some() {
                break;
            }
            if lane.prepare_wait(event.as_fd()) {
                let ready = poll(&mut [PollFd::new(&event, PollFlags::IN)], Some(&never));
                assert_ne!(ready, Ok(0), "the wait was left to its timeout");
            }
        }
    }
}

#[test]
fn a_file_open_for_direct_writes_is_locked() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    drop(storage.create("data", WriteMode::Buffered).unwrap());
    let file = storage.open("data", WriteMode::Direct).unwrap();
    let second = storage.open("data", WriteMode::Direct);
    assert_matches!(second, Err(StorageError::Locked { .. }));
    drop(file);
    storage.wait_for_writes("data").unwrap();
    storage.open("data", WriteMode::Direct).unwrap();
}

#[test]
fn power_cut_keeps_synced_sectors() {
    let storage = MemoryStorage::new();
    let file = storage.create("kept", WriteMode::Buffered).unwrap();
    file.write_at(0, &[1; 2048]).unwrap();
    file.sync().unwrap();
    storage.sync_directory().unwrap();
    file.write_at(512, &[2; 1024]).unwrap();
    let none = storage.power_cut(|| false);
    assert_eq!(none.get("kept").unwrap(), [1; 2048]);
    let mut toggle = false;
    let half = storage.power_cut(|| {
        toggle = !toggle;
        toggle
    });
    assert_eq!(half.get("kept").unwrap()[512..1024], [2; 512]);
    assert_eq!(half.get("kept").unwrap()[1024..1536], [1; 512]);
    let synced = &storage.synced_files()["kept"];
    assert!(synced.is_in(&half.get("kept").unwrap()));
    let mut lost = half.get("kept").unwrap();
    lost[2047] = 0;
    assert!(!synced.is_in(&lost) && !synced.is_in(&lost[..1024]));
}

/// After a power cut, the length may be the old or the new one.
#[test]
fn a_power_cut_keeps_the_old_length_or_the_new_one() {
    let after = |length: usize, keep: bool| {
        let storage = MemoryStorage::new();
        storage.put("a", &[1; 1000]);
        let file = storage.open("a", WriteMode::Buffered).unwrap();
        file.set_length(length as u64).unwrap();
        storage.power_cut(|| keep).get("a").unwrap()
    };
    assert_eq!(after(100, true), [1; 100]);
    assert_eq!(after(100, false), [1; 1000]);
    assert_eq!(after(3000, false), [1; 1000]);
    assert_eq!(after(3000, true)[..1001], [&[1; 1000][..], &[0]].concat());
    assert_eq!(after(3000, true).len(), 3000);
}

/// Each unsynced name may be lost by itself. A renamed file has one of its two names.
#[test]
fn a_power_cut_keeps_any_of_the_names_that_were_not_synced() {
    let storage = MemoryStorage::new();
    storage.put("old", b"old");
    storage.put("gone", b"gone");
    let directory = storage.create_directory("directory").unwrap();
    directory.create("inner", WriteMode::Buffered).unwrap();
    storage.create("new", WriteMode::Buffered).unwrap();
    storage.rename("new", "newer").unwrap();
    storage.rename("old", "renamed").unwrap();
    storage.delete("gone").unwrap();
    let names = |decisions: [bool; 5]| {
        let mut decisions = decisions.into_iter();
        let after = storage.power_cut(|| decisions.next().unwrap());
        let inner = after.open_directory("directory").unwrap().list().unwrap();
        (after.list().unwrap().join(" "), inner.len())
    };
    let of = |names: &str, inner| (names.to_owned(), inner);
    assert_eq!(names([false; 5]), of("directory gone old", 0));
    assert_eq!(names([true; 5]), of("directory newer renamed", 1));
    let without_creation = names([false, true, true, false, false]);
    assert_eq!(without_creation, of("directory gone renamed", 0));
    let without_rename = names([true, false, false, true, true]);
    assert_eq!(without_rename, of("directory new old", 1));
    storage.sync_directory().unwrap();
    directory.sync_directory().unwrap();
    let after = storage.power_cut(|| false);
    assert_eq!(after.list().unwrap(), ["directory", "newer", "renamed"]);
}

#[test]
fn memory_disk_tracks_free_space() {
    let storage = MemoryStorage::new();
    storage.set_size(10_000);
    let file = storage.create("a", WriteMode::Buffered).unwrap();
    file.write_at(0, &[1; 6_000]).unwrap();
    let directory = storage.create_directory("directory").unwrap();
    let second = directory.create("b", WriteMode::Buffered).unwrap();
    let full = second.write_at(0, &[1; 6_000]).unwrap_err();
    assert_matches!(full, StorageError::NoSpace { .. }, "{full}");
    assert_eq!(second.length().unwrap(), 0);
    assert!(second.reserve(6_000).is_err());
    assert_eq!(directory.space().unwrap().free, 4_000);
    storage.delete("a").unwrap();
    second.write_at(0, &[1; 6_000]).unwrap();
    storage.remove_directory("directory").unwrap();
    drop((file, second));
    assert_eq!(storage.space().unwrap().free, 10_000);
}

#[test]
fn faults_hit_the_operation_they_are_planned_for() {
    let script = |storage: &FaultyStorage| {
        let file = storage.create("f", WriteMode::Buffered)?;
        file.write_at(0, &[7; 16384])?;
        file.sync()
    };
    let run = |fault, operation| {
        let storage = FaultyStorage::new(MemoryStorage::new(), fault, operation);
        let result = script(&storage);
        (result, storage.inner().get("f").unwrap_or_default(), storage)
    };
    assert_eq!(run(Fault::Fail, 0).2.operation_count(), 3);
    assert_matches!(run(Fault::Fail, 1).0, Err(StorageError::Io { operation: "create", .. }));
    assert_matches!(run(Fault::NoSpace, 2).0, Err(StorageError::NoSpace { .. }));
    let (short, bytes, _) = run(Fault::ShortWrite, 2);
    assert_matches!(short, Err(StorageError::ShortWrite { written: 8192, expected: 16384, .. }));
    assert_eq!(bytes, [7; 8192]);
    let (torn, bytes, storage) = run(Fault::Torn, 2);
    assert!(torn.is_err() && bytes[..512] == [0; 512] && bytes[512..1024] == [7; 512]);
    assert!(storage.list().is_err(), "dead from then on");
    let (flipped, bytes, _) = run(Fault::Flip, 2);
    assert!(flipped.is_ok() && bytes.iter().filter(|byte| **byte != 7).count() == 1);
    let (misdirected, bytes, _) = run(Fault::Misdirect, 2);
    assert!(misdirected.is_ok() && bytes[..4096] == [0; 4096] && bytes.len() == 20480);
    assert_matches!(run(Fault::Lost, 2), (Ok(()), bytes, _) if bytes.is_empty());
    assert!(run(Fault::Lost, 3).0.is_err(), "a failed sync is reported");
}

/// A run can be reproduced from its seed, and so can a subset of its faults. This allows a failing
/// run to be shrunk.
#[test]
fn seeded_faults_are_reproducible() {
    let run = |plan: FaultPlan| {
        let storage = FaultyStorage::with_plan(MemoryStorage::new(), plan);
        let days = storage.create_directory("days");
        for number in 0..300 {
            for directory in [Ok(storage.clone()), days.clone()].into_iter().flatten() {
                if let Ok(file) = directory.create(&format!("f{number}"), WriteMode::Buffered) {
                    let _ = file.write_at(0, &[7; 8192]).and_then(|()| file.sync());
                }
            }
        }
        storage
    };
    let chance = |fault, per_million, path: &str| FaultChance { fault, per_million, path: path.to_owned() };
    let plan = |seed| FaultPlan {
        seed,
        chances: vec![
            chance(Fault::Fail, 20_000, ""),
            chance(Fault::Flip, 100_000, "days/"),
            chance(Fault::Stall(5), 30_000, ""),
        ],
        ..FaultPlan::default()
    };
    let hits = run(plan(1)).hits();
    assert_eq!(hits, run(plan(1)).hits());
    assert_ne!(hits, run(plan(2)).hits());
    let of = |fault| hits.iter().filter(move |hit| hit.fault == fault);
    assert!(of(Fault::Fail).count() > 10 && of(Fault::Stall(5)).count() > 10);
    assert!(of(Fault::Flip).count() > 10);
    let is_possible = |hit: &FaultHit| hit.what == "write" && hit.path.starts_with("days/");
    assert!(of(Fault::Flip).all(is_possible));
    // A failure changes which operations follow, so only the first faults are certainly the same.
    let first = hits.iter().position(|hit| hit.fault == Fault::Fail);
    let first = &hits[..=first.unwrap()];
    assert_eq!(run(FaultPlan::exactly(first)).hits(), first);
}

#[test]
fn plan_continues_across_power_cuts() {
    let at = [(5, Fault::PowerCut), (9, Fault::PowerCut)].into();
    let plan = FaultPlan { at, seed: 3, ..FaultPlan::default() };
    let mut storage = FaultyStorage::with_plan(MemoryStorage::new(), plan);
    let script = |storage: &FaultyStorage, name: &str| {
        let file = storage.create(name, WriteMode::Buffered)?;
        file.write_at(0, name.as_bytes())?;
        file.sync()?;
        storage.sync_directory()
    };
    script(&storage, "a").unwrap();
    for name in ["b", "c"] {
        script(&storage, name).unwrap_err();
        assert!(storage.list().is_err(), "there is no power");
        storage = storage.after_power_cut();
        assert_eq!(storage.inner().get("a").unwrap(), b"a");
    }
    script(&storage, "d").unwrap();
    let cuts: Vec<_> = storage.hits().iter().map(|hit| hit.operation).collect();
    assert_eq!(cuts, [5, 9]);
}

/// A write that a lane waits for is not complete: it is not reported, and a power cut may lose it.
#[test]
fn stalled_and_hung_writes_complete_late() {
    let directory = tempfile::tempdir().unwrap();
    let buffer = log_buffer(&directory);
    let mut appender = buffer.appender(crate::TimelineId::ZERO).unwrap();
    appender.begin(8).unwrap();
    appender.push(&[5; 8]).unwrap();
    for (fault, deferred) in
        [Fault::Stall(100), Fault::Hang].into_iter().flat_map(|fault| [(fault, false), (fault, true)])
    {
        let memory = if deferred { MemoryStorage::new().deferring(4) } else { MemoryStorage::new() };
        memory.put("data", &[0; 4096]);
        // Opening the file is the first operation.
        let storage = FaultyStorage::new(memory, fault, 2);
        let file = storage.open("data", WriteMode::DirectSync).unwrap();
        let mut lane = storage.lane(Arc::clone(&buffer)).unwrap();
        let bytes = LogBytes::new(&buffer, LogPosition(0), 4096);
        lane.submit_write(&file, 0, bytes, 1).unwrap();
        let mut poll = || (0..200).find_map(|_| lane.poll().unwrap());
        assert_eq!(poll(), None);
        let is_safe = || storage.inner().power_cut(|| false).get("data").unwrap()[192..200] == [5; 8];
        assert!(!is_safe(), "{fault:?}");
        storage.inner().set_now_ns(99);
        assert_eq!(poll(), None);
        storage.inner().set_now_ns(100);
        if fault == Fault::Hang {
            assert_eq!(poll(), None);
            storage.end_faults();
        }
        let result = Ok(());
        assert_eq!(poll(), Some(Completion { token: 1, result }));
        assert!(is_safe(), "{fault:?}");
        assert_eq!(storage.busy_until_ns(), 0, "no caller was blocked");
    }
    let storage = FaultyStorage::new(MemoryStorage::new(), Fault::Stall(100), 1);
    storage.create("a", WriteMode::Buffered).unwrap();
    assert_eq!(storage.busy_until_ns(), 100);
}

/// Regression: a journal that was reopened right after closing was still locked by its own process.
/// Another thread had forked in between, and the child shares all descriptors until it calls
/// `exec`.
#[test]
fn drop_unlocks_despite_shared_descriptor() {
    let directory = disk_directory();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let lock = storage.lock("lock").unwrap();
    let _copy = lock.file.try_clone().unwrap();
    drop(lock);
    storage.lock("lock").unwrap();
}
