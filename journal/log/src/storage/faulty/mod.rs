//! Storage with fault injection, for tests and the simulator.
//!
//! Operations are counted over all directories and files of the disk, including reads and syncs. A [`FaultPlan`] names
//! the ones that fail, or derives them from a seed. After [`Fault::PowerCut`] and [`Fault::Torn`] all operations fail,
//! as on a machine without power, until [`FaultyStorage::after_power_cut`].

mod lane;
mod plan;

pub use lane::FaultyLane;
pub use plan::{Fault, FaultChance, FaultHit, FaultPlan};

use super::deferred::SharedFile;
use super::{
    DiskSpace, FileId, FileInfo, MemoryFile, MemoryStorage, Storage, StorageBytes, StorageError, StorageFile,
    Volatility, WriteMode,
};
use crate::LogBuffer;
use lane::Stalls;
use plan::{Faults, failed};
use std::path::PathBuf;
use std::sync::Arc;

/// In-memory storage that injects the faults of a [`FaultPlan`].
#[derive(Clone, Debug)]
pub struct FaultyStorage {
    inner: MemoryStorage,
    /// Path below the disk's root: `""` for the root, otherwise ending in `/`.
    path: Arc<str>,
    disk: Disk,
}

/// What all directories and files of one disk have in common.
#[derive(Clone, Debug)]
struct Disk {
    faults: Arc<Faults>,
    stalls: Arc<Stalls>,
}

impl Disk {
    /// Counts an operation that writes no bytes, and injects its fault. Returns whether a lane must
    /// wait for its completion.
    fn pass(&self, operation: &'static str, path: &str) -> Result<bool, StorageError> {
        match self.faults.next(operation, false, path)? {
            None => Ok(false),
            Some(Fault::NoSpace) => Err(failed(operation, path, libc::ENOSPC)),
            Some(Fault::Stall(ns)) => Ok(self.stalls.note(ns)),
            Some(Fault::Hang) => Ok(self.stalls.note(u64::MAX)),
            Some(fault) => {
                if matches!(fault, Fault::PowerCut | Fault::Torn) {
                    self.faults.kill();
                }
                Err(failed(operation, path, libc::EIO))
            }
        }
    }
}

impl FaultyStorage {
    /// Plans one fault. `operation` counts from 1. With 0 there is no fault, which serves to count the operations of a
    /// test.
    pub fn new(inner: MemoryStorage, fault: Fault, operation: u64) -> Self {
        let at = [(operation, fault)].into();
        Self::with_plan(inner, FaultPlan { at, ..FaultPlan::default() })
    }

    /// Injects the faults of `plan`. `inner` is the disk's root directory.
    pub fn with_plan(inner: MemoryStorage, plan: FaultPlan) -> Self {
        Self::with_faults(inner, Faults::new(plan))
    }

    fn with_faults(inner: MemoryStorage, faults: Faults) -> Self {
        let disk = Disk { faults: Arc::new(faults), stalls: Arc::new(Stalls::new(inner.clone())) };
        Self { inner, path: "".into(), disk }
    }

    /// Returns the disk after power is restored: everything that was synced, and a part of the rest
    /// chosen by the plan's seed. The plan continues. Call it on the root directory.
    pub fn after_power_cut(&self) -> Self {
        let inner = self.inner.power_cut(self.disk.faults.keeps());
        Self::with_faults(inner, self.disk.faults.restarted())
    }

    /// False after a [`Fault::PowerCut`] or [`Fault::Torn`].
    pub fn has_power(&self) -> bool {
        self.disk.faults.has_power()
    }

    /// The number of operations so far, on all files of the disk.
    pub fn operation_count(&self) -> u64 {
        self.disk.faults.operation_count()
    }

    /// The faults that occurred, in order.
    pub fn hits(&self) -> Vec<FaultHit> {
        self.disk.faults.hits().clone()
    }

    /// Stops injecting faults. Hung and stalled operations complete.
    pub fn end_faults(&self) {
        self.disk.faults.end();
        self.disk.stalls.end();
    }

