//! The log buffer that an earlier process left. Recovery reads it before it is initialised again.

use super::layout::{CONSUMERS_MAX, DIRECTORY, IDENTITY_LENGTH, Identity, ring_offset};
use super::layout::{decode_directory, encode_directory};
use super::mapping::Mapping;
use super::owner::Owner;
use super::{COMMIT_INDEX, DURABLE_POSITION, LogBufferError, PUBLISHED_POSITION};
use crate::primitives::bytes::get_u64;
use crate::primitives::header_block::HeaderBlockError;
use crate::primitives::position::{BLOCK_LENGTH, RING_LENGTH_MAX, RING_LENGTH_MIN};
use crate::{BootId, JournalId, LogPosition, LogTail};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

const _: () = assert!(CONSUMERS_MAX > 0);

/// An existing log buffer that this process has locked. It is not changed.
#[derive(Debug)]
pub struct PreviousLogBuffer {
    file: File,
    path: PathBuf,
    identity: Result<Identity, HeaderBlockError>,
    directory: PathBuf,
    commit_index: u64,
    mapping: Option<Mapping>,
}

/// The content of an earlier process's log buffer, for recovery. All bytes may be wrong.
#[derive(Clone, Copy, Debug)]
pub struct LogBufferImage<'a> {
    /// The identity in the header block.
    pub identity: Identity,
    /// The end of the last published batch.
    pub published_position: LogPosition,
    /// The position up to which the segments had the log.
    pub durable_position: LogPosition,
    /// Index of the last batch that was known to be committed.
    pub commit_index: u64,
    /// `identity.ring_length` bytes.
    pub ring: &'a [u8],
}

#[cfg(test)]
impl<'a> LogBufferImage<'a> {
    /// Reads a whole file of a log buffer, for tests that damage it.
    pub(crate) fn of_file(file: &'a [u8]) -> Result<Self, HeaderBlockError> {
        let counter = |offset| get_u64(file, offset);
        let identity = Identity::decode(&file[..IDENTITY_LENGTH])?;
        let identity = check(identity, file.len() as u64)?;
        Ok(Self {
            identity,
            published_position: LogPosition(counter(PUBLISHED_POSITION)),
            durable_position: LogPosition(counter(DURABLE_POSITION)),
            commit_index: counter(COMMIT_INDEX),
            ring: &file[identity.ring_offset as usize..],
        })
    }
}

