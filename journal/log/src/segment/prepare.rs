//! Preallocates segments: writes zeros, syncs them, then renames the file.
//!
//! The journal's writer requests them through a [`SegmentSupply`]. The [`SegmentPreparer`] does one
//! bounded unit of work per step; its writes and syncs block, so a node runs it on a worker thread.
//! The caller pauses between steps ([`crate::pace`]), unless [`SegmentPreparer::is_urgent`].

use super::{SegmentHeader, preparing_name, segment_file_length, segment_name};
use crate::LogPosition;
use crate::meta::JournalMeta;
use crate::primitives::aligned::AlignedBuffer;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file};
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::Thread;

/// Zeros written in one duty cycle.
pub const PREPARE_CHUNK_LENGTH: u64 = 256 << 10;

/// The segments that the writer has requested and the preparer has created. Each count covers all
/// segments below that number.
#[derive(Debug, Default)]
pub struct SegmentSupply {
    wanted: AtomicU64,
    prepared: AtomicU64,
    /// The log position that the writer has reached.
    position: AtomicU64,
    /// Read only if a segment is missing, so no thread takes this lock while segments are available.
    failure: Mutex<Option<StorageError>>,
    /// The thread to wake when more segments are wanted.
    worker: OnceLock<Thread>,
}

impl SegmentSupply {
    /// Creates a supply in which all segments below `prepared` exist.
    pub fn new(prepared: u64) -> Arc<Self> {
        let supply = Self::default();
        supply.prepared.store(prepared, Ordering::Release);
        supply.wanted.store(prepared, Ordering::Release);
        Arc::new(supply)
    }

    /// Requests all segments below `number`.
    pub fn want(&self, number: u64) {
        if self.wanted.fetch_max(number, Ordering::AcqRel) < number {
            // Either the worker sees the new value before it parks for the first time, or this thread sees the worker.
            fence(Ordering::SeqCst);
            if let Some(worker) = self.worker.get() {
                worker.unpark();
            }
        }
    }

    /// Reports the writer's position. While the next segment is not needed soon, the preparer is
    /// throttled in favour of log writes.
    pub fn advance(&self, position: LogPosition) {
        self.position.store(position.0, Ordering::Release);
    }

    /// All segments below this number exist.
    pub fn prepared(&self) -> u64 {
        self.prepared.load(Ordering::Acquire)
    }

    /// The reason why no more segments are created, if there is one.
    pub fn failure(&self) -> Option<StorageError> {
        let failure = self.failure.lock();
        failure.unwrap_or_else(|e| e.into_inner()).clone()
    }

    fn set_failure(&self, failure: Option<StorageError>) {
        *self.failure.lock().unwrap_or_else(|e| e.into_inner()) = failure;
    }
}

#[derive(Debug)]
struct Preparing<F> {
    number: u64,
    file: F,
    /// Bytes zeroed so far, including the space of the header block.
    done: u64,
}

/// Creates the segments that a [`SegmentSupply`] requests.
#[derive(Debug)]
pub struct SegmentPreparer<S: Storage> {
    storage: S,
    meta: JournalMeta,
    supply: Arc<SegmentSupply>,
    zeros: AlignedBuffer,
    preparing: Option<Preparing<S::File>>,
    /// Whether the last step failed.
    has_failed: bool,
}

impl<S: Storage> SegmentPreparer<S> {
    /// Creates a preparer. No I/O happens before the first [`Self::do_work`].
    pub fn new(storage: S, meta: JournalMeta, supply: Arc<SegmentSupply>) -> Self {
        Self {
            storage,
            meta,
            supply,
            zeros: AlignedBuffer::new(PREPARE_CHUNK_LENGTH as usize),
            preparing: None,
            has_failed: false,
        }
    }

    /// Makes the current thread the one that is woken when more segments are wanted.
    pub fn wake_this_thread(&self) {
        // An earlier registration stays: a second worker would have nothing to do.
        let _ = self.supply.worker.set(std::thread::current());
        fence(Ordering::SeqCst);
    }

    /// Does one bounded unit of work. Returns 0 if no segment is requested. After a failure it does
    /// nothing until [`Self::try_again`]; the writer reports the failure if it needs the missing
    /// segment.
    pub fn do_work(&mut self) -> usize {
        let next = self.supply.prepared();
        let idle = next >= self.supply.wanted.load(Ordering::Acquire);
        if idle || self.has_failed {
            return 0;
        }
        if let Err(error) = self.advance(next) {
            self.preparing = None;
            self.has_failed = true;
            if is_full(&error) {
                // Frees the partial file's space for other writers.
                let _ = self.storage.delete(&preparing_name(next));
            }
            self.supply.set_failure(Some(error));
        }
        1
    }