    /// The simulated time at which a stalled, blocking operation completes; `u64::MAX` if it hangs.
    /// The call itself returns at once, so the simulator must not run the calling thread before
    /// this time.
    pub fn busy_until_ns(&self) -> u64 {
        self.disk.stalls.busy_until_ns()
    }

    /// The underlying storage, without faults.
    pub fn inner(&self) -> &MemoryStorage {
        &self.inner
    }

    fn pass(&self, operation: &'static str, name: &str) -> Result<(), StorageError> {
        let path = format!("{}{name}", self.path);
        self.disk.pass(operation, &path).map(drop)
    }

    /// Wraps a subdirectory, which shares the fault plan.
    fn below(&self, name: &str, inner: MemoryStorage) -> Self {
        Self { inner, path: format!("{}{name}/", self.path).into(), disk: self.disk.clone() }
    }

    fn wrap(&self, name: &str, file: MemoryFile) -> FaultyFile {
        FaultyFile { inner: file, path: format!("{}{name}", self.path), disk: self.disk.clone() }
    }
}

impl Storage for FaultyStorage {
    type File = FaultyFile;
    type Lane = FaultyLane;
    type Lock = <MemoryStorage as Storage>::Lock;

    fn describe(&self) -> String {
        format!("faulty {}", self.inner.describe())
    }

    fn location(&self) -> Result<PathBuf, StorageError> {
        self.inner.location()
    }

    fn space(&self) -> Result<DiskSpace, StorageError> {
        self.inner.space()
    }

    fn open_directory(&self, name: &str) -> Result<Self, StorageError> {
        self.pass("open directory", name)?;
        Ok(self.below(name, self.inner.open_directory(name)?))
    }

    fn create_directory(&self, name: &str) -> Result<Self, StorageError> {
        self.pass("create directory", name)?;
        Ok(self.below(name, self.inner.create_directory(name)?))
    }

    fn create_directory_unsynced(&self, name: &str) -> Result<Self, StorageError> {
        self.pass("create directory", name)?;
        Ok(self.below(name, self.inner.create_directory_unsynced(name)?))
    }

    fn remove_directory(&self, name: &str) -> Result<(), StorageError> {
        self.pass("remove directory", name)?;
        self.inner.remove_directory(name)
    }

    fn stat(&self, name: &str) -> Result<FileInfo, StorageError> {
        self.inner.stat(name)
    }

    fn volatility(&self) -> Result<Volatility, StorageError> {
        self.inner.volatility()
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        self.pass("list", "directory")?;
        self.inner.list()
    }

    fn create(&self, name: &str, mode: WriteMode) -> Result<FaultyFile, StorageError> {
        self.pass("create", name)?;
        Ok(self.wrap(name, self.inner.create(name, mode)?))
    }

    fn open(&self, name: &str, mode: WriteMode) -> Result<FaultyFile, StorageError> {
        self.pass("open", name)?;
        Ok(self.wrap(name, self.inner.open(name, mode)?))
    }

    fn open_to_read(&self, name: &str) -> Result<FaultyFile, StorageError> {
        self.pass("open", name)?;
        Ok(self.wrap(name, self.inner.open_to_read(name)?))
    }

    fn map(&self, name: &str) -> Result<StorageBytes, StorageError> {
        self.pass("read", name)?;
        self.inner.map(name)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        self.pass("rename", from)?;
        self.inner.rename(from, to)
    }

    fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.pass("delete", name)?;
        self.inner.delete(name)
    }

    fn file_id(&self, name: &str) -> Result<FileId, StorageError> {
        self.inner.file_id(name)
    }

    fn sync_directory(&self) -> Result<(), StorageError> {
        self.pass("sync", "directory")?;
        self.inner.sync_directory()
    }

    fn lock(&self, name: &str) -> Result<Self::Lock, StorageError> {
        self.pass("lock", name)?;
        self.inner.lock(name)
    }

    fn wait_for_writes(&self, _name: &str) -> Result<(), StorageError> {
        Ok(())
    }

    fn lane(&self, _source: Arc<LogBuffer>) -> Result<FaultyLane, StorageError> {
        let lane = self.inner.new_lane("faulty memory");
        Ok(FaultyLane::new(lane, Arc::clone(&self.disk.stalls)))
    }
}

