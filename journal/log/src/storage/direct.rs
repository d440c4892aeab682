//! Storage on a real file system: direct writes where they are possible, and mapped reads.

use super::direct_file::DirectFile;
use super::lane::{BlockingLane, Completion, LogBytes, WriteLane};
use super::uring::UringLane;
use super::{DiskSpace, DiskSpaceProbe, FileId, FileInfo, Storage, StorageBytes, StorageError, Volatility, WriteMode};
use crate::LogBuffer;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The longest wait for writes that a killed process left in flight.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(30);
const CREATE: &str = "create";

/// A directory on a real file system.
#[derive(Clone, Debug)]
pub struct DirectStorage {
    directory: PathBuf,
    /// Opened at first use and kept open, so that later calls need no descriptor.
    gauge: Arc<OnceLock<DiskSpaceProbe>>,
}

impl DirectStorage {
    /// Refers to a directory without checking it. Errors surface on first use.
    pub fn at(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), gauge: Arc::default() }
    }

    /// Opens an existing directory.
    pub fn open(directory: &Path) -> Result<Self, StorageError> {
        let failed = |error| StorageError::from_io("open directory", directory, &error);
        if !fs::metadata(directory).map_err(failed)?.is_dir() {
            return Err(StorageError::from_code("open directory", directory, libc::ENOTDIR));
        }
        Ok(Self::at(directory))
    }

    /// Opens a directory, and creates it with its parents if it does not exist.
    pub fn create(directory: &Path) -> Result<Self, StorageError> {
        let failed = |error| StorageError::from_io("create directory", directory, &error);
        fs::create_dir_all(directory).map_err(failed)?;
        // The name of the directory itself must survive a power failure too.
        if let Some(parent) = directory.canonicalize().map_err(failed)?.parent() {
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)?;
        }
        Self::open(directory)
    }

    /// Path of the directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Allocates nothing for a path of usual length, because an idle node looks for its open files every second.
    fn metadata(&self, name: &str) -> io::Result<fs::Metadata> {
        let directory = self.directory.as_os_str().as_bytes();
        let mut buffer = [b'/'; 256];
        match buffer.get_mut(..directory.len() + 1 + name.len()) {
            Some(path) if !directory.is_empty() => {
                path[..directory.len()].copy_from_slice(directory);
                path[directory.len() + 1..].copy_from_slice(name.as_bytes());
                fs::metadata(OsStr::from_bytes(path))
            }
            _ => fs::metadata(self.path(name)),
        }
    }

    fn open_with(
        &self,
        operation: &'static str,
        name: &str,
        mode: WriteMode,
        options: &mut OpenOptions,
    ) -> Result<DirectFile, StorageError> {
        let path = self.path(name);
        let sync = if mode == WriteMode::DirectSync { libc::O_DSYNC } else { 0 };
        let direct = if mode == WriteMode::Buffered { 0 } else { libc::O_DIRECT };
        let mut open = |flags| options.read(true).mode(0o640).custom_flags(flags).open(&path);
        let opened = match open(direct | sync) {
            // This file system does not support `O_DIRECT`. Buffered writes are as durable, but
            // slower. The failed call has still created the file.
            Err(error) if direct != 0 && error.raw_os_error() == Some(libc::EINVAL) => {
                if operation == CREATE {
                    let _ = fs::remove_file(&path);
                }
                open(sync)
            }
            other => other,
        };
        let file = opened.map_err(|error| StorageError::from_io(operation, &path, &error))?;
        Ok(DirectFile::new(file, path.into(), mode))
    }
}

/// Holds the `flock` of a lock file.
#[derive(Debug)]
pub struct DirectLock {
    pub(super) file: File,
}

impl Drop for DirectLock {
    fn drop(&mut self) {
        crate::host::os::unlock(&self.file);
    }
}

impl Storage for DirectStorage {
    type File = DirectFile;
    type Lane = DirectLane;
    type Lock = DirectLock;

    fn describe(&self) -> String {
        self.directory.display().to_string()
    }

    fn location(&self) -> Result<PathBuf, StorageError> {
        let path = self.directory.canonicalize();
        path.map_err(|error| StorageError::from_io("find", &self.directory, &error))
    }

    fn volatility(&self) -> Result<Volatility, StorageError> {
        Volatility::of(&self.directory).map_err(|error| StorageError::from_io("examine", &self.directory, &error))
    }

    fn space(&self) -> Result<DiskSpace, StorageError> {
        let failed = |error| StorageError::from_io("examine", &self.directory, &error);
        let gauge = match self.gauge.get() {
            Some(gauge) => gauge,
            None => {
                let gauge = DiskSpaceProbe::open(&self.directory).map_err(failed)?;
                self.gauge.get_or_init(|| gauge)
            }
        };
        gauge.read().map_err(failed)
    }

    fn open_directory(&self, name: &str) -> Result<Self, StorageError> {
        Self::open(&self.path(name))
    }

    fn create_directory(&self, name: &str) -> Result<Self, StorageError> {
        Self::create(&self.path(name))
    }

    fn create_directory_unsynced(&self, name: &str) -> Result<Self, StorageError> {
        let path = self.path(name);
        fs::create_dir_all(&path).map_err(|error| StorageError::from_io("create directory", &path, &error))?;
        Self::open(&path)
    }

