//! The log buffer: the newest part of the log, as a ring in shared memory that survives the process.
//!
//! The sequencer's [`Appender`] builds batches in it. The engine, replication and the journal's writer read them there
//! without a copy. Space is reused only when all of them have finished with it, and a directory never uses the log
//! buffer of another directory. The layout is in docs/reference/journal-format.md, "Log buffer".

mod appender;
mod error;
mod follower;
mod head;
mod layout;
mod lossy;
mod mapping;
mod observed;
mod owner;
mod pages;
mod previous;
mod reader;
mod truncation;

pub use appender::{Appender, BatchFull, Full, Published, SealFields};
pub use error::LogBufferError;
pub use follower::{FollowError, Follower, TruncateError};
pub use head::ResumeError;
pub use layout::{CONSUMERS_MAX, Identity};
pub use lossy::{LossyReader, Overrun};
pub use observed::{ObservedLogBuffer, list};
pub use owner::Owner;
pub use pages::RingMemory;
pub use previous::{LogBufferImage, PreviousLogBuffer};
pub use reader::LogBufferReader;
pub(crate) use truncation::{Step, Truncation};

use crate::primitives::position::{BLOCK_LENGTH, RING_LENGTH_MAX, RING_LENGTH_MIN};
use crate::primitives::position::{SEGMENT_DATA_LENGTH_MAX, SEGMENT_DATA_LENGTH_MIN};
use crate::{BootId, ClusterId, JournalId, LogBufferId, LogPosition, LogTail};
use head::{End, Head};
use layout::{COMMIT_INDEX, COMMIT_POSITION, DURABLE_POSITION, FREED_POSITION};
use layout::{PUBLISHED_INDEX, PUBLISHED_POSITION};
use mapping::{Mapping, RingReader, RingWriter};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// The default directory of log buffers.
pub const DEFAULT_DIRECTORY: &str = "/dev/shm";

/// The settings of a new log buffer.
#[derive(Clone, Debug)]
pub struct LogBufferOptions {
    /// Path of the file, normally in `/dev/shm`.
    pub path: PathBuf,
    /// A new random id for this initialisation.
    pub log_buffer_id: LogBufferId,
    /// The journal directory that the log buffer belongs to.
    pub owner: Owner,
    /// A power of two from [`RING_LENGTH_MIN`] to [`RING_LENGTH_MAX`], bytes.
    pub ring_length: u64,
    /// The smallest acceptable ring in bytes, if the file system has no space for `ring_length`. A
    /// power of two.
    pub ring_length_min: u64,
    /// The journal's cluster id.
    pub cluster_id: ClusterId,
    /// The journal's id.
    pub journal_id: JournalId,
    /// Bytes of log per segment.
    pub segment_data_length: u64,
    /// The current boot. A later start ignores a log buffer of another boot.
    pub boot_id: BootId,
}

/// A log buffer in use by this process. Share it as `Arc`; each agent takes its own handle from it.
#[derive(Debug)]
pub struct LogBuffer {
    mapping: Arc<Mapping>,
    identity: Identity,
    /// The end of the log when this was created.
    tail: LogTail,
    /// Where readers start: the end of the batches that were known to be committed at creation.
    committed: LogPosition,
    memory: RingMemory,
    path: PathBuf,
    appender_taken: AtomicBool,
    follower_taken: AtomicBool,
    /// Where the log ends while neither appender nor follower is active.
    idle_end: Mutex<Option<End>>,
    truncation: Truncation,
    consumers_taken: AtomicUsize,
    /// Holds the lock on the file until the last handle is gone.
    file: File,
}

impl LogBuffer {
    /// The default path of the log buffer with this id. Each initialisation has a new id, so two journal directories
    /// never share a path, even if one is a copy of the other.
    pub fn default_path(log_buffer_id: LogBufferId) -> PathBuf {
        Self::path_in(Path::new(DEFAULT_DIRECTORY), log_buffer_id)
    }