/// An open file of a [`FaultyStorage`].
#[derive(Clone, Debug)]
pub struct FaultyFile {
    inner: MemoryFile,
    path: String,
    disk: Disk,
}

impl FaultyFile {
    fn write_faulty(&self, fault: Fault, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let error = Err(failed("write", &self.path, libc::EIO));
        match fault {
            Fault::Fail => error,
            Fault::NoSpace => Err(failed("write", &self.path, libc::ENOSPC)),
            Fault::ShortWrite => self.write_half(offset, bytes),
            Fault::PowerCut => {
                self.disk.faults.kill();
                error
            }
            Fault::Torn => {
                self.disk.faults.kill();
                self.write_every_other_sector(offset, bytes)?;
                error
            }
            Fault::Flip => {
                let mut flipped = bytes.to_vec();
                if let Some(byte) = flipped.get_mut(bytes.len() / 3) {
                    *byte ^= 4;
                }
                self.inner.write_at(offset, &flipped)
            }
            Fault::Misdirect => self.inner.write_at(offset + 4096, bytes),
            Fault::Lost => Ok(()),
            Fault::Stall(ns) => self.write_slowly(ns, offset, bytes),
            Fault::Hang => self.write_slowly(u64::MAX, offset, bytes),
        }
    }

    /// In a lane, the write is unsynced until it completes. For a blocking caller it completes at
    /// once.
    fn write_slowly(&self, ns: u64, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        if self.disk.stalls.note(ns) {
            self.inner.write_unsynced(offset, bytes)
        } else {
            self.inner.write_at(offset, bytes)
        }
    }

    /// Completes a write or a sync of a lane.
    fn end(&self, write: Option<(u64, u64)>) {
        match write {
            Some((offset, length)) => self.inner.end_write(offset, length),
            None => self.inner.end_sync(),
        }
    }

    fn write_half(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let half = bytes.len() / 2 / 4096 * 4096;
        self.inner.write_at(offset, &bytes[..half])?;
        let expected = bytes.len() as u64;
        let written = half as u64;
        Err(StorageError::ShortWrite { path: self.path.clone(), offset, expected, written })
    }

    fn write_every_other_sector(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let mut torn = vec![0; bytes.len()];
        self.inner.read_at(offset, &mut torn)?;
        for (at, sector) in bytes.chunks(512).enumerate().filter(|(at, _)| at % 2 == 1) {
            torn[at * 512..at * 512 + sector.len()].copy_from_slice(sector);
        }
        self.inner.write_at(offset, &torn)
    }
}

impl SharedFile for FaultyFile {
    fn name(&self) -> &str {
        &self.path
    }

    fn abandon_write(&self, offset: u64, bytes: &[u8]) {
        self.inner.abandon_write(offset, bytes);
    }
}

impl StorageFile for FaultyFile {
    fn length(&self) -> Result<u64, StorageError> {
        self.inner.length()
    }

    fn read_at(&self, offset: u64, target: &mut [u8]) -> Result<usize, StorageError> {
        self.disk.pass("read", &self.path)?;
        self.inner.read_at(offset, target)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        match self.disk.faults.next("write", true, &self.path)? {
            None => self.inner.write_at(offset, bytes),
            Some(fault) => self.write_faulty(fault, offset, bytes),
        }
    }

    fn set_length(&self, length: u64) -> Result<(), StorageError> {
        self.disk.pass("resize", &self.path)?;
        self.inner.set_length(length)
    }

    fn reserve(&self, length: u64) -> Result<(), StorageError> {
        self.disk.pass("reserve", &self.path)?;
        self.inner.reserve(length)
    }

    fn sync(&self) -> Result<(), StorageError> {
        if self.disk.pass("sync", &self.path)? { Ok(()) } else { self.inner.sync() }
    }
}
