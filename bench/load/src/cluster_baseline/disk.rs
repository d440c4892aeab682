//! The writes of a baseline replica: the journal's sizes, flags and timing, but to one zero-filled file that is
//! overwritten in a circle.

use super::Policy;
use crate::journal::{append, create_journal};
use anyhow::Result;
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{DirectFile, DirectLane, DirectStorage, LogBytes, Storage, WriteLane};
use lockstep_journal::{BLOCK_LENGTH, LogBuffer, LogPosition};
use lockstep_net::WaitSet;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The content of the writes. A virtual disk may treat zeros specially.
pub(super) const FILLER: u8 = 0x5a;
/// The memory from which the file is written, and so the longest write.
const RING_LENGTH: u64 = 4 << 20;
/// Under `replicated`, a node writes when it has this many bytes, or after this time.
const LAZY_BYTES: u64 = 256 << 10;
const LAZY_TIME: Duration = Duration::from_millis(50);

pub(super) struct Disk {
    policy: Policy,
    lane: DirectLane,
    file: DirectFile,
    file_length: u64,
    memory: Arc<LogBuffer>,
    /// The end of the log.
    pub appended: u64,
    submitted: u64,
    written: u64,
    submitted_at: Instant,
}

impl Disk {
    pub fn create(dir: &Path, policy: Policy, file_length: u64) -> Result<Self> {
        let (journal, memory) = create_journal(dir, file_length, RING_LENGTH)?;
        std::fs::remove_file(memory.path())?;
        let mut appender = memory.appender(journal.meta().timeline_id)?;
        let body = vec![FILLER; 64 << 10];
        while append(&mut appender, &body, body.len()) {}
        let storage = DirectStorage::at(dir);
        Ok(Self {
            policy,
            lane: storage.lane(Arc::clone(&memory))?,
            file: storage.open(&segment_name(0), policy.of_journal().write_mode())?,
            file_length,
            memory,
            appended: 0,
            submitted: 0,
            written: 0,
            submitted_at: Instant::now(),
        })
    }

    /// The position up to which this replica counts towards a quorum.
    pub fn poll_acknowledged(&mut self) -> Result<u64> {
        if let Some(completion) = self.lane.poll()? {
            completion.result?;
            self.written = self.submitted;
        }
        Ok(if self.policy == Policy::Durable { self.written } else { self.appended })
    }

    /// Starts the next write if one is due and none is in flight. Returns the work count.
    pub fn submit(&mut self) -> Result<usize> {
        let pending = self.appended - self.submitted;
        let is_due =
            || self.policy == Policy::Durable || pending >= LAZY_BYTES || self.submitted_at.elapsed() >= LAZY_TIME;
        if self.written < self.submitted || pending == 0 || !is_due() {
            return Ok(0);
        }
        // The last block of the previous write is written again, unless it was full.
        let begin = self.written - self.written % BLOCK_LENGTH;
        let offset = begin % self.file_length;
        let length =
            (self.appended - begin).next_multiple_of(BLOCK_LENGTH).min(RING_LENGTH).min(self.file_length - offset);
        self.lane.submit_write(&self.file, offset, LogBytes::new(&self.memory, LogPosition(begin), length), 0)?;
        (self.submitted, self.submitted_at) = (self.appended.min(begin + length), Instant::now());
        Ok(1)
    }

    pub fn prepare_wait(&mut self, wait: &mut WaitSet) {
        if !self.lane.prepare_wait(wait.waker().as_fd()) {
            wait.skip();
        }
    }
}
