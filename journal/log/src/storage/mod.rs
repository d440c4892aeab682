//! The directories and files of a node, behind one trait.
//!
//! | storage | for | what a test can do with it |
//! |---|---|---|
//! | [`DirectStorage`] | `serve` and tools | |
//! | [`MemoryStorage`] | tests, the simulator | cut the power, fill the disk, make blocks unreadable, query what was synced |
//! | [`FaultyStorage`] | tests, the simulator | the same, and inject faults by operation number or by a seed |
//!
//! [`Storage`] and [`StorageFile`] block; start-up, shutdown and tools use them. The journal's
//! writer uses a [`WriteLane`], which writes from the log buffer's memory without blocking. Nothing
//! here retries: a failure is reported once, with the operation and the path.

mod bytes;
mod deferred;
mod direct;
mod direct_file;
mod error;
mod faulty;
mod file_ops;
mod lane;
mod memory;
mod sigbus;
mod space;
mod unreadable;
mod uring;
mod volatility;
mod write_back;

pub use crate::host::file_id::FileId;
pub use bytes::StorageBytes;
pub use deferred::{DeferredLane, MemoryLane, SharedFile};
pub use direct::{DirectLane, DirectStorage};
pub use direct_file::DirectFile;
pub use error::StorageError;
pub use faulty::{Fault, FaultChance, FaultHit, FaultPlan, FaultyFile, FaultyLane, FaultyStorage};
pub use file_ops::{exists, remove_file, replace_file};
pub use lane::{BlockingLane, Completion, LogBytes, WriteLane};
pub use memory::{MemoryFile, MemoryStorage, SyncedFile};
pub use space::{DiskSpace, DiskSpaceProbe};
pub use unreadable::UNREADABLE_BLOCK;
pub(crate) use unreadable::{read_blocks, read_tolerant, unreadable_error, write_tolerant};
pub use volatility::Volatility;
pub use write_back::WriteBack;

use crate::LogBuffer;
use std::path::PathBuf;
use std::sync::Arc;

/// Maximum number of writes that a lane may have in flight.
pub const LANE_DEPTH_MAX: usize = 4;

/// How writes to an open file reach the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    /// Through the page cache; on disk after [`StorageFile::sync`]. Any offset and length.
    Buffered,
    /// Bypasses the page cache if the file system can. Only whole blocks from block-aligned memory.
    Direct,
    /// Like `Direct`, and a completed write is on disk.
    DirectSync,
    /// Like `Direct`, without the lock of the journal's writer. Only for blocks that it never writes again.
    DirectShared,
}

/// Properties of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileInfo {
    /// Length in bytes.
    pub length: u64,
    /// Time of the last write, in ns since the Unix epoch.
    pub modified_ns: u64,
}

/// A directory of files and subdirectories. Handles are cheap to clone; each worker takes its own.
pub trait Storage: Clone + Send + Sync + std::fmt::Debug + 'static {
    /// An open file.
    type File: StorageFile;
    /// The lane through which the journal's writer writes.
    type Lane: WriteLane<File = Self::File>;
    /// Holds a lock until dropped.
    type Lock: Send + std::fmt::Debug;

    /// The directory's path, for messages.
    fn describe(&self) -> String;
    /// The absolute path of the directory, without links.
    fn location(&self) -> Result<PathBuf, StorageError>;
    /// Whether synced files survive a power failure here.
    fn volatility(&self) -> Result<Volatility, StorageError>;
    /// The free space and the size of the directory's disk.
    fn space(&self) -> Result<DiskSpace, StorageError>;
    /// Opens a subdirectory.
    fn open_directory(&self, name: &str) -> Result<Self, StorageError>;
    /// Like [`Self::open_directory`], but creates the directory if it does not exist. Its name is durable when this
    /// returns.
    fn create_directory(&self, name: &str) -> Result<Self, StorageError>;
    /// Like [`Self::create_directory`], but does not wait for the disk. Durable after [`Self::sync_directory`].
    fn create_directory_unsynced(&self, name: &str) -> Result<Self, StorageError>;
    /// Removes a subdirectory recursively. Durable after [`Self::sync_directory`].
    fn remove_directory(&self, name: &str) -> Result<(), StorageError>;
    /// Names of all files and subdirectories, sorted. The file system's own `lost+found` is not among them.
    fn list(&self) -> Result<Vec<String>, StorageError>;
    /// Returns a file's length and modification time. [`StorageError::NotFound`] if it does not
    /// exist.
    fn stat(&self, name: &str) -> Result<FileInfo, StorageError>;
    /// Creates an empty file. [`StorageError::Exists`] if there is one.
    fn create(&self, name: &str, mode: WriteMode) -> Result<Self::File, StorageError>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str, mode: WriteMode) -> Result<Self::File, StorageError>;
    /// Opens an existing file for reading only, without a lock. It bypasses the page cache if the file system can, so
    /// read only whole blocks into block-aligned memory.
    fn open_to_read(&self, name: &str) -> Result<Self::File, StorageError>;
    /// Maps the whole file, read-only, without a lock. See [`StorageBytes`] for read errors.
    fn map(&self, name: &str) -> Result<StorageBytes, StorageError>;
    /// Renames a file, replacing `to` if it exists. Durable after [`Self::sync_directory`].
    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError>;
    /// Deletes a file. Durable after [`Self::sync_directory`]. [`StorageError::NotFound`] if it does
    /// not exist.
    fn delete(&self, name: &str) -> Result<(), StorageError>;
    /// Returns an id that distinguishes this file from its copies.
    fn file_id(&self, name: &str) -> Result<FileId, StorageError>;
    /// Makes creations, renames and deletions durable.
    fn sync_directory(&self) -> Result<(), StorageError>;
    /// Locks out other processes. [`StorageError::Locked`] names the process that holds the lock.
    fn lock(&self, name: &str) -> Result<Self::Lock, StorageError>;
    /// Waits until a dead process's writes to `name` have completed.
    fn wait_for_writes(&self, name: &str) -> Result<(), StorageError>;
    /// Creates a lane that writes from this log buffer's memory to files. Only the calling thread may use it.
    fn lane(&self, source: Arc<LogBuffer>) -> Result<Self::Lane, StorageError>;
    /// Runs one unit of bulk I/O. On a real disk it then pauses, so that log writes seldom queue
    /// behind such work.
    fn paced<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
}

/// An open file. A write is complete, or it returns an error.
pub trait StorageFile: Send + std::fmt::Debug {
    /// The file's length in bytes.
    fn length(&self) -> Result<u64, StorageError>;
    /// Reads from `offset` into `target`. Returns the number of bytes, which is smaller at the end of the file.
    fn read_at(&self, offset: u64, target: &mut [u8]) -> Result<usize, StorageError>;
    /// Writes all of `bytes` at `offset`. [`StorageError::ShortWrite`] if only a part was written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError>;
    /// Writes memory of the log buffer. Bytes after the published position may change meanwhile.
    fn write_log(&self, offset: u64, bytes: LogBytes<'_>) -> Result<(), StorageError> {
        self.write_at(offset, &bytes.to_vec())
    }
    /// Truncates the file, or extends it with zeros.
    fn set_length(&self, length: u64) -> Result<(), StorageError>;
    /// Reserves space for `length` bytes from the start.
    fn reserve(&self, length: u64) -> Result<(), StorageError>;
    /// When this returns, all bytes written so far and the length are on disk.
    fn sync(&self) -> Result<(), StorageError>;
}

#[cfg(test)]
mod tests;
