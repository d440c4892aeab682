//! A write lane whose completions are delayed, like those of a busy disk.

use super::FaultyFile;
use crate::storage::{Completion, LogBytes, MemoryLane, MemoryStorage, StorageError, WriteLane};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The stalled operations of one disk.
#[derive(Debug)]
pub(super) struct Stalls {
    /// Supplies the disk's time.
    disk: MemoryStorage,
    /// Whether the current call comes from a lane, which can wait for the completion without
    /// blocking its thread.
    is_lane: AtomicBool,
    /// When the lane's current operation completes; 0 = at once.
    lane_until_ns: AtomicU64,
    busy_until_ns: AtomicU64,
    over: AtomicBool,
}

impl Stalls {
    pub fn new(disk: MemoryStorage) -> Self {
        Self {
            disk,
            is_lane: AtomicBool::new(false),
            lane_until_ns: AtomicU64::new(0),
            busy_until_ns: AtomicU64::new(0),
            over: AtomicBool::new(false),
        }
    }

    /// Records that the current operation takes `ns`. Returns whether a lane waits for it.
    pub fn note(&self, ns: u64) -> bool {
        let until_ns = self.disk.now_ns().saturating_add(ns);
        let is_lane = self.is_lane.load(Ordering::Relaxed);
        let until = if is_lane { &self.lane_until_ns } else { &self.busy_until_ns };
        until.fetch_max(until_ns, Ordering::Relaxed);
        is_lane
    }

    pub fn busy_until_ns(&self) -> u64 {
        if self.over.load(Ordering::Relaxed) { 0 } else { self.busy_until_ns.load(Ordering::Relaxed) }
    }

    pub fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    fn has_ended(&self, until_ns: u64) -> bool {
        self.over.load(Ordering::Relaxed) || until_ns <= self.disk.now_ns()
    }

    /// Runs an operation for a lane. Returns its result and its completion time.
    fn of_lane<T>(&self, work: impl FnOnce() -> T) -> (T, u64) {
        self.is_lane.store(true, Ordering::Relaxed);
        let result = work();
        self.is_lane.store(false, Ordering::Relaxed);
        (result, self.lane_until_ns.swap(0, Ordering::Relaxed))
    }
}

/// An operation in a lane whose completion has not been reported.
#[derive(Debug)]
struct Operation {
    token: u64,
    file: FaultyFile,
    /// Offset and length of a write; `None` for a sync.
    write: Option<(u64, u64)>,
    until_ns: u64,
    /// The result, once it is known. It is reported at `until_ns`.
    completion: Option<Completion>,
}

/// The lane of a faulty disk.
#[derive(Debug)]
pub struct FaultyLane {
    inner: MemoryLane<FaultyFile>,
    stalls: Arc<Stalls>,
    operations: Vec<Operation>,
}

impl FaultyLane {
    pub(super) fn new(inner: MemoryLane<FaultyFile>, stalls: Arc<Stalls>) -> Self {
        Self { inner, stalls, operations: Vec::new() }
    }

    /// Removes and returns an operation whose result is known and due.
    fn take_ended(&mut self) -> Option<Completion> {
        let has_ended =
            |operation: &Operation| operation.completion.is_some() && self.stalls.has_ended(operation.until_ns);
        let at = self.operations.iter().position(has_ended)?;
        let operation = self.operations.remove(at);
        let completion = operation.completion?;
        // Until now, a power cut could have lost the operation.
        if operation.until_ns != 0 && completion.result.is_ok() {
            operation.file.end(operation.write);
        }
        Some(completion)
    }
}

impl WriteLane for FaultyLane {
    type File = FaultyFile;

    fn driver(&self) -> &'static str {
        self.inner.driver()
    }

    fn submit_write(
        &mut self,
        file: &FaultyFile,
        offset: u64,
        bytes: LogBytes<'_>,
        token: u64,
    ) -> Result<(), StorageError> {
        let inner = &mut self.inner;
        let submit = || inner.submit_write(file, offset, bytes, token);
        let (submitted, until_ns) = self.stalls.of_lane(submit);
        self.operations.push(Operation {
            token,
            file: file.clone(),
            write: Some((offset, bytes.length())),
            until_ns,
            completion: None,
        });
        submitted
    }

    fn submit_sync(&mut self, file: &FaultyFile, token: u64) -> Result<(), StorageError> {
        let inner = &mut self.inner;
        let submit = || inner.submit_sync(file, token);
        let (submitted, until_ns) = self.stalls.of_lane(submit);
        self.operations.push(Operation { token, file: file.clone(), write: None, until_ns, completion: None });
        submitted
    }

    fn poll(&mut self) -> Result<Option<Completion>, StorageError> {
        let inner = &mut self.inner;
        let (completion, until_ns) = self.stalls.of_lane(|| inner.poll());
        if let Some(completion) = completion? {
            let is_match = |o: &&mut Operation| o.token == completion.token && o.completion.is_none();
            let Some(operation) = self.operations.iter_mut().find(is_match) else {
                unreachable!("the lane was given this operation");
            };
            operation.until_ns = operation.until_ns.max(until_ns);
            operation.completion = Some(completion);
        }
        Ok(self.take_ended())
    }
}
