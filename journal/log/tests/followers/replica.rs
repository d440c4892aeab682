//! One replica: a journal on an in-memory disk, with the same parts as in a running node.

use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, OpenOptions, format};
use lockstep_journal::journal::{Host, Journal, StartOptions};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::segment::{SegmentHeader, SegmentPreparer, segment_name};
use lockstep_journal::storage::MemoryStorage;
use lockstep_journal::writer::JournalWriter;
use lockstep_journal::{
    Appender, BootId, ClusterId, Follower, JournalId, LogBufferId, LogBufferReader, LogTail, RING_LENGTH_MIN,
    SealFields, TimelineId,
};
pub use lockstep_random::Random;
use tempfile::TempDir;

pub const DATA_LENGTH: u64 = 16 << 10;

/// A batch, as consensus has read it from the log buffer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub bytes: Vec<u8>,
    pub end: LogTail,
}

pub struct Process {
    pub journal: Journal<MemoryStorage>,
    pub consensus: LogBufferReader,
    pub engine: LogBufferReader,
    pub follower: Follower,
    pub appender: Appender,
    pub writer: JournalWriter<MemoryStorage>,
    pub preparer: SegmentPreparer<MemoryStorage>,
}

pub struct Replica {
    pub storage: MemoryStorage,
    pub process: Option<Process>,
    /// The log as consensus sees it.
    pub log: Vec<Entry>,
    /// Batches that the engine has applied.
    pub applied: Vec<Vec<u8>>,
    pub policy: AcknowledgementPolicy,
    /// Until its log reaches this index, the replica neither votes nor counts towards commits.
    pub owed_index: u64,
    starts: u8,
    directory: TempDir,
}

impl Replica {
    pub fn new(id: u8, seed: u64, policy: AcknowledgementPolicy) -> Self {
        let storage = MemoryStorage::new().deferring(seed);
        let options = FormatOptions {
            cluster_id: ClusterId([1; 16]),
            journal_id: JournalId([id; 16]),
            timeline_id: TimelineId([3; 16]),
            segment_data_length: DATA_LENGTH,
            created: id.into(),
        };
        format(&storage, &options).unwrap();
        let mut replica = Self {
            storage,
            process: None,
            log: Vec::new(),
            applied: Vec::new(),
            policy,
            owed_index: 0,
            starts: 0,
            directory: tempfile::tempdir().unwrap(),
        };
        replica.start();
        replica
    }

    pub fn start(&mut self) {
        self.starts += 1;
        let options = StartOptions {
            open: OpenOptions { policy: self.policy, allow_volatile: true },
            host: Some(Host {
                boot_id: BootId::current().unwrap(),
                log_buffer_id: LogBufferId([self.starts; 16]),
                log_buffer_directory: self.directory.path().to_owned(),
            }),
            log_buffer_path: None,
            ring_length: RING_LENGTH_MIN,
            ring_length_min: RING_LENGTH_MIN,
            from: LogTail::EMPTY,
            witness_index: 0,
            held_sequence: u64::MAX,
            has_backup: false,
            commit_mode: CommitMode::Cluster,
        };
        let journal = Journal::open(&self.storage, &options).unwrap();
        self.replay(&journal);
        let buffer = &journal.buffer;
        let consensus = buffer.reader().unwrap();
        let engine = buffer.committed_reader().unwrap();
        let mut follower = buffer.follower().unwrap();
        let mut appender = buffer.appender(journal.directory.meta().timeline_id).unwrap();
        appender.deactivate();
        follower.resume().unwrap();
        self.process = Some(Process {
            consensus,
            engine,
            follower,
            appender,
            writer: journal.writer(),
            preparer: journal.preparer(),
            journal,
        });
    }

    /// Applies the committed log from its beginning, as a start does.
    fn replay(&mut self, journal: &Journal<MemoryStorage>) {
        (self.log, self.applied) = (Vec::new(), Vec::new());
        let mut reader = journal.reader(LogTail::EMPTY);
        while let Some(batch) = reader.next_batch().unwrap() {
            let bytes = batch.bytes().to_vec();
            let end = LogTail::after(&batch.header, batch.position);
            self.applied.push(bytes.clone());
            self.log.push(Entry { bytes, end });
        }
        self.owed_index = journal.recovery.owed_index;
    }

    /// Kills and restarts the process. What was not submitted to the disk is only in the log
    /// buffer.
    pub fn kill(&mut self) {
        self.process = None;
        self.start();
        self.read();
    }

    /// A clean stop: the disk has the whole log, committed or not, and the hard state records that.
    pub fn stop(&mut self) {
        self.drain();
        let process = self.process();
        process.writer.sync().unwrap();
        let commit_index = process.journal.buffer.commit_index();
        process.journal.stopped(commit_index).unwrap();
        self.process = None;
    }

    pub fn stop_and_start(&mut self) {
        self.stop();
        let log = std::mem::take(&mut self.log);
        self.start();
        let recovery = &self.process().journal.recovery;
        assert_eq!(recovery.is_clean_stop(), !log.is_empty());
        self.read();
        assert!(self.log == log, "a clean stop changed the log");
    }

