//! Verifies segment checksums in parallel, ahead of the sequential walk.
//!
//! The result is only a hint. The walk verifies every unlisted batch itself, so damage is always
//! classified there, in log order.

use super::journal_dir::OpenedJournal;
use lockstep_journal::archive::LayeredStorage;
use lockstep_journal::segment::map_segment;
use lockstep_journal::{BATCH_ALIGNMENT, BLOCK_LENGTH, BatchView, LogPosition};
use std::collections::HashMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::JoinHandle;

const THREADS_MAX: usize = 16;
/// Maximum number of finished lists per thread that the walk has not consumed. Bounds memory use.
const WAITING_MAX: usize = 4;

/// Ascending offsets of the batches with valid checksums in a segment's data, in units of
/// `BATCH_ALIGNMENT`.
pub type VerifiedOffsets = Vec<u32>;

#[derive(Default)]
struct State {
    /// Indices of the next segment to verify, and of the one that the walk needs.
    next: usize,
    walked: usize,
    lists: HashMap<u64, VerifiedOffsets>,
    running: usize,
    stop: bool,
}

struct Shared {
    storage: LayeredStorage,
    data_length: u64,
    segments: Vec<u64>,
    threads: usize,
    state: Mutex<State>,
    changed: Condvar,
}

pub struct ReadAhead {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl ReadAhead {
    /// Returns `None` if there is only one core or one segment.
    pub fn start(opened: &OpenedJournal, first: u64) -> Option<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let segments: Vec<u64> = opened.segments.iter().copied().filter(|n| *n >= first).collect();
        let threads = (cores - 1).min(segments.len().saturating_sub(1)).min(THREADS_MAX);
        if threads == 0 {
            return None;
        }
        let shared = Arc::new(Shared {
            storage: opened.storage.clone(),
            data_length: opened.meta.segment_data_length,
            segments,
            threads,
            state: Mutex::new(State { running: threads, ..State::default() }),
            changed: Condvar::new(),
        });
        let spawn = |_| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.work())
        };
        Some(Self { threads: (0..threads).map(spawn).collect(), shared })
    }

    /// Blocks until the list for a segment is complete. Segments must be requested in order. The
    /// list is empty if no thread produced it.
    pub fn take(&self, number: u64) -> VerifiedOffsets {
        let shared = &self.shared;
        let mut state = shared.lock();
        if let Some(at) = shared.segments.iter().position(|known| *known == number) {
            state.walked = at;
            shared.changed.notify_all();
        }
        loop {
            if let Some(list) = state.lists.remove(&number) {
                return list;
            }
            if state.running == 0 {
                return VerifiedOffsets::new();
            }
            state = shared.wait(state);
        }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.shared.lock().stop = true;
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            // A failed thread is harmless: the walk verifies unlisted batches itself.
            let _ = thread.join();
        }
    }
}

/// Marks a thread as finished on drop, even after a panic, so that the walk does not wait for it.
struct Running<'a>(&'a Shared);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.lock().running -= 1;
        self.0.changed.notify_all();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Every update leaves the state consistent, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let waited = self.changed.wait(state);
        waited.unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn work(&self) {
        let _running = Running(self);
        while let Some(number) = self.next() {
            let list = self.verified_offsets(number);
            self.lock().lists.insert(number, list);
            self.changed.notify_all();
        }
    }

    fn next(&self) -> Option<u64> {
        let mut state = self.lock();
        while !state.stop && state.next > state.walked + self.threads * WAITING_MAX {
            state = self.wait(state);
        }
        let number = self.segments.get(state.next).copied();
        state.next += 1;
        number.filter(|_| !state.stop)
    }

    fn last(&self) -> u64 {
        self.segments.last().copied().unwrap_or(0)
    }

    /// Lists the batches from the start of the segment up to the first invalid one.
    fn verified_offsets(&self, number: u64) -> VerifiedOffsets {
        let mut list = VerifiedOffsets::new();
        let Ok(bytes) = map_segment(&self.storage, number, self.last()) else {
            return list;
        };
        let data = bytes.get(BLOCK_LENGTH as usize..).unwrap_or_default();
        let data = &data[..data.len().min(self.data_length as usize)];
        let first = LogPosition(number.saturating_mul(self.data_length));
        let mut at = 0;
        while let Ok(batch) = BatchView::verified(&data[at..], first.plus(at as u64)) {
            list.push((at / BATCH_ALIGNMENT as usize) as u32);
            at += batch.bytes().len();
        }
        list
    }
}