    /// Like [`Self::default_path`], in another directory.
    pub(crate) fn path_in(directory: &Path, log_buffer_id: LogBufferId) -> PathBuf {
        directory.join(format!("lockstep-{log_buffer_id}.log"))
    }

    /// Creates a log buffer, or initialises this directory's own again, so that the log continues after `tail`.
    ///
    /// `prefix` holds the log's bytes from the start of the block that contains `tail.position` up to that position.
    /// The batches of an existing buffer are lost, so recovery must have saved them before. A buffer of another
    /// directory is refused, and so is one with committed batches that are missing from the log up to `tail`. All
    /// memory is reserved first: too little memory gives an error or a shorter ring, never a SIGBUS.
    pub fn create(options: &LogBufferOptions, tail: &LogTail, prefix: &[u8]) -> Result<Arc<Self>, LogBufferError> {
        Self::create_with_end(options, tail, tail, prefix)
    }

    /// Like [`Self::create`], for a replica whose log is known to be committed only up to
    /// `committed`. The batches from there up to `tail` are republished. `bytes` begin with the
    /// block that holds the end of `committed`.
    pub fn create_with_end(
        options: &LogBufferOptions,
        committed: &LogTail,
        tail: &LogTail,
        bytes: &[u8],
    ) -> Result<Arc<Self>, LogBufferError> {
        let options = &with_capacity_for(options, bytes.len() as u64);
        check_lengths(options)?;
        let previous = PreviousLogBuffer::open_or_create(&options.path)?;
        previous.refuse_foreign(options.journal_id, &options.owner, options.boot_id)?;
        previous.refuse_unsaved(tail, options.boot_id)?;
        let (file, path) = previous.into_file();
        let failed = |operation, source| LogBufferError::io(operation, &path, &source);
        let reserved = reserve(&file, options).inspect_err(|_| {
            // The file would waste shared memory. Its batches are already in the log.
            let _ = std::fs::remove_file(&path);
        });
        let (ring_length, memory) = reserved.map_err(|error| failed("reserve", error))?;
        let identity = Identity {
            cluster_id: options.cluster_id,
            journal_id: options.journal_id,
            log_buffer_id: options.log_buffer_id,
            boot_id: options.boot_id,
            ring_length,
            segment_data_length: options.segment_data_length,
            base_position: committed.position,
            process: std::process::id(),
            ring_offset: layout::ring_offset(ring_length) as u32,
            hard_state: options.owner.hard_state,
        };
        let directory = layout::encode_directory(&options.owner.directory);
        file.write_all_at(&directory, layout::DIRECTORY as u64).map_err(|error| failed("write", error))?;
        let mut mapping = Mapping::new(&file, &identity).map_err(|e| failed("map", e))?;
        mapping.initialise(&identity.encode(), committed, tail, bytes);
        Ok(Arc::new(Self {
            mapping: Arc::new(mapping),
            identity,
            tail: *tail,
            committed: committed.position,
            memory,
            path,
            appender_taken: AtomicBool::new(false),
            follower_taken: AtomicBool::new(false),
            idle_end: Mutex::new(Some(End { tail: *tail, timeline_id: None })),
            truncation: Truncation::default(),
            consumers_taken: AtomicUsize::new(0),
            file,
        }))
    }

    /// The identity in the header block.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the ring is locked in memory. If not, raise the limit `memlock` (`ulimit -l`).
    pub fn memory_locked(&self) -> bool {
        self.mapping.memory_locked()
    }

    /// The kind of memory pages that the ring uses.
    pub fn memory(&self) -> RingMemory {
        self.memory
    }

    /// Returns the sequencer's handle, which can write at once. Call it only once, after all readers and the follower
    /// were taken.
    pub fn appender(self: &Arc<Self>, timeline_id: crate::TimelineId) -> Result<Appender, LogBufferError> {
        if self.appender_taken.swap(true, Ordering::AcqRel) {
            return Err(LogBufferError::AppenderTaken);
        }
        let mut head = self.head(timeline_id);
        // If a follower is active, this fails, and the appender starts with `resume_at`.
        let _ = head.activate(None);
        Ok(Appender::new(head))
    }

