//! A write lane through io_uring: direct writes from the memory of the ring, without waiting.
//!
//! The io_uring is created and used on one thread. Completions may become visible only when the thread enters the
//! kernel (deferred task work); `poll` does that if the kernel flags pending work.
#![allow(unsafe_code)]

use super::direct_file::DirectFile;
use super::lane::{Completion, LogBytes, WriteLane};
use super::{LANE_DEPTH_MAX, StorageError};
use crate::primitives::aligned::AlignedBuffer;
use crate::{BLOCK_LENGTH, LogBuffer};
use io_uring::{IoUring, opcode, squeue, types};
use std::fmt;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;

/// The writes in flight, and one sync.
const SLOTS: usize = LANE_DEPTH_MAX + 1;
const ENTRIES: u32 = 8;

const _: () = assert!(SLOTS <= ENTRIES as usize);

#[derive(Clone)]
struct InFlight {
    token: u64,
    operation: &'static str,
    path: Arc<Path>,
    offset: u64,
    /// Bytes that a write must report; 0 for a sync.
    expected: u64,
}

/// What the kernel reads for one write, besides the log buffer.
struct WriteMemory {
    last_block: AlignedBuffer,
    parts: [libc::iovec; 2],
}

// SAFETY: only the kernel follows the pointers, into memory that the lane owns or shares through an `Arc`.
unsafe impl Send for WriteMemory {}

impl WriteMemory {
    fn new() -> Self {
        let empty = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 };
        Self { last_block: AlignedBuffer::new(BLOCK_LENGTH as usize), parts: [empty; 2] }
    }
}

/// A write lane backed by io_uring.
pub struct UringLane {
    ring: IoUring,
    in_flight: [Option<InFlight>; SLOTS],
    /// One for each slot. It is never resized, so the addresses are stable.
    memory: Vec<WriteMemory>,
    /// Whether completions signal an eventfd. If not, the thread spins while it waits for one.
    signals: bool,
    /// Keeps the memory mapped that the kernel reads. It must outlive the operations of `ring` (see `drop`).
    source: Arc<LogBuffer>,
}

impl fmt::Debug for UringLane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.in_flight.iter().flatten().count();
        f.debug_struct("UringLane").field("in_flight", &count).finish_non_exhaustive()
    }
}

impl UringLane {
    /// Fails if io_uring is forbidden or missing.
    pub fn new(source: Arc<LogBuffer>) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
        // Kernels before 6.1 do not support these flags.
        let ring = builder.build(ENTRIES).or_else(|_| IoUring::new(ENTRIES))?;
        let memory = (0..SLOTS).map(|_| WriteMemory::new()).collect();
        Ok(Self { ring, in_flight: Default::default(), memory, signals: false, source })
    }

    fn free_slot(&self, path: &Path) -> Result<usize, StorageError> {
        let free = self.in_flight.iter().position(Option::is_none);
        free.ok_or_else(|| StorageError::from_code("submit a write to", path, libc::EBUSY))
    }

    fn submit(&mut self, slot: usize, entry: squeue::Entry, operation: InFlight) -> Result<(), StorageError> {
        let path = Arc::clone(&operation.path);
        let failed = |code| StorageError::from_code("submit a write to", &path, code);
        let entry = entry.user_data(slot as u64);
        // SAFETY: a write's memory lies in `self.source`'s mapping and in `self.memory[slot]`, which are kept until
        // the operation has completed (`drop` waits); the kernel takes its own reference to the file at submission
        // below.
        unsafe { self.ring.submission().push(&entry) }.map_err(|_| failed(libc::EBUSY))?;
        self.in_flight[slot] = Some(operation);
        loop {
            match self.ring.submit() {
                Ok(_) => return Ok(()),
                // The call was interrupted before the kernel took the operation, so the write has not failed.
                Err(error) if error.raw_os_error() == Some(libc::EINTR) => {}
                Err(error) => return Err(failed(error.raw_os_error().unwrap_or(libc::EIO))),
            }
        }
    }

    fn complete(operation: &InFlight, result: i32) -> Completion {
        let path = &operation.path;
        let offset = operation.offset;
        let expected = operation.expected;
        let result = match u64::try_from(result) {
            Ok(written) if written == expected => Ok(()),
            Ok(written) => {
                let path = path.display().to_string();
                Err(StorageError::ShortWrite { path, offset, expected, written })
            }
            Err(_) => Err(StorageError::from_code(operation.operation, path, -result)),
        };
        Completion { token: operation.token, result }
    }
}

