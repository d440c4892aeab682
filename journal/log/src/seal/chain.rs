//! Appends to the file that holds a chain of seals. It has many readers and one writer.

use super::loss::{ChainState, store_last};
use super::{Hash, SEAL_LENGTH, Seal, SealError, SealKey, SealKind};
use crate::ClusterId;
use crate::directory::JournalMeta;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode};

/// A chain of seals that is open for appending.
#[derive(Debug)]
pub(super) struct SealChain<S: Storage> {
    storage: S,
    kind: SealKind,
    cluster_id: ClusterId,
    key: Option<SealKey>,
    file: S::File,
    last: Option<Seal>,
}

impl<S: Storage> SealChain<S> {
    /// Opens the chain, or creates it. There may be only one writer. A chain with a defect is kept aside, and its
    /// intact entries are continued.
    pub fn open(storage: &S, meta: &JournalMeta, state: &ChainState, key: Option<SealKey>) -> Result<Self, SealError> {
        let kind = state.kind;
        let last = state.repair(storage)?;
        let file = match storage.create(kind.file_name(), WriteMode::Buffered) {
            Ok(file) => {
                storage.sync_directory()?;
                file
            }
            Err(StorageError::Exists { .. }) => storage.open(kind.file_name(), WriteMode::Buffered)?,
            Err(error) => return Err(error.into()),
        };
        Ok(Self { storage: storage.clone(), kind, cluster_id: meta.cluster_id, key, file, last })
    }

    /// Whether the file was deleted or truncated since it was opened.
    pub fn is_shortened(&self) -> bool {
        let length = self.last.map_or(0, |last| (last.ordinal + 1) * SEAL_LENGTH as u64);
        match self.storage.stat(self.kind.file_name()) {
            Ok(info) => info.length < length,
            Err(error) => matches!(error, StorageError::NotFound { .. }),
        }
    }

    /// The newest seal, if there is one.
    pub fn last(&self) -> Option<&Seal> {
        self.last.as_ref()
    }

    /// Seals a file of `length` bytes with this hash. The seal is on disk when this returns.
    pub fn append(&mut self, number: u64, content: Hash, length: u64) -> Result<Seal, SealError> {
        let (ordinal, previous) = match &self.last {
            Some(last) => (last.ordinal + 1, last.chain),
            None => (0, [0; 32]),
        };
        let mut seal = Seal {
            kind: self.kind,
            cluster_id: self.cluster_id,
            ordinal,
            number,
            length,
            key_id: self.key.as_ref().map_or(0, SealKey::id),
            content,
            previous,
            chain: [0; 32],
            mac: [0; 32],
        };
        seal.chain = seal.computed_chain();
        if let Some(key) = &self.key {
            seal.mac = key.mac(&seal.chain);
        }
        let offset = ordinal * SEAL_LENGTH as u64;
        self.file.write_at(offset, &seal.encode())?;
        self.file.sync()?;
        self.last = Some(seal);
        store_last(&self.storage, self.kind, Some(&seal))?;
        Ok(seal)
    }
}
