//! The archive directory: adds files, verifies them and restores them.

use super::manifest::{Manifest, stored_name};
use super::{ArchiveEntry, ArchiveError, ArchiveKind};
use crate::seal::Hash;
use crate::snapshot::{SnapshotHeader, SnapshotInfo};
use crate::storage::{Storage, StorageBytes, StorageError, StorageFile, WriteMode, remove_file};
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use sha2::{Digest, Sha256};
use std::io::{self, Read, Write};
use std::time::Duration;

const CHUNK_LENGTH: usize = 1 << 20;

/// Held while a file is added: a node, `journal archive` and a copy of the node's directory may all use one archive.
const LOCK_NAME: &str = "archive.lock";
/// Attempts to take the lock, and the delay between them. Adding a file takes seconds.
const LOCK_TRIES: usize = 600;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// An open archive.
#[derive(Debug)]
pub struct Archive<A: Storage> {
    storage: A,
    manifest: Manifest,
}

impl<A: Storage> Archive<A> {
    /// Reads the manifest. An empty directory is an empty archive.
    pub fn open(storage: A) -> Result<Self, ArchiveError> {
        let manifest = Manifest::read(&storage)?;
        Ok(Self { storage, manifest })
    }

    /// The archive directory.
    pub fn storage(&self) -> &A {
        &self.storage
    }

    /// All archived files, in the order of archiving.
    pub fn entries(&self) -> &[ArchiveEntry] {
        self.manifest.entries()
    }

    /// Returns the manifest entry of a segment or snapshot, if it is archived.
    pub fn entry(&self, kind: ArchiveKind, number: u64) -> Option<&ArchiveEntry> {
        Some(&self.entries()[self.manifest.position(kind, number)?])
    }

    /// Like [`Self::add`], but waits while another process adds a file.
    pub fn add_when_free<S: Storage>(
        &mut self,
        journal: &S,
        kind: ArchiveKind,
        number: u64,
    ) -> Result<ArchiveEntry, ArchiveError> {
        for _ in 0..LOCK_TRIES {
            match self.add(journal, kind, number) {
                Err(ArchiveError::Storage(StorageError::Locked { .. })) => {
                    std::thread::sleep(LOCK_PAUSE);
                }
                other => return other,
            }
        }
        self.add(journal, kind, number)
    }

    /// Copies a file of a journal directory to the archive. After this returns, it may be removed
    /// from the journal.
    ///
    /// Fails with [`ArchiveError::OtherLog`] rather than replace a segment of another log, which
    /// may be its only copy, and with [`StorageError::Locked`] if another process is adding a file.
    pub fn add<S: Storage>(
        &mut self,
        journal: &S,
        kind: ArchiveKind,
        number: u64,
    ) -> Result<ArchiveEntry, ArchiveError> {
        let _lock = self.storage.lock(LOCK_NAME)?;
        let name = kind.name(number);
        let original = journal.map(&name)?;
        let hash = Sha256::digest(&original[..]).into();
        // The file is archived after its repair. A block that fails from here on does not match the hash.
        original.check_readable(&name)?;
        self.manifest.refresh(&self.storage, kind, number)?;
        if let Some(known) = self.entry(kind, number).copied()
            && self.verify(&known).is_ok()
        {
            if known.hash == hash {
                // An earlier attempt may have failed before its manifest line was durable.
                self.storage.sync_directory()?;
                return Ok(known);
            }
            // A segment may have been archived between its damage and its repair.
            if kind == ArchiveKind::Segment && !crate::segment::is_damaged_copy(&self.content(kind, number)?, &original)
            {
                let directory = self.storage.describe();
                return Err(ArchiveError::OtherLog { directory, name });
            }
        }
        let stored = stored_name(kind, number);
        let (stored_length, stored_hash) = self.compress(&stored, &original)?;
        let entry = ArchiveEntry { kind, number, length: original.len() as u64, hash, stored_length, stored_hash };
        if self.verify(&entry).is_err() {
            return Err(ArchiveError::ReadBackMismatch { name: stored });
        }
        self.manifest.insert(&self.storage, entry)?;
        Ok(entry)
    }

    /// Reads the header of an archived snapshot. `None` if it is missing or damaged.
    pub fn snapshot_info(&self, index: u64) -> Option<SnapshotInfo> {
        let stored = stored_name(ArchiveKind::Snapshot, index);
        let stored = self.storage.map(&stored).ok()?;
        let mut block = [0; crate::BLOCK_LENGTH as usize];
        FrameDecoder::new(&stored[..]).read_exact(&mut block).ok()?;
        Some(SnapshotHeader::decode(&block).ok()?.info)
    }

    /// Deletes the snapshots before index `snapshot`, and the segments before number `segment`. Returns the number of
    /// files. They leave the manifest first. If a crash leaves some behind, the next call deletes them.
    pub(super) fn delete_before(&mut self, snapshot: u64, segment: u64) -> Result<usize, ArchiveError> {
        let _lock = self.storage.lock(LOCK_NAME)?;
        self.manifest = Manifest::read(&self.storage)?;
        let is_kept = |entry: &ArchiveEntry| match entry.kind {
            ArchiveKind::Snapshot => entry.number >= snapshot,
            ArchiveKind::Segment => entry.number >= segment,
        };
        self.manifest.retain(&self.storage, is_kept)?;
        let is_expired = |name: &str| {
            crate::snapshot::snapshot_index(name).is_some_and(|index| index < snapshot)
                || crate::segment::segment_number(name).is_some_and(|number| number < segment)
        };
        let mut names = self.storage.list()?;
        names.retain(|name| name.strip_suffix(".lz4").is_some_and(is_expired));
        for name in &names {
            self.storage.delete(name)?;
        }
        self.storage.sync_directory()?;
        Ok(names.len())
    }

