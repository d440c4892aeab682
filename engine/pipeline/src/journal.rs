//! The journal agent, and the mapping of journal errors to exit codes.

pub mod segments;

use crate::status::Status;
use lockstep_config::AgentName;
use lockstep_journal::directory::{DirectoryError, HardStateError};
use lockstep_journal::journal::OpenError;
use lockstep_journal::reader::ReadError;
use lockstep_journal::recovery::RecoveryError;
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::writer::{JournalError, JournalWriter};
use lockstep_journal::{HeaderBlockError, LogBuffer, LogBufferError};
use lockstep_net::WaitSet;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::os::fd::AsFd;
use std::sync::Arc;

/// With the policies `local` and `replicated`, the journal writes when there are at least this many bytes …
const LAZY_BYTES: u64 = 256 << 10;
/// … or after this time. Each write costs about 60 µs on the core that submits it (submission, interrupt, a kernel
/// worker). With 2 ms this alone was the p99 of 20,000 orders a second on one core, with 20 ms half of everything above
/// p99.
const LAZY_NS: u64 = 50_000_000;

/// A disk that completes no write for this long is slow. Deferred writes are noticed up to [`LAZY_NS`] late.
const SLOW_WRITE_NS: u64 = 200_000_000;

/// What the journal agent does in one duty cycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteAction {
    Wait,
    /// The writer may defer the write for a few cycles.
    Write,
    /// The write may not be deferred any longer.
    WriteAtOnce,
}

#[derive(Debug)]
pub struct JournalAgent<S: Storage> {
    writer: JournalWriter<S>,
    buffer: Arc<LogBuffer>,
    status: Arc<Status>,
    next_write_ns: u64,
    /// Whether the last duty cycle did not run the writer, which then has no reason to keep the thread awake.
    is_deferring: bool,
    /// Since when writes have been in flight without progress.
    waiting_since_ns: Option<u64>,
    slow_writes: Counter,
    durable: Counter,
    writes: Counter,
    stalls: Counter,
    changes: Counter,
}

impl<S: Storage> JournalAgent<S> {
    pub fn new(writer: JournalWriter<S>, buffer: Arc<LogBuffer>, status: Arc<Status>, counters: &Counters) -> Self {
        Self {
            writer,
            buffer,
            status,
            next_write_ns: 0,
            is_deferring: false,
            waiting_since_ns: None,
            slow_writes: counters.counter(CounterId::JournalSlowWrites),
            durable: counters.counter(CounterId::DurablePosition),
            writes: counters.counter(CounterId::JournalWrites),
            stalls: counters.counter(CounterId::JournalStalls),
            changes: counters.counter(CounterId::SegmentChanges),
        }
    }

    fn action(&mut self, now: Now) -> WriteAction {
        // During a truncation, this node accepts no batches and cannot be elected.
        if !self.status.may_defer_writes() || self.buffer.is_truncating() {
            return WriteAction::Write;
        }
        let pending = self.buffer.published_position().0 - self.buffer.durable_position().0;
        let is_time = now.monotonic_ns >= self.next_write_ns;
        if pending < LAZY_BYTES && !is_time {
            return WriteAction::Wait;
        }
        self.next_write_ns = now.monotonic_ns + LAZY_NS;
        if is_time { WriteAction::WriteAtOnce } else { WriteAction::Write }
    }

    fn write(&mut self, action: WriteAction, now: Now) -> Result<usize, Fatal> {
        let stalls = self.writer.counts().stalls;
        let worked = match action {
            WriteAction::Wait => return Ok(0),
            WriteAction::Write => self.writer.do_work(),
            WriteAction::WriteAtOnce => self.writer.do_work_undelayed(),
        };
        let work = worked.map_err(|e| journal_fatal(&e))?;
        let counts = self.writer.counts();
        if work != 0 {
            self.publish_progress(now);
            self.writes.set(counts.writes);
            self.changes.set(counts.changes);
            self.status.wakers.wake(AgentName::Consensus);
        }
        // A stalled cycle reports no work.
        if counts.stalls != stalls {
            self.stalls.set(counts.stalls);
        }
        Ok(work)
    }

    fn publish_progress(&mut self, now: Now) {
        let durable = self.buffer.durable_position().0;
        if durable != self.durable.get() {
            self.durable.set(durable);
            let since_ns = self.waiting_since_ns.take();
            if since_ns.is_some_and(|since_ns| now.monotonic_ns > since_ns + SLOW_WRITE_NS) {
                self.slow_writes.add(1);
            }
        }
        let since_ns = self.waiting_since_ns.unwrap_or(now.monotonic_ns);
        self.waiting_since_ns = (self.writer.unfinished().in_flight != 0).then_some(since_ns);
    }
}