    /// Allows a new attempt after a full disk, because there may be space again, and after the unfinished file was
    /// deleted. Any other failure is final. The failure stays set until a segment has been created.
    pub fn try_again(&mut self) {
        let may_pass = |error| matches!(error, StorageError::NoSpace { .. } | StorageError::NotFound { .. });
        self.has_failed = self.has_failed && !self.supply.failure().is_some_and(may_pass);
    }

    /// Whether the last attempt failed, so that nothing is done until [`Self::try_again`].
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether the writer may soon have to wait: it is past the middle of the segment before the one in preparation.
    pub fn is_urgent(&self) -> bool {
        let position = LogPosition(self.supply.position.load(Ordering::Acquire));
        let data_length = self.meta.segment_data_length;
        self.supply.prepared() <= position.plus(data_length / 2).segment(data_length)
    }

    fn advance(&mut self, number: u64) -> Result<(), StorageError> {
        let length = segment_file_length(self.meta.segment_data_length);
        match self.preparing.take() {
            None => self.preparing = Some(start(&self.storage, number, length)?),
            Some(mut preparing) if preparing.done < length => {
                let chunk = PREPARE_CHUNK_LENGTH.min(length - preparing.done);
                preparing.file.write_at(preparing.done, self.zeros.get(chunk as usize))?;
                preparing.done += chunk;
                self.preparing = Some(preparing);
            }
            Some(preparing) => {
                finish(&self.storage, &self.meta, preparing)?;
                self.supply.set_failure(None);
                self.supply.prepared.store(number + 1, Ordering::Release);
            }
        }
        Ok(())
    }
}

/// Creates segment `number` while the caller waits: when a journal is formatted, and in recovery.
pub fn prepare_now<S: Storage>(storage: &S, meta: &JournalMeta, number: u64) -> Result<(), StorageError> {
    let supply = SegmentSupply::new(number);
    supply.want(number + 1);
    supply.advance(LogPosition(number * meta.segment_data_length));
    let mut preparer = SegmentPreparer::new(storage.clone(), *meta, Arc::clone(&supply));
    while preparer.do_work() > 0 {}
    supply.failure().map_or(Ok(()), Err)
}

fn is_full(error: &StorageError) -> bool {
    matches!(error, StorageError::NoSpace { .. })
}

fn start<S: Storage>(storage: &S, number: u64, length: u64) -> Result<Preparing<S::File>, StorageError> {
    let name = preparing_name(number);
    remove_file(storage, &name)?;
    let file = storage.create(&name, WriteMode::Direct)?;
    // This gives contiguous space, and a full disk is noticed before the segment is needed.
    file.reserve(length)?;
    Ok(Preparing { number, file, done: 0 })
}

