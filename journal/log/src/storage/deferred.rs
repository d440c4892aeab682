//! A write lane for tests, whose operations complete late and in any order, like those of a disk
//! with a queue.
//!
//! An operation takes effect when it completes. Before that, a power cut loses all of it or, after
//! `MemoryStorage::begin_power_cut`, any of its sectors. Two writes in flight to the same block are a bug of the
//! caller, and panic.

use super::lane::{BlockingLane, Completion, LogBytes, WriteLane};
use super::{StorageError, StorageFile};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Once an operation is this old in simulated time, every poll completes one. Otherwise the disk
/// would appear to hang for a caller that polls rarely.
const LATENCY_NS_MAX: u64 = 20_000_000;

#[derive(Debug)]
enum Operation {
    Write { offset: u64, bytes: Vec<u8> },
    Sync,
}

#[derive(Debug)]
struct Pending<F> {
    file: F,
    name: String,
    token: u64,
    submitted_ns: u64,
    operation: Operation,
}

/// A lane that completes its operations in a seeded random order.
#[derive(Debug)]
pub struct DeferredLane<F: SharedFile> {
    pending: Vec<Pending<F>>,
    random: u64,
    /// The number of unfinished operations in all lanes of the disk.
    all_pending: Arc<AtomicUsize>,
    /// The disk's time.
    now_ns: Arc<AtomicU64>,
}

/// If the process is killed, pending operations never take effect.
impl<F: SharedFile> Drop for DeferredLane<F> {
    fn drop(&mut self) {
        for pending in &self.pending {
            if let Operation::Write { offset, bytes } = &pending.operation {
                pending.file.abandon_write(*offset, bytes);
            }
        }
        self.all_pending.fetch_sub(self.pending.len(), Ordering::Relaxed);
    }
}

/// A cloneable file handle, which a test lane can hold until an operation completes.
pub trait SharedFile: StorageFile + Clone {
    /// A name that identifies the file, for detecting overlapping writes.
    fn name(&self) -> &str;
    /// Handles a write that will never complete. If the disk is losing power, any of its sectors may arrive.
    fn abandon_write(&self, offset: u64, bytes: &[u8]);
}

impl<F: SharedFile> DeferredLane<F> {
    /// Creates a lane. `all_pending` counts the pending operations of all lanes of the disk;
    /// `now_ns` is its simulated time.
    pub fn new(seed: u64, all_pending: &Arc<AtomicUsize>, now_ns: &Arc<AtomicU64>) -> Self {
        Self { pending: Vec::new(), random: seed, all_pending: Arc::clone(all_pending), now_ns: Arc::clone(now_ns) }
    }

    /// A xorshift generator, which is good enough to choose an operation.
    fn below(&mut self, bound: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random % bound as u64) as usize
    }

    fn submit(&mut self, file: &F, token: u64, operation: Operation) {
        if let Operation::Write { offset, bytes } = &operation {
            let begin = *offset;
            let end = offset + bytes.len() as u64;
            for other in self.pending.iter().filter(|o| o.name == file.name()) {
                if let Operation::Write { offset, bytes } = &other.operation {
                    let apart = end <= *offset || offset + bytes.len() as u64 <= begin;
                    assert!(apart, "two writes in flight touch one block");
                }
            }
        }
        self.all_pending.fetch_add(1, Ordering::Relaxed);
        self.pending.push(Pending {
            file: file.clone(),
            name: file.name().to_owned(),
            token,
            submitted_ns: self.now_ns.load(Ordering::Relaxed),
            operation,
        });
    }
}

impl<F: SharedFile> DeferredLane<F> {
    fn poll(&mut self) -> Option<Completion> {
        let now_ns = self.now_ns.load(Ordering::Relaxed);
        let is_due = |pending: &Pending<F>| now_ns.saturating_sub(pending.submitted_ns) >= LATENCY_NS_MAX;
        if self.pending.is_empty() || self.below(4) != 0 && !self.pending.iter().any(is_due) {
            return None;
        }
        let at = self.below(self.pending.len());
        let pending = self.pending.swap_remove(at);
        self.all_pending.fetch_sub(1, Ordering::Relaxed);
        let result = match &pending.operation {
            Operation::Write { offset, bytes } => pending.file.write_at(*offset, bytes),
            Operation::Sync => pending.file.sync(),
        };
        let token = pending.token;
        Some(Completion { token, result })
    }
}

/// The lane of in-memory storage.
#[derive(Debug)]
pub enum MemoryLane<F: SharedFile> {
    /// Operations complete at submission.
    Blocking(BlockingLane<F>),
    /// Operations complete later, in random order.
    Deferred(DeferredLane<F>),
}

impl<F: SharedFile> WriteLane for MemoryLane<F> {
    type File = F;

    fn driver(&self) -> &'static str {
        match self {
            Self::Blocking(lane) => lane.driver(),
            Self::Deferred(_) => "deferred memory",
        }
    }

    fn submit_write(&mut self, file: &F, offset: u64, bytes: LogBytes<'_>, token: u64) -> Result<(), StorageError> {
        match self {
            Self::Blocking(lane) => lane.submit_write(file, offset, bytes, token),
            Self::Deferred(lane) => {
                let bytes = bytes.to_vec();
                lane.submit(file, token, Operation::Write { offset, bytes });
                Ok(())
            }
        }
    }

    fn submit_sync(&mut self, file: &F, token: u64) -> Result<(), StorageError> {
        match self {
            Self::Blocking(lane) => lane.submit_sync(file, token),
            Self::Deferred(lane) => {
                lane.submit(file, token, Operation::Sync);
                Ok(())
            }
        }
    }

    fn poll(&mut self) -> Result<Option<Completion>, StorageError> {
        match self {
            Self::Blocking(lane) => lane.poll(),
            Self::Deferred(lane) => Ok(lane.poll()),
        }
    }
}