    fn remove_directory(&self, name: &str) -> Result<(), StorageError> {
        let path = self.path(name);
        fs::remove_dir_all(&path).map_err(|error| StorageError::from_io("remove directory", &path, &error))
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        let failed = |error| StorageError::from_io("list", &self.directory, &error);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory).map_err(failed)? {
            names.push(entry.map_err(failed)?.file_name().to_string_lossy().into_owned());
        }
        // At the root of a file system, this directory belongs to `fsck`, and only root can read it.
        names.retain(|name| name != "lost+found");
        names.sort_unstable();
        Ok(names)
    }

    fn stat(&self, name: &str) -> Result<FileInfo, StorageError> {
        let info = self.metadata(name).and_then(|metadata| {
            let modified = metadata.modified()?.duration_since(UNIX_EPOCH);
            Ok(FileInfo { length: metadata.len(), modified_ns: modified.map_or(0, |since| since.as_nanos() as u64) })
        });
        info.map_err(|error| StorageError::from_io("examine", &self.path(name), &error))
    }

    fn create(&self, name: &str, mode: WriteMode) -> Result<DirectFile, StorageError> {
        let mut options = OpenOptions::new();
        self.open_with(CREATE, name, mode, options.write(true).create_new(true))
    }

    fn open(&self, name: &str, mode: WriteMode) -> Result<DirectFile, StorageError> {
        let file = self.open_with("open", name, mode, OpenOptions::new().write(true))?;
        if matches!(mode, WriteMode::Direct | WriteMode::DirectSync) {
            file.lock_for_writes()?;
        }
        Ok(file)
    }

    fn open_to_read(&self, name: &str) -> Result<DirectFile, StorageError> {
        self.open_with("open", name, WriteMode::Direct, &mut OpenOptions::new())
    }

    fn map(&self, name: &str) -> Result<StorageBytes, StorageError> {
        let path = self.path(name);
        File::open(&path).and_then(StorageBytes::map).map_err(|error| StorageError::from_io("map", &path, &error))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        let path = self.path(from);
        fs::rename(&path, self.path(to)).map_err(|error| StorageError::from_io("rename", &path, &error))
    }

    fn delete(&self, name: &str) -> Result<(), StorageError> {
        let path = self.path(name);
        fs::remove_file(&path).map_err(|error| StorageError::from_io("delete", &path, &error))
    }

    fn file_id(&self, name: &str) -> Result<FileId, StorageError> {
        let path = self.path(name);
        FileId::of_path(&path).map_err(|error| StorageError::from_io("examine", &path, &error))
    }

    fn sync_directory(&self) -> Result<(), StorageError> {
        File::open(&self.directory)
            .and_then(|directory| directory.sync_all())
            .map_err(|error| StorageError::from_io("sync directory", &self.directory, &error))
    }

    fn lock(&self, name: &str) -> Result<DirectLock, StorageError> {
        let path = self.path(name);
        let failed = |error| StorageError::from_io("lock", &path, &error);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o640);
        let file = options.open(&path).map_err(failed)?;
        if !crate::host::os::try_lock(&file).map_err(failed)? {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let process = text.trim().parse().ok();
            return Err(StorageError::Locked { path: path.display().to_string(), process });
        }
        file.set_len(0).map_err(failed)?;
        file.write_all_at(format!("{}\n", std::process::id()).as_bytes(), 0).map_err(failed)?;
        Ok(DirectLock { file })
    }

    /// A segment is locked by the open file through which it is written. An operation in flight
    /// keeps that file open after its process has died, so the lock is released only when the last
    /// one has completed.
    fn wait_for_writes(&self, name: &str) -> Result<(), StorageError> {
        let path = self.path(name);
        let failed = |error| StorageError::from_io("settle", &path, &error);
        let file = File::open(&path).map_err(failed)?;
        let deadline = Instant::now() + WRITE_WAIT_MAX;
        while !crate::host::os::try_lock(&file).map_err(failed)? {
            if Instant::now() > deadline {
                return Err(StorageError::from_code("settle", &path, libc::ETIMEDOUT));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn lane(&self, source: Arc<LogBuffer>) -> Result<DirectLane, StorageError> {
        Ok(match UringLane::new(source) {
            Ok(lane) => DirectLane::Uring(Box::new(lane)),
            // io_uring is forbidden (containers) or missing. `pwrite` is slower and as durable.
            Err(_) => DirectLane::Blocking(BlockingLane::new("pwrite")),
        })
    }

    fn paced<T>(work: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let result = work();
        std::thread::sleep(crate::pace::pause(begun.elapsed()));
        result
    }
}

/// io_uring, or blocking writes where that is forbidden.
#[derive(Debug)]
pub enum DirectLane {
    /// Asynchronous writes through io_uring.
    Uring(Box<UringLane>),
    /// Blocking `pwrite` calls.
    Blocking(BlockingLane<DirectFile>),
}

impl WriteLane for DirectLane {
    type File = DirectFile;

    fn driver(&self) -> &'static str {
        match self {
            Self::Uring(lane) => lane.driver(),
            Self::Blocking(lane) => lane.driver(),
        }
    }

    fn submit_write(
        &mut self,
        file: &DirectFile,
        offset: u64,
        bytes: LogBytes<'_>,
        token: u64,
    ) -> Result<(), StorageError> {
        match self {
            Self::Uring(lane) => lane.submit_write(file, offset, bytes, token),
            Self::Blocking(lane) => lane.submit_write(file, offset, bytes, token),
        }
    }

    fn submit_sync(&mut self, file: &DirectFile, token: u64) -> Result<(), StorageError> {
        match self {
            Self::Uring(lane) => lane.submit_sync(file, token),
            Self::Blocking(lane) => lane.submit_sync(file, token),
        }
    }

    fn poll(&mut self) -> Result<Option<Completion>, StorageError> {
        match self {
            Self::Uring(lane) => lane.poll(),
            Self::Blocking(lane) => lane.poll(),
        }
    }

    fn prepare_wait(&mut self, eventfd: std::os::fd::BorrowedFd<'_>) -> bool {
        match self {
            Self::Uring(lane) => lane.prepare_wait(eventfd),
            Self::Blocking(lane) => lane.prepare_wait(eventfd),
        }
    }
}
