//! In-memory storage that tracks what was written and what was synced. For tests and the simulator.
//!
//! [`MemoryStorage::power_cut`] returns the directory as a power failure may leave it. Everything
//! that was synced survives. Of the rest any part may be lost: 512-byte sectors, lengths, and each
//! creation, rename and deletion. [`MemoryStorage::synced_files`] returns what must survive.

mod content;
mod directory;
mod disk;

pub use content::SyncedFile;

use super::deferred::{DeferredLane, MemoryLane, SharedFile};
use super::lane::BlockingLane;
use super::{DiskSpace, FileId, FileInfo, Storage, StorageBytes, StorageError, StorageFile, Volatility, WriteMode};
use crate::LogBuffer;
use content::{Content, Full};
use directory::{Directory, Entry, guard};
use disk::Disk;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

/// A directory on a disk in memory.
#[derive(Clone, Debug)]
pub struct MemoryStorage {
    /// Path for messages. The root directory is `memory`.
    path: Arc<str>,
    directory: Arc<Mutex<Directory>>,
    disk: Arc<Disk>,
}

impl Default for MemoryStorage {
    fn default() -> Self {
        Self::on(Disk::default(), |_| Directory::default())
    }
}

impl MemoryStorage {
    /// The root directory of a new disk.
    pub fn new() -> Self {
        Self::default()
    }

    fn on(disk: Disk, directory: impl FnOnce(&Arc<Disk>) -> Directory) -> Self {
        let disk = Arc::new(disk);
        Self { path: "memory".into(), directory: Arc::new(Mutex::new(directory(&disk))), disk }
    }

    /// From now on, operations in lanes of this disk complete late, in an order determined by the
    /// seed.
    pub fn deferring(self, seed: u64) -> Self {
        self.disk.defer(seed);
        self
    }

    /// Sets the size of the disk. Used space is included.
    pub fn set_size(&self, bytes: u64) {
        self.disk.set_size(bytes);
    }

    /// Whether an operation in a lane is pending; see [`Self::deferring`].
    pub fn has_pending_operations(&self) -> bool {
        self.disk.deferred.load(Ordering::Relaxed) != 0
    }

    /// Grows with each write to a file, and with each power cut. While it stays the same, files have the same content.
    pub fn write_count(&self) -> u64 {
        self.disk.write_count()
    }

    /// The disk's time, as it was last set.
    pub fn now_ns(&self) -> u64 {
        self.disk.now_ns()
    }

    /// Sets the disk's time, in ns since the Unix epoch, which files get when they are modified. This storage never
    /// reads a clock.
    pub fn set_now_ns(&self, now_ns: u64) {
        self.disk.set_now_ns(now_ns);
    }

    pub(super) fn new_lane<F: SharedFile>(&self, driver: &'static str) -> MemoryLane<F> {
        match self.disk.defer_seed() {
            Some(seed) => MemoryLane::Deferred(DeferredLane::new(seed, &self.disk.deferred, &self.disk.now_ns)),
            None => MemoryLane::Blocking(BlockingLane::new(driver)),
        }
    }

    /// The same files and directories on another disk, all synced. They keep their [`FileId`]s, so
    /// a journal treats them as the originals.
    pub fn copy(&self) -> Self {
        Self::on(self.disk.another(), |disk| guard(&self.directory).copy(disk))
    }

    /// Like [`Self::copy`], but with other [`FileId`]s, as after `cp -a` or a restore from a backup.
    pub fn backup(&self) -> Self {
        let copy = self.copy();
        copy.disk.renumber_inodes();
        copy
    }

    /// Gives the disk another device number, as a reboot may.
    pub fn renumber_device(&self) {
        self.disk.renumber_device();
    }

    /// Adds a complete, synced file.
    pub fn put(&self, name: &str, bytes: &[u8]) {
        let content = Content::synced(&self.disk, bytes.to_vec(), self.disk.now_ns());
        guard(&self.directory).put(name, Entry::file(content));
    }

    /// Turns the block at `offset` into a bad sector, which survives a power cut. Reads and partial writes of it fail
    /// with `EIO`, a mapping shows [`super::UNREADABLE_BLOCK`], and a write of the whole block heals it. Returns false
    /// if there is no such block.
    pub fn make_unreadable(&self, name: &str, offset: u64) -> bool {
        self.content(name).is_ok_and(|content| guard(&content).make_unreadable(offset as usize))
    }

    /// The bytes that a mapping of `name` shows.
    pub fn get(&self, name: &str) -> Option<Vec<u8>> {
        let content = self.content(name).ok()?;
        let bytes = guard(&content).bytes().to_vec();
        Some(bytes)
    }