fn finish<S: Storage>(storage: &S, meta: &JournalMeta, preparing: Preparing<S::File>) -> Result<(), StorageError> {
    let number = preparing.number;
    // The data is synced first, so a segment with its final name is complete.
    preparing.file.sync()?;
    drop(preparing);
    let header = SegmentHeader::new(meta, number).encode();
    let file = storage.open(&preparing_name(number), WriteMode::Buffered)?;
    file.write_at(0, &header)?;
    file.sync()?;
    storage.rename(&preparing_name(number), &segment_name(number))?;
    storage.sync_directory()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{Fault, FaultyStorage, MemoryStorage};
    use std::assert_matches;

    #[test]
    fn renames_only_complete_segment() {
        let meta = JournalMeta::for_tests(4 * PREPARE_CHUNK_LENGTH);
        let storage = MemoryStorage::new();
        let supply = SegmentSupply::new(3);
        let mut preparer = SegmentPreparer::new(storage.clone(), meta, Arc::clone(&supply));
        assert_eq!(preparer.do_work(), 0, "nothing wanted");
        supply.want(5);
        supply.advance(LogPosition(5 * meta.segment_data_length));
        while supply.prepared() < 5 {
            let cut = storage.power_cut(|| false);
            for name in cut.list().unwrap() {
                assert_whole(&cut, &meta, &name);
            }
            assert_eq!(preparer.do_work(), 1);
        }
        assert_eq!(preparer.do_work(), 0);
        let after = storage.power_cut(|| false);
        assert_eq!(after.list().unwrap(), [segment_name(3), segment_name(4)]);
    }

    /// Regression: zeroing was paced by the log, so it happened only under load. At the highest
    /// rate the writer then waited for segments, especially if the worker had no core of its own.
    #[test]
    fn prepares_eagerly_and_becomes_urgent_halfway() {
        let length = 16 * PREPARE_CHUNK_LENGTH;
        let meta = JournalMeta::for_tests(length);
        let supply = SegmentSupply::new(1);
        let mut preparer = SegmentPreparer::new(MemoryStorage::new(), meta, Arc::clone(&supply));
        supply.want(2);
        while preparer.do_work() > 0 {}
        assert_eq!(supply.prepared(), 2, "without a byte of log");
        let urgent_at = |position| {
            supply.advance(LogPosition(position));
            preparer.is_urgent()
        };
        assert!(!urgent_at(0));
        assert!(!urgent_at(length - 1));
        assert!(!urgent_at(length));
        assert!(!urgent_at(length + length / 2 - 1));
        assert!(urgent_at(length + length / 2));
        assert!(urgent_at(2 * length), "needed at once");
    }

    /// Regression: a disk was full for a minute, while the log was two segments before the missing
    /// one. Space was freed long before the segment was needed, but preparation was never retried,
    /// and the venue stopped when it reached that segment.
    #[test]
    fn retries_after_full_disk() {
        let meta = JournalMeta::for_tests(2 * PREPARE_CHUNK_LENGTH);
        let storage = FaultyStorage::new(MemoryStorage::new(), Fault::NoSpace, 3);
        let supply = SegmentSupply::new(0);
        let mut preparer = SegmentPreparer::new(storage.clone(), meta, Arc::clone(&supply));
        supply.want(1);
        while preparer.do_work() > 0 {}
        assert_matches!(supply.failure(), Some(StorageError::NoSpace { .. }));
        assert_eq!(storage.inner().list().unwrap(), [""; 0], "the partial file is removed");
        assert_eq!(preparer.do_work(), 0, "no retry before try_again");
        preparer.try_again();
        assert!(supply.failure().is_some(), "not yet");
        while preparer.do_work() > 0 {}
        assert_eq!((supply.prepared(), supply.failure()), (1, None));
        // If the disk is broken, no further attempt is made.
        let storage = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 3);
        let mut preparer = SegmentPreparer::new(storage, meta, SegmentSupply::new(0));
        preparer.supply.want(1);
        while preparer.do_work() > 0 {}
        preparer.try_again();
        assert_eq!(preparer.do_work(), 0);
    }

    /// Regression: the worker polled for work 500 times a second, on the load generator's core.
    #[test]
    fn request_wakes_worker() {
        let meta = JournalMeta::for_tests(2 * PREPARE_CHUNK_LENGTH);
        let supply = SegmentSupply::new(1);
        let mut preparer = SegmentPreparer::new(MemoryStorage::new(), meta, Arc::clone(&supply));
        let (ready, parks) = std::sync::mpsc::channel();
        let worker = std::thread::spawn(move || {
            preparer.wake_this_thread();
            ready.send(()).unwrap();
            // This parks for ever unless the thread is woken.
            while preparer.do_work() == 0 {
                std::thread::park();
            }
        });
        parks.recv().unwrap();
        supply.want(1);
        supply.want(2);
        worker.join().unwrap();
    }

    fn assert_whole(storage: &MemoryStorage, meta: &JournalMeta, name: &str) {
        if let Some(number) = super::super::segment_number(name) {
            let bytes = storage.get(name).unwrap();
            assert_eq!(bytes.len() as u64, segment_file_length(meta.segment_data_length));
            assert_eq!(SegmentHeader::decode(&bytes), Ok(SegmentHeader::new(meta, number)));
            assert!(crate::primitives::bytes::all_zero(&bytes[4096..]));
        }
    }

    #[test]
    fn failures_leave_no_partial_segment() {
        let meta = JournalMeta::for_tests(2 * PREPARE_CHUNK_LENGTH);
        let count = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0);
        prepare_now(&count, &meta, 0).unwrap();
        assert!(count.operation_count() > 8);
        for operation in 1..=count.operation_count() {
            for fault in [Fault::Fail, Fault::NoSpace, Fault::ShortWrite, Fault::PowerCut] {
                let storage = FaultyStorage::new(MemoryStorage::new(), fault, operation);
                prepare_now(&storage, &meta, 0).unwrap_err();
                for name in storage.inner().list().unwrap() {
                    assert_whole(storage.inner(), &meta, &name);
                }
                // The next start creates it again.
                prepare_now(storage.inner(), &meta, 0).unwrap();
                assert_whole(storage.inner(), &meta, &segment_name(0));
            }
        }
    }
}
