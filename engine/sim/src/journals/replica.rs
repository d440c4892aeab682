//! One replica: a journal on an in-memory disk, with the same parts as in a running node.

use crate::invariant::{Invariant, Violation};
use crate::random::Random;
use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, HardState, OpenOptions, format};
use lockstep_journal::journal::{Host, Journal, StartOptions};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::segment::{SegmentHeader, SegmentPreparer, segment_name};
use lockstep_journal::storage::MemoryStorage;
use lockstep_journal::writer::JournalWriter;
use lockstep_journal::{
    Appender, BootId, ClusterId, Follower, JournalId, LogBufferId, LogBufferReader, LogPosition, LogTail,
    RING_LENGTH_MIN, SealFields, TimelineId,
};
use std::fmt::Display;
use std::sync::Arc;
use tempfile::TempDir;

const DATA_LENGTH: u64 = 16 << 10;

/// A batch, as consensus has read it from the log buffer.
#[derive(Clone, Debug)]
pub struct Entry {
    bytes: Arc<[u8]>,
    pub end: LogTail,
}

/// The length of the common prefix of two logs, in batches. Comparing one batch is enough, because
/// each header has the checksum of the previous one.
pub fn common_prefix(one: &[Entry], other: &[Entry]) -> usize {
    let same = |count: &usize| *count == 0 || one[*count - 1].end == other[*count - 1].end;
    let shorter = one.len().min(other.len());
    (0..=shorter).rev().find(same).unwrap_or(0)
}

/// Every batch that any replica has applied. No replica may apply a different one at the same
/// index.
#[derive(Debug, Default)]
pub struct Committed {
    pub batches: Vec<Arc<[u8]>>,
    pub compared: u64,
}

impl Committed {
    fn apply(&mut self, replica: usize, index: usize, bytes: &[u8]) -> Result<(), Violation> {
        match self.batches.get(index - 1) {
            Some(known) if **known == *bytes => self.compared += 1,
            None if index == self.batches.len() + 1 => self.batches.push(bytes.into()),
            _ => {
                let what = format!("replica {replica} applies a batch {index} that differs from the committed one");
                return Err(Violation::new(Invariant::TotalOrder, what));
            }
        }
        Ok(())
    }
}

/// The volatile state of a replica, from a start to the next stop or crash.
struct Process {
    consensus: LogBufferReader,
    engine: LogBufferReader,
    follower: Follower,
    appender: Appender,
    writer: JournalWriter<MemoryStorage>,
    preparer: SegmentPreparer<MemoryStorage>,
    journal: Journal<MemoryStorage>,
}

pub struct Replica {
    number: usize,
    storage: MemoryStorage,
    policy: AcknowledgementPolicy,
    process: Option<Process>,
    pub log: Vec<Entry>,
    applied: usize,
    /// Until its log reaches this index, the replica neither votes nor counts towards a quorum.
    pub owed_index: u64,
    boots: u8,
    starts: u64,
    memory: TempDir,
}

fn refused(error: impl Display) -> Violation {
    Violation::new(Invariant::ExpectedExit, error)
}

impl Replica {
    /// Creates a replica with an empty journal.
    pub fn new(
        number: usize,
        seed: u64,
        policy: AcknowledgementPolicy,
        committed: &mut Committed,
    ) -> Result<Self, Violation> {
        let storage = MemoryStorage::new().deferring(seed);
        let options = FormatOptions {
            cluster_id: ClusterId([1; 16]),
            journal_id: JournalId([number as u8 + 1; 16]),
            timeline_id: TimelineId([1; 16]),
            segment_data_length: DATA_LENGTH,
            created: 0,
        };
        format(&storage, &options).map_err(refused)?;
        let mut replica = Self {
            number,
            storage,
            policy,
            process: None,
            log: Vec::new(),
            applied: 0,
            owed_index: 0,
            boots: 1,
            starts: 0,
            memory: crate::machine::memory_directory().map_err(refused)?,
        };
        replica.start(committed)?;
        Ok(replica)
    }

