//! Writes a journal as a node does, with appender, log buffer, writer and segments, but without sockets and threads.
//!
//! A state machine applies each batch as it is appended, so the log has the same digests as a live
//! node's, and a replay can verify them.

use lockstep_core::{ApplyError, Capacity, StateMachine};
use lockstep_journal::directory::{
    AcknowledgementPolicy, DirectoryError, FormatOptions, HardState, OpenOptions, format,
};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::segment::SegmentPreparer;
use lockstep_journal::storage::{DirectStorage, StorageError};
use lockstep_journal::writer::{JournalError, JournalWriter};
use lockstep_journal::{
    Appender, BATCH_LENGTH_MAX, Journal, LogBufferError, LogTail, OpenError, Published, SealFields, StartOptions,
};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::EventSink;
use lockstep_record::{BatchInfo, LogIndex, Sequence, Term, Timestamp};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// Time of the first batch: 2026-01-02T09:30:00Z.
pub const BEGIN_NS: u64 = 1_767_346_200_000_000_000;
/// Time between two batches, in ns.
pub const BATCH_STEP_NS: u64 = 40_000;

#[derive(Debug, Error)]
pub enum BuildError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    LogBuffer(#[from] LogBufferError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("cannot generate the journal's ids: {0}")]
    Name(io::Error),
    #[error("a batch of {length} bytes does not fit: at most {max}")]
    BatchTooLong { length: usize, max: usize },
    #[error("the log buffer is full, and the writer frees no space")]
    Stuck,
}

#[derive(Clone, Debug)]
pub struct BuildOptions {
    /// An empty or nonexistent directory.
    pub directory: PathBuf,
    pub log_buffer: PathBuf,
    pub segment_data_length: u64,
    pub ring_length: u64,
}

/// Stores a term in the hard state before it is used in the log, as consensus does.
fn store_term(journal: &mut Journal<DirectStorage>, term: u64) -> Result<(), BuildError> {
    let state = *journal.hard_state.state();
    journal.hard_state.store(&HardState { term, ..state })?;
    Ok(())
}

/// The contiguous records of a batch, aligned to 8 bytes.
#[derive(Debug)]
pub struct Records {
    bytes: Vec<u8>,
    skip: usize,
    /// End of each record.
    ends: Vec<usize>,
}

impl Default for Records {
    fn default() -> Self {
        let bytes = vec![0; BATCH_LENGTH_MAX as usize + 8];
        let skip = bytes.as_ptr().align_offset(8);
        Self { bytes, skip, ends: Vec::new() }
    }
}

impl Records {
    pub fn clear(&mut self) {
        self.ends.clear();
    }

    pub fn count(&self) -> usize {
        self.ends.len()
    }

    /// Length of all records in bytes.
    pub fn length(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// Adds a record. `write` writes it to the start of the free space and returns its length.
    pub fn push(&mut self, write: impl FnOnce(&mut [u8]) -> usize) {
        let begin = self.length();
        let length = write(&mut self.bytes[self.skip + begin..]);
        self.ends.push(begin + length);
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes[self.skip..self.skip + self.length()]
    }

    fn each(&self) -> impl Iterator<Item = &[u8]> {
        let begins = std::iter::once(0).chain(self.ends.iter().copied());
        begins.zip(&self.ends).map(|(begin, end)| &self.bytes()[begin..*end])
    }
}

/// A journal being written. Dropping it leaves the directory and the log buffer as after `kill -9`.
#[derive(Debug)]
pub struct JournalBuilder {
    journal: Journal<DirectStorage>,
    appender: Appender,
    writer: JournalWriter<DirectStorage>,
    preparer: SegmentPreparer<DirectStorage>,
    pub machine: StateMachine,
    term: u64,
    committed: u64,
    /// Additional time before the next batch, in ns.
    pause_ns: u64,
}

impl JournalBuilder {
    /// Formats the directory and begins the log with a term start.
    pub fn create(options: &BuildOptions) -> Result<Self, BuildError> {
        let storage = DirectStorage::create(&options.directory)?;
        let mut wanted = FormatOptions::new_cluster(BEGIN_NS).map_err(BuildError::Name)?;
        wanted.segment_data_length = options.segment_data_length;
        format(&storage, &wanted)?;
        let start = StartOptions {
            open: OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: true },
            host: None,
            log_buffer_path: Some(options.log_buffer.clone()),
            ring_length: options.ring_length,
            ring_length_min: options.ring_length,
            from: LogTail::EMPTY,
            witness_index: 0,
            held_sequence: u64::MAX,
            has_backup: false,
            commit_mode: CommitMode::SingleNode,
        };
        let mut journal = Journal::open(&storage, &start)?;
        store_term(&mut journal, 1)?;
        let appender = journal.buffer.appender(journal.directory.meta().timeline_id)?;
        let writer = journal.writer();
        let preparer = journal.preparer();
        let mut builder = Self {
            journal,
            appender,
            writer,
            preparer,
            machine: StateMachine::new(Capacity::default()),
            term: 1,
            committed: 0,
            pause_ns: 0,
        };
        let none = Records::default();
        let sink = &mut lockstep_record::event::NullSink;
        builder.append(BatchKind::TermStart, &none, sink)?;
        Ok(builder)
    }