impl WriteLane for UringLane {
    type File = DirectFile;

    fn driver(&self) -> &'static str {
        "io_uring"
    }

    fn submit_write(
        &mut self,
        file: &DirectFile,
        offset: u64,
        bytes: LogBytes<'_>,
        token: u64,
    ) -> Result<(), StorageError> {
        assert!(bytes.is_of(&self.source), "the bytes belong to another log buffer");
        let slot = self.free_slot(file.path())?;
        let memory = &mut self.memory[slot];
        let (parts, count) = bytes.gather(memory.last_block.get_mut());
        memory.parts = parts;
        let descriptor = types::Fd(file.descriptor());
        let entry = opcode::Writev::new(descriptor, memory.parts.as_ptr(), count as u32).offset(offset).build();
        let path = Arc::clone(file.path());
        let expected = bytes.length();
        self.submit(slot, entry, InFlight { token, operation: "write", path, offset, expected })
    }

    fn submit_sync(&mut self, file: &DirectFile, token: u64) -> Result<(), StorageError> {
        // The file's timestamps need not be durable.
        let entry = opcode::Fsync::new(types::Fd(file.descriptor())).flags(types::FsyncFlags::DATASYNC).build();
        let path = Arc::clone(file.path());
        self.submit(self.free_slot(&path)?, entry, InFlight { token, operation: "sync", path, offset: 0, expected: 0 })
    }

    fn poll(&mut self) -> Result<Option<Completion>, StorageError> {
        if self.ring.completion().is_empty() && self.in_flight.iter().any(Option::is_some) {
            // A synchronous write completes in a kernel worker on this core. A spinning thread
            // delays that worker for a whole time slice (4 ms, measured). Yielding costs one system
            // call per poll if no other thread is runnable.
            if !self.signals {
                std::thread::yield_now();
            }
            if self.ring.submission().taskrun() {
                // This runs deferred task work. An error recurs at the next poll.
                let _ = self.ring.submit();
            }
        }
        let Some(entry) = self.ring.completion().next() else {
            return Ok(None);
        };
        let slot = entry.user_data() as usize;
        let operation = self.in_flight.get_mut(slot).and_then(Option::take);
        Ok(operation.map(|operation| Self::complete(&operation, entry.result())))
    }

    fn prepare_wait(&mut self, eventfd: BorrowedFd<'_>) -> bool {
        if !self.signals {
            let submitter = self.ring.submitter();
            self.signals = submitter.register_eventfd(eventfd.as_raw_fd()).is_ok();
        }
        let is_ready = self.ring.submission().taskrun() || !self.ring.completion().is_empty();
        self.in_flight.iter().all(Option::is_none) || (self.signals && !is_ready)
    }
}

impl Drop for UringLane {
    /// Waits for operations in flight, because the kernel reads memory that `source` keeps mapped.
    fn drop(&mut self) {
        while self.in_flight.iter().any(Option::is_some) {
            match self.ring.submit_and_wait(1) {
                Err(error) if error.raw_os_error() != Some(libc::EINTR) => {
                    // Waiting is impossible, so the mapping is leaked to keep its memory from being
                    // reused.
                    std::mem::forget((Arc::clone(&self.source), std::mem::take(&mut self.memory)));
                    return;
                }
                _ => {}
            }
            while let Some(entry) = self.ring.completion().next() {
                if let Some(slot) = self.in_flight.get_mut(entry.user_data() as usize) {
                    *slot = None;
                }
            }
        }
    }
}