    /// Returns the handle that appends a leader's batches on a replica. Call it only once, after
    /// all readers and before the appender; [`Follower::resume`] activates it. From now on the ring
    /// retains all uncommitted batches.
    pub fn follower(self: &Arc<Self>) -> Result<Follower, LogBufferError> {
        let too_late = self.appender_taken.load(Ordering::Acquire);
        if too_late || self.follower_taken.swap(true, Ordering::AcqRel) {
            return Err(LogBufferError::AppenderTaken);
        }
        self.mapping.keep_uncommitted();
        Ok(Follower::new(self.head(crate::TimelineId::ZERO)))
    }

    /// Limits the bytes of uncommitted batches that the appender adds. A leader with a larger ring
    /// than its peers could otherwise write a log that they cannot hold, and nothing would ever be
    /// committed.
    pub fn set_uncommitted_max(&self, bytes: u64) {
        self.mapping.set_uncommitted_max(bytes);
    }

    fn head(self: &Arc<Self>, timeline_id: crate::TimelineId) -> Head {
        let writer = RingWriter::new(Arc::clone(&self.mapping));
        Head::new(Arc::clone(self), writer, timeline_id)
    }

    /// Returns a consumer's handle, which starts where the log of this buffer starts. Take all readers before the
    /// appender: later, their first batches could be overwritten.
    ///
    /// It also reads uncommitted batches. In a cluster, these are truncated only after the consumer
    /// has released them.
    pub fn reader(self: &Arc<Self>) -> Result<LogBufferReader, LogBufferError> {
        self.new_reader(false)
    }

    /// Like [`Self::reader`], for a consumer that reads only committed batches. A truncation never
    /// waits for it.
    pub fn committed_reader(self: &Arc<Self>) -> Result<LogBufferReader, LogBufferError> {
        self.new_reader(true)
    }

    fn new_reader(self: &Arc<Self>, committed_only: bool) -> Result<LogBufferReader, LogBufferError> {
        let taken = |flag: &AtomicBool| flag.load(Ordering::Acquire);
        if taken(&self.appender_taken) || taken(&self.follower_taken) {
            return Err(LogBufferError::AppenderTaken);
        }
        let slot = self.consumers_taken.fetch_add(1, Ordering::AcqRel);
        if slot >= CONSUMERS_MAX {
            return Err(LogBufferError::TooManyConsumers);
        }
        let mapping = Arc::clone(&self.mapping);
        let begin = self.committed;
        let reader = RingReader::new(mapping, slot, begin, committed_only);
        Ok(LogBufferReader::new(reader, self.identity.segment_data_length))
    }

    /// The end of the last batch that is complete and visible to readers.
    #[inline]
    pub fn published_position(&self) -> LogPosition {
        self.position(PUBLISHED_POSITION)
    }

    /// Index of the last published batch. It is never older than a [`Self::published_position`] that was read before.
    pub fn published_index(&self) -> u64 {
        self.mapping.counter(PUBLISHED_INDEX).load(Ordering::Acquire)
    }

    /// Everything before this position is in the segments. It may be inside a batch.
    #[inline]
    pub fn durable_position(&self) -> LogPosition {
        self.position(DURABLE_POSITION)
    }

    /// The end of the last batch that is known to be committed.
    pub fn commit_position(&self) -> LogPosition {
        self.position(COMMIT_POSITION)
    }

    /// Index of the last committed batch. It is never older than a [`Self::commit_position`] that was read before.
    pub fn commit_index(&self) -> u64 {
        self.mapping.counter(COMMIT_INDEX).load(Ordering::Acquire)
    }

    /// Everything before this position may have been overwritten.
    pub fn freed_position(&self) -> LogPosition {
        self.position(FREED_POSITION)
    }