impl PreviousLogBuffer {
    /// Opens and locks a log buffer. `None` if the file does not exist. The lock lasts until this value is dropped or
    /// re-used.
    pub fn open(path: &Path) -> Result<Option<Self>, LogBufferError> {
        match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => Self::lock(file, path).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(LogBufferError::io("open", path, &error)),
        }
    }

    pub(super) fn open_or_create(path: &Path) -> Result<Self, LogBufferError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(path).map_err(|error| LogBufferError::io("create", path, &error))?;
        Self::lock(file, path)
    }

    fn lock(file: File, path: &Path) -> Result<Self, LogBufferError> {
        let failed = |operation, error| LogBufferError::io(operation, path, &error);
        let mut header = [0; BLOCK_LENGTH as usize];
        let length = file.metadata().map_err(|error| failed("open", error))?.len();
        if length >= BLOCK_LENGTH {
            file.read_exact_at(&mut header, 0).map_err(|error| failed("read", error))?;
        }
        let identity = Identity::decode(&header[..IDENTITY_LENGTH]).and_then(|found| check(found, length));
        if !lock_with_retry(&file).map_err(|error| failed("lock", error))? {
            let process = identity.ok().map(|identity| identity.process);
            return Err(LogBufferError::Locked { path: path.to_owned(), process });
        }
        Ok(Self {
            file,
            path: path.to_owned(),
            identity,
            directory: decode_directory(&header),
            commit_index: get_u64(&header, COMMIT_INDEX),
            mapping: None,
        })
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory that the log buffer belongs to, if its header is valid.
    pub fn owner(&self) -> Option<Owner> {
        let identity = self.identity.ok()?;
        Some(Owner { directory: self.directory.clone(), hard_state: identity.hard_state })
    }

    /// Reassigns the log buffer to another directory, at an operator's command. That directory then
    /// recovers its batches.
    pub fn give_to(&mut self, owner: &Owner) -> Result<(), LogBufferError> {
        let identity = self.identity.map_err(|source| LogBufferError::Header { path: self.path.clone(), source })?;
        let given = Identity { hard_state: owner.hard_state, ..identity };
        let directory = encode_directory(&owner.directory);
        let written = self.file.write_all_at(&directory, DIRECTORY as u64);
        let written = written.and_then(|()| self.file.write_all_at(&given.encode(), 0));
        written.map_err(|error| LogBufferError::io("write", &self.path, &error))?;
        (self.identity, self.directory) = (Ok(given), owner.directory.clone());
        Ok(())
    }

    /// The identity in the file's header.
    pub fn identity(&self) -> Result<Identity, HeaderBlockError> {
        self.identity
    }

    /// The content for recovery. The first call maps the file.
    pub fn image(&mut self) -> Result<LogBufferImage<'_>, LogBufferError> {
        let identity = self.identity.map_err(|source| LogBufferError::Header { path: self.path.clone(), source })?;
        let mapping = match &mut self.mapping {
            Some(mapping) => mapping,
            empty => {
                let mapped = Mapping::new(&self.file, &identity);
                empty.insert(mapped.map_err(|e| LogBufferError::io("map", &self.path, &e))?)
            }
        };
        let counter = |offset| mapping.counter(offset).load(Ordering::Acquire);
        let published = counter(PUBLISHED_POSITION);
        let durable = counter(DURABLE_POSITION);
        let commit_index = counter(COMMIT_INDEX);
        Ok(LogBufferImage {
            identity,
            published_position: LogPosition(published),
            durable_position: LogPosition(durable),
            commit_index,
            ring: mapping.ring_bytes(),
        })
    }

    /// The identity, if the log buffer was created in this boot. Only then can it hold the only
    /// copy of a batch.
    fn of_boot(&self, boot_id: BootId) -> Option<Identity> {
        let identity = self.identity.ok();
        identity.filter(|identity| identity.boot_id == boot_id)
    }

    /// Refuses a log buffer that another directory may still need. That directory may be a copy of this one, or its
    /// original.
    pub(crate) fn refuse_foreign(
        &self,
        journal_id: JournalId,
        owner: &Owner,
        boot_id: BootId,
    ) -> Result<(), LogBufferError> {
        if let Some(source) = self.identity.err().filter(|it| it.is_other_format()) {
            let path = self.path.clone();
            return Err(LogBufferError::Header { path, source });
        }
        match self.of_boot(boot_id) {
            Some(identity) if identity.journal_id != journal_id || !identity.hard_state.is_same(&owner.hard_state) => {
                let path = self.path.clone();
                let directory = self.directory.clone();
                Err(LogBufferError::OtherDirectory { path, directory })
            }
            _ => Ok(()),
        }
    }

    /// Refuses a log buffer whose committed batches are missing from the log up to `tail`.
    pub(super) fn refuse_unsaved(&self, tail: &LogTail, boot_id: BootId) -> Result<(), LogBufferError> {
        if self.of_boot(boot_id).is_some() && self.commit_index > tail.index {
            return Err(LogBufferError::Unsaved {
                path: self.path.clone(),
                found: self.commit_index,
                index: tail.index,
            });
        }
        Ok(())
    }

    pub(super) fn into_file(self) -> (File, PathBuf) {
        (self.file, self.path)
    }
}

/// Retries the lock briefly, because a tool that probes whether the log buffer is in use holds it
/// for an instant.
fn lock_with_retry(file: &File) -> io::Result<bool> {
    for _ in 0..20 {
        if crate::host::os::try_lock(file)? {
            return Ok(true);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    crate::host::os::try_lock(file)
}

pub(super) fn check(identity: Identity, file_length: u64) -> Result<Identity, HeaderBlockError> {
    let ring = identity.ring_length;
    let offset = u64::from(identity.ring_offset);
    let bounded = (RING_LENGTH_MIN..=RING_LENGTH_MAX).contains(&ring) && ring.is_power_of_two();
    let placed = offset == ring_offset(ring);
    if bounded && placed && file_length >= offset + ring { Ok(identity) } else { Err(HeaderBlockError::Malformed) }
}
