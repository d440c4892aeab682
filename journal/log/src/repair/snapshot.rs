//! Verifies a snapshot, and replaces a damaged one by a copy of the same snapshot.
//!
//! Nodes of different releases may write different bytes for the same state, so a copy comes whole from one source.

use super::{Check, FileName, NO_COPY, Remote, RepairError, Step, Window, if_exists};
use crate::directory::JournalMeta;
use crate::primitives::position::BLOCK_LENGTH;
use crate::reader::{EndReason, JournalReader, ReadOptions};
use crate::seal::{Hash, SealKind, read_seals};
use crate::snapshot::{SnapshotHeader, snapshot_name};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file};
use crate::{Checksum, ClusterId, LogTail};
use sha2::{Digest, Sha256};

const BLOCK: usize = BLOCK_LENGTH as usize;

/// Verifies the blocks of a snapshot in order.
#[derive(Debug, Default)]
struct Verifier {
    header: Option<SnapshotHeader>,
    offset: u64,
    /// CRC of the current section so far.
    crc: u32,
}

impl Verifier {
    fn is_complete(&self) -> bool {
        self.header.as_ref().is_some_and(|header| header.file_length == self.offset)
    }

    /// Takes the whole blocks of `bytes`, up to the end of the snapshot, and returns them. `None`: there is none, or
    /// one is damaged.
    fn take<'a>(&mut self, bytes: &'a [u8], id: (ClusterId, u64)) -> Option<&'a [u8]> {
        let mut taken = 0;
        for block in bytes.as_chunks::<BLOCK>().0 {
            if self.is_complete() {
                break;
            }
            self.take_block(block, id)?;
            self.offset += BLOCK_LENGTH;
            taken += BLOCK;
        }
        (taken != 0).then(|| &bytes[..taken])
    }

    fn take_block(&mut self, block: &[u8], id: (ClusterId, u64)) -> Option<()> {
        let Some(header) = &self.header else {
            let header = SnapshotHeader::decode(block).ok()?;
            let is_right = (header.info.cluster_id, header.info.tail.index) == id;
            return is_right.then(|| self.header = Some(header));
        };
        let mut sections = header.sections.iter();
        let section = sections.find(|section| self.offset < section.offset + section.length)?;
        let left = section.offset + section.length - self.offset;
        let (content, padding) = block.split_at(left.min(BLOCK_LENGTH) as usize);
        self.crc = crc32c::crc32c_append(self.crc, content);
        let is_intact = left > BLOCK_LENGTH || Checksum::of_crc(std::mem::take(&mut self.crc)) == section.checksum;
        (is_intact && crate::primitives::bytes::all_zero(padding)).then_some(())
    }
}

/// A copy that is being received under a temporary name.
#[derive(Debug)]
struct Incoming<F> {
    file: F,
    verifier: Verifier,
    hash: Sha256,
}

/// Verifies and repairs one snapshot.
#[derive(Debug)]
pub struct SnapshotCheck<S: Storage> {
    journal: S,
    meta: JournalMeta,
    index: u64,
    length: u64,
    local: Verifier,
    is_damaged: bool,
    incoming: Option<Incoming<S::File>>,
}

impl<S: Storage> SnapshotCheck<S> {
    /// Begins the check of the snapshot after batch `index`.
    pub fn new(
        journal: &S,
        meta: &JournalMeta,
        index: u64,
        window: &mut Window<S::File>,
    ) -> Result<Self, StorageError> {
        let file = if_exists(journal.open_to_read(&snapshot_name(index)))?;
        let length = file.as_ref().map_or(Ok(0), StorageFile::length)?;
        window.open(file);
        Ok(Self {
            journal: journal.clone(),
            meta: *meta,
            index,
            length,
            local: Verifier::default(),
            is_damaged: false,
            incoming: None,
        })
    }

    /// The next snapshot that is written removes what a crash leaves under this name.
    fn preparing_name(&self) -> String {
        snapshot_name(self.index) + ".preparing"
    }

    fn fetch(&mut self, remote: &mut Remote) -> Result<Step, StorageError> {
        let id = (self.meta.cluster_id, self.index);
        let preparing = self.preparing_name();
        let offset = self.incoming.as_ref().map_or(0, |incoming| incoming.verifier.offset);
        let bytes = match remote.get(FileName::Snapshot(self.index), offset, BLOCK) {
            Ok([]) if offset == 0 => return Ok(Step::SourceFailed(NO_COPY)),
            Ok(bytes) => bytes,
            Err(chunk) => return Ok(Step::Fetch(chunk)),
        };
        let mut incoming = match self.incoming.take() {
            Some(incoming) => incoming,
            None => {
                remove_file(&self.journal, &preparing)?;
                Incoming {
                    file: self.journal.create(&preparing, WriteMode::Buffered)?,
                    verifier: Verifier::default(),
                    hash: Sha256::new(),
                }
            }
        };
        let Some(bytes) = incoming.verifier.take(bytes, id) else {
            return self.discard(NO_COPY);
        };
        incoming.file.write_at(offset, bytes)?;
        incoming.hash.update(bytes);
        let is_complete = incoming.verifier.is_complete();
        let header = incoming.verifier.header.as_ref().filter(|_| is_complete);
        let Some(tail) = header.map(|header| header.info.tail) else {
            self.incoming = Some(incoming);
            return Ok(Step::Continue);
        };
        if let Some(why) = self.objection(tail, incoming.hash.finalize().into()) {
            return self.discard(why);
        }
        incoming.file.sync()?;
        drop(incoming.file);
        self.journal.rename(&preparing, &snapshot_name(self.index))?;
        self.journal.sync_directory()?;
        Ok(Step::Repaired)
    }

    /// Why an intact snapshot that ends at `tail` and has this hash is not the one that was here.
    fn objection(&self, tail: LogTail, hash: Hash) -> Option<&'static str> {
        let seals = read_seals(&self.journal, SealKind::Snapshot).unwrap_or_default();
        let mut seals = seals.iter();
        if seals.any(|seal| seal.number == self.index && seal.content != hash) {
            return Some("does not match the snapshot's seal");
        }
        let options = ReadOptions { from: tail, ..ReadOptions::ALL };
        let mut reader = JournalReader::concurrent(self.journal.clone(), &self.meta, options);
        let is_at_end = matches!(reader.peek(), Ok(None));
        let is_other = matches!(reader.end_reason(), Some(EndReason::DoesNotFollow(_)));
        (is_at_end && is_other).then_some("has a snapshot of another log")
    }

    fn discard(&self, why: &'static str) -> Result<Step, StorageError> {
        remove_file(&self.journal, &self.preparing_name())?;
        Ok(Step::SourceFailed(why))
    }
}

impl<S: Storage> Check<S> for SnapshotCheck<S> {
    fn step(&mut self, window: &mut Window<S::File>, remote: &mut Remote) -> Result<Step, RepairError> {
        if self.is_damaged {
            // A partial copy may hold the last free space of the disk.
            let fetched = self.fetch(remote);
            return Ok(fetched.inspect_err(|_| drop(self.discard(NO_COPY)))?);
        }
        let bytes = window.get(self.local.offset, BLOCK)?;
        let taken = self.local.take(bytes, (self.meta.cluster_id, self.index));
        if self.local.is_complete() && self.length == self.local.offset {
            return Ok(Step::Intact);
        }
        self.is_damaged = taken.is_none();
        Ok(Step::Continue)
    }

    fn progress(&self) -> u64 {
        0
    }

    fn missing(&mut self, _: &mut Window<S::File>) -> String {
        format!("the state after batch {} is missing", self.index)
    }
}