    /// The machine loses power: the log buffer is gone, and any part of the unsynced data.
    pub fn cut_power(&mut self, random: &mut Random) {
        self.process = None;
        self.storage = self.storage.power_cut(|| random.below(2) == 0);
        let buffer = self.directory.path().join(format!("lockstep-{}.log", LogBufferId([self.starts; 16])));
        std::fs::remove_file(buffer).unwrap();
        self.start();
        self.read();
    }

    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the replica is running")
    }

    pub fn tail(&self) -> LogTail {
        self.log.last().map_or(LogTail::EMPTY, |entry| entry.end)
    }

    /// The end of the log after batch `index`.
    pub fn end_of(&self, index: u64) -> LogTail {
        match index {
            0 => LogTail::EMPTY,
            _ => self.log[index as usize - 1].end,
        }
    }

    /// Consensus reads new batches from the log buffer, and the engine applies the committed ones.
    pub fn read(&mut self) {
        let process = self.process.as_mut().unwrap();
        while let Some(batch) = process.consensus.next_published() {
            // After a truncation, the first replacement batch has a lower index.
            self.log.truncate(batch.header.index as usize - 1);
            assert_eq!(batch.header.index, self.log.len() as u64 + 1);
            let end = LogTail::after(&batch.header, batch.position);
            let bytes = batch.bytes().to_vec();
            self.log.push(Entry { bytes, end });
        }
        process.consensus.release();
        while let Some(batch) = process.engine.next_committed() {
            assert_eq!(batch.header.index, self.applied.len() as u64 + 1);
            self.applied.push(batch.bytes().to_vec());
        }
        process.engine.release();
    }

    /// Runs a few duty cycles of the journal's agents.
    pub fn write(&mut self, random: &mut Random) {
        let cycles = random.below(12);
        let process = self.process();
        for _ in 0..cycles {
            process.preparer.do_work();
            process.writer.do_work().unwrap();
        }
    }

    pub fn drain(&mut self) {
        let process = self.process();
        while !process.writer.is_drained() {
            process.preparer.do_work();
            process.writer.do_work().unwrap();
            process.follower.poll_truncated();
            process.consensus.next_until(lockstep_journal::LogPosition(0));
        }
    }

    /// Becomes the leader. Consensus names the end of the log.
    pub fn lead(&mut self) {
        let end = self.tail();
        let process = self.process();
        assert!(process.follower.deactivate());
        let tail = process.appender.resume_at(end.index, end.position).unwrap();
        assert_eq!(tail, end);
    }

    pub fn follow(&mut self) {
        let process = self.process();
        process.appender.deactivate();
        process.follower.resume().unwrap();
    }

    /// Appends a batch as a leader. It reserves more space than it needs, which leaves gaps that
    /// cannot be derived.
    pub fn append(&mut self, term: u64, random: &mut Random) {
        let commit_index = self.process().journal.buffer.commit_index();
        let appender = &mut self.process().appender;
        let reserved = 8 * (1 + random.below(1000) as usize);
        if appender.begin(reserved).is_err() {
            return;
        }
        for _ in 0..random.below(4) {
            let length = 8 * (1 + random.below(60) as usize);
            let _ = appender.push(&vec![random.next() as u8 | 1; length]);
        }
        let tail = *appender.tail();
        appender.seal(&SealFields {
            kind: 1,
            term,
            index: tail.index + 1,
            first_sequence: tail.next_sequence,
            timestamp: tail.timestamp + 1 + random.below(100),
            commit_index,
            digest_index: 0,
            digest: 0,
            feature_set_version: 0,
        });
        self.read();
    }

    /// Appends a leader's batches as a follower.
    pub fn receive(&mut self, batches: &[Entry]) {
        for entry in batches {
            self.process().follower.append(&entry.bytes).unwrap();
        }
        self.read();
    }

    pub fn commit(&mut self, index: u64) {
        let end = self.end_of(index);
        let buffer = &self.process().journal.buffer;
        if index > buffer.commit_index() {
            buffer.publish_commit(index, end.position);
        }
        self.read();
    }

    /// Header blocks of the segments that the log has reached, without the journal id.
    pub fn segment_headers(&self) -> Vec<SegmentHeader> {
        let segments = 0..self.tail().position.0.div_ceil(DATA_LENGTH);
        let header = |number| SegmentHeader {
            journal_id: JournalId([0; 16]),
            ..SegmentHeader::decode(&self.storage.get(&segment_name(number)).unwrap()).unwrap()
        };
        segments.map(header).collect()
    }

    /// The log on disk from its beginning to its end, with gaps.
    pub fn log_on_disk(&self) -> Vec<u8> {
        let end = self.tail().position.0;
        let segments = 0..end.div_ceil(DATA_LENGTH);
        let mut log: Vec<u8> =
            segments.flat_map(|number| self.storage.get(&segment_name(number)).unwrap()[4096..].to_vec()).collect();
        log.truncate(end as usize);
        log
    }
}
