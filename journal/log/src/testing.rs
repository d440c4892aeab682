//! A small journal for the tests of several modules, which call its agents step by step.

use crate::RING_LENGTH_MIN;
use crate::directory::{AcknowledgementPolicy, FormatOptions, JournalDirectory, JournalMeta, OpenOptions};
use crate::log_buffer::{LogBufferOptions, Owner};
use crate::segment::{SegmentPreparer, SegmentSupply, prepare_now};
use crate::storage::{FileId, Storage};
use crate::writer::{JournalError, JournalWriter};
use crate::{Appender, ClusterId, JournalId, LogBuffer, LogBufferId, LogTail, Published, SealFields, TimelineId};
pub use lockstep_random::Random;
use std::sync::Arc;
use tempfile::TempDir;

pub const DATA_LENGTH: u64 = 16 << 10;

/// A directory on the build's file system, which is a disk even where `/tmp` is tmpfs.
pub fn disk_directory() -> TempDir {
    let test = std::env::current_exe().unwrap();
    tempfile::tempdir_in(test.parent().unwrap()).unwrap()
}

pub fn format_options(data_length: u64) -> FormatOptions {
    FormatOptions {
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([2; 16]),
        timeline_id: TimelineId([3; 16]),
        segment_data_length: data_length,
        created: 4,
    }
}

/// Options of a log buffer in `directory`, for the journal of [`format_options`].
pub fn log_buffer_options(directory: &TempDir, segment_data_length: u64) -> LogBufferOptions {
    LogBufferOptions {
        path: directory.path().join("buffer"),
        log_buffer_id: LogBufferId([5; 16]),
        owner: Owner { directory: directory.path().to_owned(), hard_state: FileId::default() },
        ring_length: RING_LENGTH_MIN,
        ring_length_min: RING_LENGTH_MIN,
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([2; 16]),
        segment_data_length,
        boot_id: crate::BootId::current().unwrap(),
    }
}

/// A formatted journal with all parts that a running node uses.
pub struct Harness<S: Storage> {
    pub meta: JournalMeta,
    pub storage: S,
    pub buffer: Arc<LogBuffer>,
    pub appender: Appender,
    pub writer: JournalWriter<S>,
    pub preparer: SegmentPreparer<S>,
    /// What was appended: each batch and its records.
    pub appended: Vec<(Published, Vec<u8>)>,
    pub term: u64,
    _directory: JournalDirectory<S>,
    pub ring_directory: TempDir,
}

impl<S: Storage> Harness<S> {
    pub fn new(storage: S, policy: AcknowledgementPolicy) -> Self {
        Self::with_length(storage, policy, DATA_LENGTH)
    }

    pub fn with_length(storage: S, policy: AcknowledgementPolicy, data_length: u64) -> Self {
        crate::directory::format(&storage, &format_options(data_length)).unwrap();
        let options = OpenOptions { policy, allow_volatile: true };
        let directory = JournalDirectory::open(storage.clone(), options).unwrap();
        let meta = *directory.meta();
        prepare_now(&storage, &meta, 0).unwrap();
        let ring_directory = tempfile::tempdir().unwrap();
        let options = log_buffer_options(&ring_directory, meta.segment_data_length);
        let buffer = LogBuffer::create(&options, &LogTail::EMPTY, &[]).unwrap();
        let appender = buffer.appender(meta.timeline_id).unwrap();
        let supply = SegmentSupply::new(1);
        let writer = JournalWriter::new(&directory, Arc::clone(&buffer), policy, Arc::clone(&supply));
        let preparer = SegmentPreparer::new(storage.clone(), meta, supply);
        Self {
            meta,
            storage,
            buffer,
            appender,
            writer,
            preparer,
            appended: Vec::new(),
            term: 1,
            _directory: directory,
            ring_directory,
        }
    }

    /// Appends one batch of one record per length, committing up to `commit_index`.
    pub fn append(&mut self, kind: u8, lengths: &[usize], commit_index: u64) -> Published {
        let total: usize = lengths.iter().sum();
        self.appender.begin(total).expect("the ring has space");
        let tail = *self.appender.tail();
        let mut body = Vec::with_capacity(total);
        for (at, length) in lengths.iter().enumerate() {
            let seed = tail.next_sequence + at as u64;
            let record: Vec<u8> = (0..*length).map(|byte| (seed * 31 + byte as u64) as u8 | 1).collect();
            self.appender.push(&record).unwrap();
            body.extend(record);
        }
        let published = self.appender.seal(&SealFields {
            kind,
            term: self.term,
            index: tail.index + 1,
            first_sequence: tail.next_sequence,
            timestamp: tail.timestamp + 1,
            commit_index,
            digest_index: 0,
            digest: 0,
            feature_set_version: 0,
        });
        self.appended.push((published, body));
        published
    }

    /// The current content of the log buffer's file.
    pub fn ring_file(&self) -> Vec<u8> {
        std::fs::read(self.ring_directory.path().join("buffer")).unwrap()
    }

    /// Runs writer and preparer until everything published is durable.
    pub fn drain(&mut self) -> Result<(), JournalError> {
        while !self.writer.is_drained() {
            self.preparer.do_work();
            if self.writer.do_work()? == 0 {
                std::thread::yield_now();
            }
        }
        while self.preparer.do_work() > 0 {}
        Ok(())
    }
}