    fn compress(&self, stored: &str, original: &[u8]) -> Result<(u64, Hash), StorageError> {
        let preparing = format!("{stored}.preparing");
        remove_file(&self.storage, &preparing)?;
        let file = self.storage.create(&preparing, WriteMode::Buffered)?;
        let sink = FileWriter { file, offset: 0, hash: Sha256::new(), failure: None };
        // The encoder and the decoder each zero a buffer of this size first.
        let block_size = match original.len() {
            0..=0x1_0000 => BlockSize::Max64KB,
            _ => BlockSize::Max1MB,
        };
        let info =
            FrameInfo::new().block_size(block_size).content_checksum(true).content_size(Some(original.len() as u64));
        let mut encoder = FrameEncoder::with_frame_info(info, sink);
        let written = encoder.write_all(original);
        // A file error is reported below, with the file's name and the operation.
        let finished = written.and_then(|()| encoder.try_finish().map_err(io::Error::from));
        let sink = encoder.into_inner();
        if let Some(failure) = sink.failure {
            return Err(failure);
        }
        finished.map_err(|error| StorageError::from_io("compress", std::path::Path::new(stored), &error))?;
        sink.file.sync()?;
        self.storage.rename(&preparing, stored)?;
        self.storage.sync_directory()?;
        Ok((sink.offset, sink.hash.finalize().into()))
    }

    /// Reads a copy back and compares both hashes.
    pub fn verify(&self, entry: &ArchiveEntry) -> Result<(), ArchiveError> {
        self.unpack(entry, &mut |_| Ok(()))
    }

    /// Restores a file into a journal directory. An existing file must be identical.
    pub fn restore<S: Storage>(&self, journal: &S, kind: ArchiveKind, number: u64) -> Result<(), ArchiveError> {
        let name = kind.name(number);
        let Some(entry) = self.entry(kind, number) else {
            return Err(ArchiveError::NotArchived { name });
        };
        if journal.list()?.contains(&name) {
            let here: Hash = Sha256::digest(&journal.map(&name)?[..]).into();
            let same = here == entry.hash;
            let path = name.clone();
            return if same { Ok(()) } else { Err(StorageError::Exists { path }.into()) };
        }
        // Recovery removes a file with this name if the copy is interrupted.
        let preparing = format!("{name}.preparing");
        remove_file(journal, &preparing)?;
        let file = journal.create(&preparing, WriteMode::Buffered)?;
        let mut offset = 0;
        let unpacked = self.unpack(entry, &mut |bytes| {
            file.write_at(offset, bytes)?;
            offset += bytes.len() as u64;
            Ok(())
        });
        if let Err(error) = unpacked {
            drop(file);
            remove_file(journal, &preparing)?;
            return Err(error);
        }
        file.sync()?;
        drop(file);
        journal.rename(&preparing, &name)?;
        Ok(journal.sync_directory()?)
    }

    /// Decompresses and verifies an archived file in memory.
    pub fn content(&self, kind: ArchiveKind, number: u64) -> Result<StorageBytes, ArchiveError> {
        let name = kind.name(number);
        let entry = self.entry(kind, number);
        let entry = entry.ok_or(ArchiveError::NotArchived { name })?;
        let mut bytes = Vec::new();
        self.unpack(entry, &mut |chunk| {
            bytes.extend_from_slice(chunk);
            Ok(())
        })?;
        Ok(StorageBytes::copy_of(&bytes))
    }

    fn unpack(
        &self,
        entry: &ArchiveEntry,
        take: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<(), ArchiveError> {
        let name = entry.stored_name();
        let stored = self.storage.map(&name)?;
        let damaged = || ArchiveError::Damaged { name: name.clone() };
        let stored_hash: Hash = Sha256::digest(&stored[..]).into();
        if stored_hash != entry.stored_hash {
            return Err(damaged());
        }
        let mut decoder = FrameDecoder::new(&stored[..]);
        let mut chunk = vec![0; CHUNK_LENGTH];
        let mut hash = Sha256::new();
        let mut length = 0;
        loop {
            let read = decoder.read(&mut chunk).map_err(|_| damaged())?;
            if read == 0 {
                break;
            }
            length += read as u64;
            if length > entry.length {
                return Err(damaged());
            }
            hash.update(&chunk[..read]);
            take(&chunk[..read])?;
        }
        let hash: Hash = hash.finalize().into();
        if hash == entry.hash && length == entry.length { Ok(()) } else { Err(damaged()) }
    }
}

/// Appends to a file and hashes the bytes. It stores the [`StorageError`], which `io::Error` cannot
/// carry.
struct FileWriter<F> {
    file: F,
    offset: u64,
    hash: Sha256,
    failure: Option<StorageError>,
}

impl<F: StorageFile> Write for FileWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Err(error) = self.file.write_at(self.offset, bytes) {
            self.failure.get_or_insert(error);
            return Err(io::Error::other("the file failed"));
        }
        self.offset += bytes.len() as u64;
        self.hash.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