impl<S: Storage> Agent for JournalAgent<S> {
    fn name(&self) -> &'static str {
        "journal"
    }

    #[inline]
    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        if let Some(number) = self.status.repairs.deleted_segment() {
            return Err(deleted_segment_fatal(number));
        }
        let action = self.action(now);
        self.is_deferring = action == WriteAction::Wait;
        self.write(action, now)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        if !self.is_deferring && !self.writer.prepare_wait(wait.waker().as_fd()) {
            wait.skip();
        }
    }

    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        if !self.writer.is_drained() {
            self.write(WriteAction::Write, now)?;
            return Ok(false);
        }
        self.writer.sync().map_err(|e| journal_fatal(&e))?;
        Ok(true)
    }

    fn awaits(&self) -> String {
        let unfinished = self.writer.unfinished();
        let synced = match unfinished.syncing {
            Some(segment) => format!(", and the sync of segment {segment}"),
            None => String::new(),
        };
        format!("the disk: {} bytes to write, {} writes in flight{synced}", unfinished.bytes, unfinished.in_flight)
    }
}

fn journal_fatal(error: &JournalError) -> Fatal {
    let (JournalError::Write(source) | JournalError::Prepare { source, .. }) = error;
    Fatal::new(storage_code(source), format!("journal: {error}"))
}

/// Writes to a deleted file succeed, but are not durable. So the node ends as after a failed write, and keeps its log
/// buffer.
#[cold]
pub fn deleted_segment_fatal(number: u64) -> Fatal {
    let message = format!(
        "journal: {} was deleted while it was in use, stopping; start the node again before the host reboots: it restores \
         the segment from its log buffer, its archive or its peers",
        segment_name(number)
    );
    Fatal::new(ExitCode::Io, message)
}

/// The exit code for a storage error.
pub fn storage_code(error: &StorageError) -> ExitCode {
    match error {
        StorageError::NotFound { .. } => ExitCode::JournalMissing,
        StorageError::Locked { .. } => ExitCode::JournalLocked,
        StorageError::ReadOnly { .. } => ExitCode::JournalReadOnly,
        StorageError::NoSpace { .. } => ExitCode::DiskFull,
        StorageError::OtherFormat { .. } => ExitCode::NewerFormat,
        StorageError::Archive { .. } => ExitCode::JournalDamaged,
        _ => ExitCode::Io,
    }
}

pub fn directory_fatal(error: &DirectoryError) -> Fatal {
    let code = match error {
        DirectoryError::NotEmpty { .. } => ExitCode::Configuration,
        DirectoryError::NotAJournal { .. } => ExitCode::JournalMissing,
        DirectoryError::Meta { source, .. } => header_code(source),
        DirectoryError::Volatile { .. } => ExitCode::VolatileStorage,
        DirectoryError::SegmentDataLength { .. } => ExitCode::Configuration,
        DirectoryError::Unfinished { .. } => ExitCode::JournalDamaged,
        DirectoryError::Storage(source) => storage_code(source),
    };
    let hint = match error {
        DirectoryError::Volatile { .. } => " with `acknowledge.allow_volatile = true`",
        _ => "",
    };
    Fatal::new(code, format!("{error}{hint}"))
}

pub fn storage_fatal(error: &StorageError) -> Fatal {
    Fatal::new(storage_code(error), error.to_string())
}

pub fn log_buffer_fatal(error: &LogBufferError) -> Fatal {
    let code = match error {
        LogBufferError::Locked { .. } => ExitCode::JournalLocked,
        LogBufferError::OtherDirectory { .. } => ExitCode::Configuration,
        LogBufferError::Unsaved { .. } => ExitCode::JournalDamaged,
        LogBufferError::Header { source, .. } if source.is_other_format() => ExitCode::NewerFormat,
        _ => ExitCode::Setup,
    };
    Fatal::new(code, error.to_string())
}

pub fn read_fatal(error: &ReadError) -> Fatal {
    let code = match error {
        ReadError::Damaged { .. } => ExitCode::JournalDamaged,
        ReadError::Storage(source) => storage_code(source),
    };
    Fatal::new(code, error.to_string())
}

/// The fatal error for a journal that cannot be opened.
pub fn open_fatal(error: &OpenError) -> Fatal {
    let code = match error {
        OpenError::Directory(source) => return directory_fatal(source),
        OpenError::LogBuffer(source) => log_buffer_fatal(source).code,
        OpenError::Recovery(source) => recovery_code(source),
        OpenError::HardState(source) => hard_state_code(source),
        OpenError::Storage(source) => storage_code(source),
        OpenError::LeftBehind { .. } | OpenError::AmbiguousTail(_) => ExitCode::JournalDamaged,
        OpenError::Ids(_) => ExitCode::Setup,
        OpenError::NotApplied => ExitCode::JournalDamaged,
    };
    Fatal::new(code, error.to_string())
}

fn recovery_code(error: &RecoveryError) -> ExitCode {
    match error {
        RecoveryError::OtherFormat { .. } => ExitCode::NewerFormat,
        RecoveryError::HardState(source) => hard_state_code(source),
        RecoveryError::Storage(source) => storage_code(source),
        _ => ExitCode::JournalDamaged,
    }
}

fn hard_state_code(error: &HardStateError) -> ExitCode {
    match error {
        HardStateError::Damaged { .. } => ExitCode::JournalDamaged,
        HardStateError::Unusable(source) => header_code(source),
        HardStateError::Storage(source) => storage_code(source),
    }
}

fn header_code(error: &HeaderBlockError) -> ExitCode {
    match error {
        HeaderBlockError::OtherFormat { .. } => ExitCode::NewerFormat,
        _ => ExitCode::JournalDamaged,
    }
}

#[cfg(test)]
mod tests;