    fn start(&mut self, committed: &mut Committed) -> Result<(), Violation> {
        self.starts += 1;
        let mut log_buffer_id = [0; 16];
        log_buffer_id[..8].copy_from_slice(&self.starts.to_le_bytes());
        let options = StartOptions {
            open: OpenOptions { policy: self.policy, allow_volatile: true },
            host: Some(Host {
                boot_id: BootId([self.boots; 16]),
                log_buffer_id: LogBufferId(log_buffer_id),
                log_buffer_directory: self.memory.path().to_owned(),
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
        let journal = Journal::open(&self.storage, &options).map_err(refused)?;
        self.replay(&journal, committed)?;
        let buffer = Arc::clone(&journal.buffer);
        let consensus = buffer.reader().map_err(refused)?;
        let engine = buffer.committed_reader().map_err(refused)?;
        let mut follower = buffer.follower().map_err(refused)?;
        let timeline_id = journal.directory.meta().timeline_id;
        let mut appender = buffer.appender(timeline_id).map_err(refused)?;
        appender.deactivate();
        follower.resume().map_err(refused)?;
        self.process = Some(Process {
            consensus,
            engine,
            follower,
            appender,
            writer: journal.writer(),
            preparer: journal.preparer(),
            journal,
        });
        self.read(committed)
    }

    /// Applies the committed log from its beginning, as a start does.
    fn replay(&mut self, journal: &Journal<MemoryStorage>, committed: &mut Committed) -> Result<(), Violation> {
        self.log.clear();
        self.applied = 0;
        let mut reader = journal.reader(LogTail::EMPTY);
        while let Some(batch) = reader.next_batch().map_err(refused)? {
            self.applied += 1;
            committed.apply(self.number, self.applied, batch.bytes())?;
            let end = LogTail::after(&batch.header, batch.position);
            let bytes = batch.bytes().into();
            self.log.push(Entry { bytes, end });
        }
        self.owed_index = journal.recovery.owed_index;
        Ok(())
    }

    /// Kills the process. Batches that are not on disk survive in the log buffer.
    pub fn kill(&mut self, committed: &mut Committed) -> Result<(), Violation> {
        self.process = None;
        self.start(committed)
    }

    /// Stops cleanly: the disk has the whole log, committed or not, and the hard state records
    /// that.
    pub fn stop(&mut self, committed: &mut Committed) -> Result<(), Violation> {
        self.drain()?;
        let commit_index = self.commit_index();
        let process = self.process();
        process.writer.sync().map_err(refused)?;
        process.journal.stopped(commit_index).map_err(refused)?;
        self.process = None;
        self.start(committed)
    }

    /// Cuts the power. The log buffer is lost too, and any part of the unsynced data.
    pub fn cut_power(&mut self, random: &mut Random, committed: &mut Committed) -> Result<(), Violation> {
        self.process = None;
        self.storage = self.storage.power_cut(|| random.happens(50));
        self.memory = crate::machine::memory_directory().map_err(refused)?;
        self.boots = self.boots.wrapping_add(1).max(1);
        self.start(committed)
    }

    fn process(&mut self) -> &mut Process {
        let Some(process) = &mut self.process else {
            unreachable!("a replica is down only while it starts");
        };
        process
    }

    fn buffer(&self) -> &lockstep_journal::LogBuffer {
        let Some(process) = &self.process else {
            unreachable!("a replica is down only while it starts");
        };
        &process.journal.buffer
    }

    pub fn tail(&self) -> LogTail {
        self.end_of(self.log.len())
    }

    /// The end of the log after batch `index`.
    pub fn end_of(&self, index: usize) -> LogTail {
        match index {
            0 => LogTail::EMPTY,
            _ => self.log[index - 1].end,
        }
    }

    pub fn commit_index(&self) -> u64 {
        self.buffer().commit_index()
    }

    /// Whether a power cut removed batches that this replica may have acknowledged. It must catch
    /// up first.
    pub fn must_catch_up(&self) -> bool {
        (self.log.len() as u64) < self.owed_index
    }

    /// How many batches count as stored under this replica's policy.
    pub fn stored(&self) -> usize {
        if self.must_catch_up() {
            return 0;
        }
        let stored = match self.policy {
            AcknowledgementPolicy::Durable => self.buffer().durable_position(),
            _ => self.buffer().published_position(),
        };
        self.log.partition_point(|entry| entry.end.position <= stored)
    }

    /// Consensus reads new batches from the log buffer, and the engine applies the committed ones.
    pub fn read(&mut self, committed: &mut Committed) -> Result<(), Violation> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        while let Some(batch) = process.consensus.next_published() {
            let index = batch.header.index as usize;
            // After a truncation, the log continues at a lower index.
            self.log.truncate(index - 1);
            if index != self.log.len() + 1 {
                let what = format!("replica {}: batch {index} follows a gap", self.number);
                return Err(Violation::new(Invariant::TotalOrder, what));
            }
            let end = LogTail::after(&batch.header, batch.position);
            let bytes = batch.bytes().into();
            self.log.push(Entry { bytes, end });
        }
        process.consensus.release();
        while let Some(batch) = process.engine.next_committed() {
            self.applied += 1;
            committed.apply(self.number, self.applied, batch.bytes())?;
        }
        process.engine.release();
        Ok(())
    }

    /// Runs a few duty cycles of the journal's agents.
    pub fn write(&mut self, random: &mut Random) -> Result<(), Violation> {
        let cycles = random.below(12);
        let process = self.process();
        for _ in 0..cycles {
            process.preparer.do_work();
            process.writer.do_work().map_err(refused)?;
        }
        Ok(())
    }

    /// Runs the journal until the disk has everything.
    pub fn drain(&mut self) -> Result<(), Violation> {
        let process = self.process();
        while !process.writer.is_drained() {
            process.preparer.do_work();
            process.writer.do_work().map_err(refused)?;
            process.follower.poll_truncated();
            process.consensus.release();
        }
        Ok(())
    }

    /// Stores the commit index, but never beyond the durable part of the log.
    pub fn store_hard_state(&mut self) -> Result<(), Violation> {
        let durable = self.buffer().durable_position();
        let on_disk = |entry: &Entry| entry.end.position <= durable;
        let stored = self.log.partition_point(on_disk) as u64;
        let commit_index = self.commit_index().min(stored);
        let hard_state = &mut self.process().journal.hard_state;
        let state = *hard_state.state();
        let commit_index = state.commit_index.max(commit_index);
        let state = HardState { commit_index, ..state };
        hard_state.store(&state).map_err(refused)
    }

    /// Becomes the leader, and appends from the end of the log as consensus has read it.
    pub fn lead(&mut self) -> Result<(), Violation> {
        let end = self.tail();
        let process = self.process();
        assert!(process.follower.deactivate(), "no truncation is in progress");
        let tail = process.appender.resume_at(end.index, end.position);
        if tail.map_err(refused)? == end {
            Ok(())
        } else {
            Err(Violation::new(Invariant::TotalOrder, "a new leader's appender does not resume at the end of its log"))
        }
    }

    pub fn follow(&mut self) -> Result<(), Violation> {
        let process = self.process();
        process.appender.deactivate();
        process.follower.resume().map(drop).map_err(refused)
    }

    /// Appends a batch as the leader. Returns false if the log buffer is full. It reserves more
    /// space than it needs, so the log has gaps that a follower cannot compute.
    pub fn append(&mut self, term: u64, random: &mut Random) -> bool {
        let commit_index = self.commit_index();
        let appender = &mut self.process().appender;
        if appender.begin(8 * (1 + random.below(1000) as usize)).is_err() {
            return false;
        }
        for _ in 0..random.below(4) {
            let length = 8 * (1 + random.below(60) as usize);
            // A record that does not fit is left out.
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
        true
    }

    /// Appends the leader's batches until the log buffer is full.
    pub fn take(&mut self, batches: Vec<Entry>) {
        let follower = &mut self.process().follower;
        for entry in batches {
            if follower.append(&entry.bytes).is_err() {
                break;
            }
        }
    }

    /// Whether the truncation has finished.
    pub fn poll_truncated(&mut self) -> bool {
        self.process().follower.poll_truncated()
    }

    /// Starts truncating the log after its first `count` batches.
    pub fn truncate(&mut self, count: usize) -> Result<(), Violation> {
        let end = self.end_of(count);
        self.process().follower.truncate(&end).map_err(refused)?;
        self.log.truncate(count);
        Ok(())
    }

    pub fn commit(&mut self, index: u64) {
        let end = self.end_of(index as usize);
        if index > self.commit_index() {
            self.buffer().publish_commit(index, end.position);
        }
    }

    fn segments(&self) -> impl Iterator<Item = Vec<u8>> {
        let count = self.tail().position.0.div_ceil(DATA_LENGTH);
        (0..count).map(|number| self.storage.get(&segment_name(number)).unwrap_or_default())
    }

    /// The headers of the segments that the log has reached, without the journal id.
    pub fn segment_headers(&self) -> Vec<Option<SegmentHeader>> {
        let header = |file: Vec<u8>| {
            let header = SegmentHeader::decode(&file).ok()?;
            let journal_id = JournalId::ZERO;
            Some(SegmentHeader { journal_id, ..header })
        };
        self.segments().map(header).collect()
    }

    /// The log on disk from its beginning to its end, with gaps.
    pub fn log_on_disk(&self) -> Vec<u8> {
        let LogPosition(end) = self.tail().position;
        let data = |file: Vec<u8>| file.into_iter().skip(lockstep_journal::BLOCK_LENGTH as usize);
        self.segments().flat_map(data).take(end as usize).collect()
    }
}