    /// Returns the directory after a power cut. `keep` decides for each unsynced change whether it had reached the
    /// disk: changes of a directory's entries, of a file's length, and of each sector.
    pub fn power_cut(&self, mut keep: impl FnMut() -> bool) -> Self {
        Self::on(self.disk.another(), |disk| guard(&self.directory).after_power_cut(disk, &mut keep))
    }

    /// Call it before the lanes are dropped for a [`Self::power_cut`], so that it tears their writes in flight.
    pub fn begin_power_cut(&self) {
        self.disk.is_losing_power.store(true, Ordering::Relaxed);
    }

    /// The files that survive a power cut at this moment, by their paths below this directory.
    pub fn synced_files(&self) -> BTreeMap<String, SyncedFile> {
        let mut files = BTreeMap::new();
        guard(&self.directory).add_synced_files("", &mut files);
        files
    }

    fn content(&self, name: &str) -> Result<Arc<Mutex<Content>>, StorageError> {
        match guard(&self.directory).entries().get(name) {
            Some(Entry::File(content)) => Ok(Arc::clone(content)),
            Some(Entry::Directory(_)) => Err(refused("open", name, libc::EISDIR)),
            None => Err(refused("open", name, libc::ENOENT)),
        }
    }

    fn below(&self, name: &str, directory: &Arc<Mutex<Directory>>) -> Self {
        Self {
            path: format!("{}/{name}", self.path).into(),
            directory: Arc::clone(directory),
            disk: Arc::clone(&self.disk),
        }
    }
}

fn refused(operation: &'static str, name: &str, code: i32) -> StorageError {
    StorageError::from_code(operation, Path::new(name), code)
}

/// A held lock. Dropping it releases the lock.
#[derive(Debug)]
pub struct MemoryLock {
    directory: Arc<Mutex<Directory>>,
    name: String,
}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        guard(&self.directory).locks.remove(&self.name);
    }
}

impl Storage for MemoryStorage {
    type File = MemoryFile;
    type Lane = MemoryLane<MemoryFile>;
    type Lock = MemoryLock;

    fn describe(&self) -> String {
        self.path.to_string()
    }

    fn location(&self) -> Result<PathBuf, StorageError> {
        Ok(PathBuf::from(self.describe()))
    }

    fn volatility(&self) -> Result<Volatility, StorageError> {
        Ok(Volatility::Durable)
    }

    fn space(&self) -> Result<DiskSpace, StorageError> {
        Ok(self.disk.space())
    }

    fn open_directory(&self, name: &str) -> Result<Self, StorageError> {
        match guard(&self.directory).entries().get(name) {
            Some(Entry::Directory(directory)) => Ok(self.below(name, directory)),
            Some(Entry::File(_)) => Err(refused("open directory", name, libc::ENOTDIR)),
            None => Err(refused("open directory", name, libc::ENOENT)),
        }
    }

    fn create_directory(&self, name: &str) -> Result<Self, StorageError> {
        let created = self.create_directory_unsynced(name);
        guard(&self.directory).sync();
        created
    }

    fn create_directory_unsynced(&self, name: &str) -> Result<Self, StorageError> {
        {
            let mut directory = guard(&self.directory);
            if !directory.entries().contains_key(name) {
                directory.create(name, Entry::directory(Directory::default()));
            }
        }
        self.open_directory(name)
    }

    fn remove_directory(&self, name: &str) -> Result<(), StorageError> {
        self.open_directory(name)?;
        guard(&self.directory).delete(name);
        Ok(())
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        Ok(guard(&self.directory).entries().keys().cloned().collect())
    }

    fn stat(&self, name: &str) -> Result<FileInfo, StorageError> {
        let content = self.content(name)?;
        let content = guard(&content);
        Ok(FileInfo { length: content.bytes().len() as u64, modified_ns: content.modified_ns })
    }

    fn create(&self, name: &str, mode: WriteMode) -> Result<MemoryFile, StorageError> {
        let mut directory = guard(&self.directory);
        if directory.entries().contains_key(name) {
            return Err(refused("create", name, libc::EEXIST));
        }
        let content = Arc::new(Mutex::new(Content::new(&self.disk)));
        directory.create(name, Entry::File(Arc::clone(&content)));
        Ok(MemoryFile { name: name.to_owned(), content, mode })
    }

    fn open(&self, name: &str, mode: WriteMode) -> Result<MemoryFile, StorageError> {
        Ok(MemoryFile { name: name.to_owned(), content: self.content(name)?, mode })
    }

    fn open_to_read(&self, name: &str) -> Result<MemoryFile, StorageError> {
        self.open(name, WriteMode::Direct)
    }

    fn map(&self, name: &str) -> Result<StorageBytes, StorageError> {
        let content = self.content(name)?;
        let content = guard(&content);
        let has_failed = content.unreadable_in(0..usize::MAX).next().is_some();
        Ok(StorageBytes::of_read(content.bytes(), has_failed))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        if guard(&self.directory).rename(from, to) { Ok(()) } else { Err(refused("rename", from, libc::ENOENT)) }
    }

    fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.content(name)?;
        guard(&self.directory).delete(name);
        Ok(())
    }

    /// A copied `MemoryStorage` represents the same directory at another time, so its files are the same.
    fn file_id(&self, name: &str) -> Result<FileId, StorageError> {
        let id = FileId { device: self.disk.device(), inode: self.disk.inode(), ..FileId::default() };
        self.content(name).map(|_| id)
    }

    fn sync_directory(&self) -> Result<(), StorageError> {
        guard(&self.directory).sync();
        Ok(())
    }

    fn lock(&self, name: &str) -> Result<MemoryLock, StorageError> {
        if !guard(&self.directory).locks.insert(name.to_owned()) {
            return Err(StorageError::Locked { path: name.to_owned(), process: None });
        }
        Ok(MemoryLock { directory: Arc::clone(&self.directory), name: name.to_owned() })
    }

    fn wait_for_writes(&self, _name: &str) -> Result<(), StorageError> {
        Ok(())
    }

    fn lane(&self, _source: Arc<LogBuffer>) -> Result<MemoryLane<MemoryFile>, StorageError> {
        Ok(self.new_lane("memory"))
    }
}

/// An open file of a [`MemoryStorage`].
#[derive(Clone, Debug)]
pub struct MemoryFile {
    name: String,
    content: Arc<Mutex<Content>>,
    mode: WriteMode,
}

impl MemoryFile {
    /// Starts a write. Reads see it, but a power cut keeps any part of it.
    pub(super) fn write_unsynced(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let mut content = guard(&self.content);
        self.refuse_partial_write(&content, offset, bytes)?;
        let written = content.write(offset as usize, bytes);
        self.unless_full("write", written)
    }

    /// Completes the write.
    pub(super) fn end_write(&self, offset: u64, length: u64) {
        if self.mode == WriteMode::DirectSync {
            let range = offset as usize..(offset + length) as usize;
            guard(&self.content).sync_range(range);
        }
    }

    pub(super) fn end_sync(&self) {
        guard(&self.content).sync();
    }

    /// The kernel must read a block before it can change a part of it.
    fn refuse_partial_write(&self, content: &Content, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let begin = offset as usize;
        let end = offset as usize + bytes.len();
        if content.unreadable_in(begin..end).any(|block| block.start < begin || end < block.start + 4096) {
            return Err(refused("write", &self.name, libc::EIO));
        }
        Ok(())
    }

    fn unless_full(&self, operation: &'static str, done: Result<(), Full>) -> Result<(), StorageError> {
        done.map_err(|Full| refused(operation, &self.name, libc::ENOSPC))
    }
}

impl SharedFile for MemoryFile {
    fn name(&self) -> &str {
        &self.name
    }

    fn abandon_write(&self, offset: u64, bytes: &[u8]) {
        if guard(&self.content).is_losing_power() {
            // Nobody is left to receive an error.
            let _ = self.write_unsynced(offset, bytes);
        }
    }
}

impl StorageFile for MemoryFile {
    fn length(&self) -> Result<u64, StorageError> {
        Ok(guard(&self.content).bytes().len() as u64)
    }

    fn read_at(&self, offset: u64, target: &mut [u8]) -> Result<usize, StorageError> {
        let content = guard(&self.content);
        let rest = content.bytes().get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(target.len());
        if content.unreadable_in(offset as usize..offset as usize + count).next().is_some() {
            return Err(refused("read", &self.name, libc::EIO));
        }
        target[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        if self.mode != WriteMode::Buffered && !(offset | bytes.len() as u64).is_multiple_of(4096) {
            // The kernel gives this error for a direct write that does not consist of whole blocks.
            return Err(refused("write", &self.name, libc::EINVAL));
        }
        let mut content = guard(&self.content);
        self.refuse_partial_write(&content, offset, bytes)?;
        let written = match self.mode {
            WriteMode::DirectSync => content.write_synced(offset as usize, bytes),
            WriteMode::Buffered | WriteMode::Direct | WriteMode::DirectShared => content.write(offset as usize, bytes),
        };
        self.unless_full("write", written)
    }

    fn set_length(&self, length: u64) -> Result<(), StorageError> {
        let resized = guard(&self.content).set_length(length as usize);
        self.unless_full("resize", resized)
    }

    fn reserve(&self, length: u64) -> Result<(), StorageError> {
        let mut content = guard(&self.content);
        let length = content.bytes().len().max(length as usize);
        let reserved = content.set_length(length);
        self.unless_full("reserve space for", reserved)
    }

    fn sync(&self) -> Result<(), StorageError> {
        guard(&self.content).sync();
        Ok(())
    }
}