    pub fn directory(&self) -> &Path {
        self.journal.directory.storage().directory()
    }

    /// The end of the log, which the next batch continues.
    pub fn tail(&self) -> &LogTail {
        self.appender.tail()
    }

    /// Returns the time of the next batch.
    pub fn next_timestamp(&self) -> u64 {
        (self.tail().timestamp + BATCH_STEP_NS + self.pause_ns).max(BEGIN_NS)
    }

    /// Advances the time before the next batch.
    pub fn pause(&mut self, ns: u64) {
        self.pause_ns += ns;
    }

    /// Begins another term with a term-start batch that contains `records`.
    pub fn next_term_with(&mut self, records: &Records, sink: &mut dyn EventSink) -> Result<Published, BuildError> {
        self.term += 1;
        store_term(&mut self.journal, self.term)?;
        self.append(BatchKind::TermStart, records, sink)
    }

    /// Appends one batch to the log buffer, commits it at once, and applies it to the state machine.
    pub fn append(
        &mut self,
        kind: BatchKind,
        records: &Records,
        sink: &mut dyn EventSink,
    ) -> Result<Published, BuildError> {
        self.begin(records.length())?;
        for record in records.each() {
            // `begin` has reserved space for all records.
            let fits = self.appender.push(record);
            assert!(fits.is_ok(), "a batch is as long as its records");
        }
        let tail = *self.appender.tail();
        let fields = SealFields {
            kind: kind as u8,
            term: self.term,
            index: tail.index + 1,
            first_sequence: tail.next_sequence,
            timestamp: self.next_timestamp(),
            commit_index: self.committed,
            digest_index: self.machine.last_index().0,
            digest: self.machine.digest(),
            feature_set_version: self.machine.features().set_version,
        };
        self.pause_ns = 0;
        let published = self.appender.seal(&fields);
        self.committed = published.index;
        let buffer = self.appender.buffer();
        buffer.publish_commit(published.index, published.end());
        let info = BatchInfo {
            kind,
            term: Term(fields.term),
            index: LogIndex(fields.index),
            first_sequence: Sequence(fields.first_sequence),
            record_count: records.count() as u32,
            timestamp: Timestamp(fields.timestamp),
            feature_set_version: fields.feature_set_version,
        };
        self.machine.apply(&info, records.bytes(), sink)?;
        Ok(published)
    }

    fn begin(&mut self, length: usize) -> Result<(), BuildError> {
        let max = self.appender.body_length_max();
        if length > max {
            return Err(BuildError::BatchTooLong { length, max });
        }
        if self.appender.begin(length).is_ok() {
            return Ok(());
        }
        self.drain()?;
        self.appender.begin(length).map_err(|_| BuildError::Stuck)
    }

    /// Writes the whole log to segments.
    pub fn drain(&mut self) -> Result<(), BuildError> {
        while !self.writer.is_drained() {
            let work = self.preparer.do_work() + self.writer.do_work()?;
            if work == 0 {
                std::thread::yield_now();
            }
        }
        Ok(())
    }

    /// Shuts down cleanly: flushes everything to disk, and records in the hard state that the log
    /// is complete.
    pub fn stop(mut self) -> Result<StateMachine, BuildError> {
        self.drain()?;
        self.writer.sync()?;
        let stopped = self.journal.stopped(self.committed);
        stopped.map_err(OpenError::from)?;
        let path = self.journal.buffer.path().to_owned();
        // Everything in the log buffer is in the segments now.
        let _ = std::fs::remove_file(path);
        Ok(self.machine)
    }

    /// Simulates `kill -9` under the policy `local`: batches not yet written to segments remain
    /// only in the log buffer.
    pub fn kill(self) -> StateMachine {
        self.machine
    }

    pub fn log_buffer(&self) -> &Arc<lockstep_journal::LogBuffer> {
        &self.journal.buffer
    }
}
