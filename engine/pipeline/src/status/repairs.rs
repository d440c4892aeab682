//! Connects the repair worker with the parts of the node that find damage, that fetch chunks from peers, and that
//! report.
//!
//! While nothing is damaged, the agents only read atomics here.

use lockstep_journal::repair::FileName;
use lockstep_journal::state_sync::{Chunk, ChunkPosition};
use lockstep_net::Waker;
use lockstep_record::Term;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;

/// The most files that wait for a check. A reader whose report is dropped repeats it, or the scrubber finds the damage.
const SUSPECTS_MAX: usize = 4096;

/// What the worker is to look at next.
#[derive(Debug, Default)]
pub struct Reports {
    /// Files that could not be read.
    pub suspects: BTreeSet<FileName>,
    /// A peer needs the log from this batch on, and this node cannot send it.
    pub needed_index: Option<u64>,
    /// A peer has connected, so a failed repair may succeed now.
    pub has_new_peer: bool,
}

/// The first committed batch of the continuous backup in whose place the log has committed another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LostBatch {
    pub index: u64,
    /// The term of the last batch that both the log and the backup have; 0 if there is none.
    pub common_term: Term,
}

/// A request for a chunk, to the connected peer with the lowest id from `node_min` on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchRequest {
    pub node_min: u64,
    pub at: ChunkPosition,
}

/// Each request has exactly one response.
#[derive(Debug)]
pub enum FetchResponse {
    /// The chunk is empty if the peer has not responded.
    Chunk {
        node: u64,
        chunk: Chunk,
    },
    NoPeer,
}

#[derive(Debug, Default)]
struct State {
    reports: Reports,
    request: Option<FetchRequest>,
    response: Option<FetchResponse>,
    damage: Vec<String>,
}

/// The state that the repair worker shares with the rest of the node.
#[derive(Debug, Default)]
pub struct Repairs {
    state: Mutex<State>,
    has_reports: AtomicBool,
    has_request: AtomicBool,
    damaged_files: AtomicU64,
    repaired_files: AtomicU64,
    log_version: AtomicU64,
    is_history_missing: AtomicBool,
    deleted_segment: OnceLock<u64>,
    lost_batch: OnceLock<LostBatch>,
    worker: OnceLock<Thread>,
    consensus: OnceLock<Waker>,
}

impl Repairs {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the current thread the one that is woken for reports and responses.
    pub fn wake_this_thread(&self) {
        let _ = self.worker.set(std::thread::current());
        fence(Ordering::SeqCst);
    }

    /// Sets the waker that is called for each request.
    pub fn set_waker(&self, waker: &Waker) {
        let _ = self.consensus.set(waker.clone());
    }

    fn wake_worker(&self) {
        // Either the worker sees the change before it first parks, or its thread handle is visible here.
        fence(Ordering::SeqCst);
        if let Some(worker) = self.worker.get() {
            worker.unpark();
        }
    }

    fn report(&self, change: impl FnOnce(&mut Reports)) {
        change(&mut self.state().reports);
        self.has_reports.store(true, Ordering::Release);
        self.wake_worker();
    }

    /// Has a file checked at once, because it could not be read.
    #[cold]
    pub fn report_unreadable(&self, file: FileName) {
        self.report(|reports| {
            if reports.suspects.len() < SUSPECTS_MAX {
                reports.suspects.insert(file);
            }
        });
    }

    /// See [`Reports::needed_index`].
    pub fn report_needed(&self, index: u64) {
        self.report(|reports| reports.needed_index = Some(index));
    }

    /// See [`Reports::has_new_peer`].
    pub fn report_new_peer(&self) {
        self.report(|reports| reports.has_new_peer = true);
    }

    pub fn take_reports(&self) -> Option<Reports> {
        let has_reports = self.has_reports.swap(false, Ordering::AcqRel);
        has_reports.then(|| std::mem::take(&mut self.state().reports))
    }

    /// Call it only after the response to the last request was taken.
    pub fn request(&self, request: FetchRequest) {
        let previous = self.state().request.replace(request);
        assert!(previous.is_none(), "one request at a time");
        self.has_request.store(true, Ordering::Release);
        if let Some(waker) = self.consensus.get() {
            waker.wake();
        }
    }

    #[inline]
    pub fn take_request(&self) -> Option<FetchRequest> {
        if !self.has_request.load(Ordering::Acquire) {
            return None;
        }
        self.has_request.store(false, Ordering::Relaxed);
        self.state().request.take()
    }

    pub fn respond(&self, response: FetchResponse) {
        self.state().response = Some(response);
        self.wake_worker();
    }

    pub fn take_response(&self) -> Option<FetchResponse> {
        self.state().response.take()
    }

    /// Publishes one line for each file that is damaged now, and how many files were repaired since the start.
    pub fn publish(&self, damage: Vec<String>, repaired_files: u64) {
        self.damaged_files.store(damage.len() as u64, Ordering::Relaxed);
        self.repaired_files.store(repaired_files, Ordering::Relaxed);
        self.state().damage = damage;
    }

    pub fn damage(&self) -> Vec<String> {
        self.state().damage.clone()
    }

    pub fn damaged_files(&self) -> u64 {
        self.damaged_files.load(Ordering::Relaxed)
    }

    pub fn repaired_files(&self) -> u64 {
        self.repaired_files.load(Ordering::Relaxed)
    }

    /// Reports that a segment which the journal's writer has open is deleted. The journal agent then ends the node.
    pub fn report_deleted_segment(&self, number: u64) {
        let _ = self.deleted_segment.set(number);
    }

    /// See [`Self::report_deleted_segment`].
    #[inline]
    pub fn deleted_segment(&self) -> Option<u64> {
        self.deleted_segment.get().copied()
    }

    /// Reports a batch that only the backup has. Only the first report is kept.
    pub fn report_lost_batch(&self, batch: LostBatch) {
        let _ = self.lost_batch.set(batch);
    }

    /// See [`Self::report_lost_batch`].
    pub fn lost_batch(&self) -> Option<LostBatch> {
        self.lost_batch.get().copied()
    }

    /// Changes whenever batches have become readable that were not before.
    #[inline]
    pub fn log_version(&self) -> u64 {
        self.log_version.load(Ordering::Acquire)
    }

    pub fn advance_log_version(&self) {
        self.log_version.fetch_add(1, Ordering::AcqRel);
    }

    /// Whether the batches of [`Self::report_needed`] were searched for at all connected peers, in vain.
    pub fn is_history_missing(&self) -> bool {
        self.is_history_missing.load(Ordering::Relaxed)
    }

    pub fn set_history_missing(&self, is_missing: bool) {
        self.is_history_missing.store(is_missing, Ordering::Relaxed);
    }
}