    /// Marks all batches up to `index`, which ends at `position`, as committed. Only consensus calls this.
    ///
    /// Panics if the position is below the commit position or beyond the published one.
    #[inline]
    pub fn publish_commit(&self, index: u64, position: LogPosition) {
        assert!(position >= self.commit_position(), "the commit position must not decrease");
        assert!(position <= self.published_position(), "cannot commit unpublished batches");
        let until = match self.truncation.step() {
            Step::None => position,
            _ => self.truncation.end(),
        };
        assert!(position <= until, "cannot commit truncated batches");
        self.mapping.counter(COMMIT_INDEX).store(index, Ordering::Release);
        self.mapping.counter(COMMIT_POSITION).store(position.0, Ordering::Release);
    }

    /// Marks everything before `position` as stored in the segments. Only the journal's writer calls this.
    ///
    /// It is public for benchmarks and simulations without a disk, which replace that writer.
    pub fn publish_durable(&self, position: LogPosition) {
        assert!(position >= self.durable_position(), "the durable position must not decrease");
        assert!(position <= self.published_position(), "only published bytes are durable");
        self.mapping.counter(DURABLE_POSITION).store(position.0, Ordering::Release);
    }

    /// Lowers the durable position to `end` for a truncation. The journal's writer calls it once no
    /// write is in flight.
    pub(crate) fn lower_durable(&self, end: LogPosition) {
        let durable = self.durable_position().min(end);
        self.mapping.counter(DURABLE_POSITION).store(durable.0, Ordering::Release);
    }

    /// Whether a truncation is in progress. The journal's writer must run for it to complete.
    #[inline]
    pub fn is_truncating(&self) -> bool {
        self.truncation.step() != Step::None
    }

    pub(crate) fn truncation(&self) -> &Truncation {
        &self.truncation
    }

    /// The address of bytes in the ring, for a write by the kernel. It is valid as long as this value.
    pub(crate) fn pointer(&self, position: LogPosition, length: u64) -> *const u8 {
        self.mapping.pointer(position, length)
    }

    fn position(&self, offset: usize) -> LogPosition {
        LogPosition(self.mapping.counter(offset).load(Ordering::Acquire))
    }
}

/// Grows the ring to at least twice the uncommitted tail, which stays in it until it is committed
/// or truncated.
fn with_capacity_for(options: &LogBufferOptions, end: u64) -> LogBufferOptions {
    let least = match end {
        0..=BLOCK_LENGTH => 0,
        _ => (2 * end).next_power_of_two(),
    };
    LogBufferOptions {
        ring_length: options.ring_length.max(least),
        ring_length_min: options.ring_length_min.max(least),
        ..options.clone()
    }
}

/// Sets the length of the file and reserves its memory. If there is too little, it tries half the length, and so on.
fn reserve(file: &File, options: &LogBufferOptions) -> io::Result<(u64, RingMemory)> {
    let mut length = options.ring_length;
    loop {
        // The memory must not be mapped while the length changes. The earlier mapping is gone by now.
        let offset = layout::ring_offset(length);
        file.set_len(offset + length)?;
        match pages::reserve(file, offset, length) {
            Ok(memory) => return Ok((length, memory)),
            Err(error) if error.raw_os_error() == Some(libc::ENOSPC) && length / 2 >= options.ring_length_min => {
                file.set_len(0)?;
                length /= 2;
            }
            Err(error) => return Err(error),
        }
    }
}

fn check_lengths(options: &LogBufferOptions) -> Result<(), LogBufferError> {
    for ring in [options.ring_length, options.ring_length_min] {
        if !ring.is_power_of_two() || !(RING_LENGTH_MIN..=RING_LENGTH_MAX).contains(&ring) {
            return Err(LogBufferError::RingLength { length: ring });
        }
    }
    let data = options.segment_data_length;
    let bounds = SEGMENT_DATA_LENGTH_MIN..=SEGMENT_DATA_LENGTH_MAX;
    if !data.is_multiple_of(BLOCK_LENGTH) || !bounds.contains(&data) {
        return Err(LogBufferError::SegmentDataLength { length: data });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
