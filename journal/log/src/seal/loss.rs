//! Detects a chain that has lost seals, and keeps the evidence when it is continued.
//!
//! A chain alone cannot show that its end is missing, so a second file has a copy of its newest entry. An attacker who
//! removes both can only be detected with exported seals.

use super::read::scan;
use super::{SEAL_LENGTH, Seal, SealError, SealKind};
use crate::Checksum;
use crate::directory::JournalMeta;
use crate::segment::segment_name;
use crate::storage::{Storage, StorageError, exists, remove_file, replace_file};

/// Suffix of a chain that was kept aside.
const KEPT_SUFFIX: &str = ".damaged";

/// What reading a whole chain has shown.
#[derive(Debug)]
pub(super) struct ChainState {
    pub kind: SealKind,
    /// The last entry before any damage.
    last: Option<Seal>,
    pub defect: Option<SealError>,
}

impl ChainState {
    /// Reads a chain, and finds its defect, if any. Fails for a chain of another format version, which must not be
    /// replaced.
    pub fn read<S: Storage>(storage: &S, meta: &JournalMeta, kind: SealKind) -> Result<Self, SealError> {
        let file = kind.file_name();
        // The copy is written after the entry, so it is read first. A damaged copy proves nothing.
        let mut unseen_newest = Seal::decode(&content(storage, &last_name(kind))?, kind).and_then(Result::ok);
        let mut last = None;
        let scanned = scan(storage, kind, |seal| {
            if unseen_newest.is_some_and(|newest| newest.chain == seal.chain) {
                unseen_newest = None;
            }
            last = Some(seal);
        });
        let is_foreign = last.is_some_and(|last| last.cluster_id != meta.cluster_id);
        if is_foreign {
            last = None;
        }
        let defect = match scanned {
            Err(error @ SealError::Damaged { .. }) => Some(error),
            Err(error) => return Err(error),
            Ok(()) => {
                if is_foreign {
                    Some(SealError::OtherCluster { file })
                } else if let Some(newest) = unseen_newest {
                    Some(SealError::Truncated { file, last: newest.to_string() })
                } else if is_deleted(storage, kind)? {
                    Some(SealError::Deleted { file })
                } else {
                    None
                }
            }
        };
        Ok(Self { kind, last, defect })
    }

    /// Keeps a chain with a defect aside, and replaces it by its intact entries. Returns the entry to continue. It can
    /// be interrupted and repeated.
    pub fn repair<S: Storage>(&self, storage: &S) -> Result<Option<Seal>, StorageError> {
        let file = self.kind.file_name();
        let mut last = self.last;
        if self.defect.is_some() {
            let bytes = content(storage, file)?;
            let checksum = hex::encode(&Checksum::of(&bytes).0[..4]);
            replace_file(storage, &format!("{file}.{checksum}{KEPT_SUFFIX}"), &bytes)?;
            // A chain leaves out no segment, so it begins anew if the next one has been archived.
            if let Some(seal) = last
                && self.kind == SealKind::Segment
                && !exists(storage, &segment_name(seal.number + 1))?
            {
                last = None;
            }
            let length = last.map_or(0, |last| (last.ordinal as usize + 1) * SEAL_LENGTH);
            replace_file(storage, file, &bytes[..length.min(bytes.len())])?;
        }
        store_last(storage, self.kind, last.as_ref())?;
        Ok(last)
    }
}

/// Returns every sign that seals were lost, now or earlier.
pub fn find_losses<S: Storage>(storage: &S, meta: &JournalMeta, kind: SealKind) -> Result<Vec<SealError>, SealError> {
    let defect = ChainState::read(storage, meta, kind)?.defect;
    Ok(defect.into_iter().chain(earlier_losses(storage, kind)?).collect())
}

/// One error for each chain that was kept aside, until an operator removes it.
pub(super) fn earlier_losses<S: Storage>(storage: &S, kind: SealKind) -> Result<Vec<SealError>, StorageError> {
    let is_kept = |name: &String| name.starts_with(kind.file_name()) && name.ends_with(KEPT_SUFFIX);
    Ok(storage.list()?.into_iter().filter(is_kept).map(|kept| SealError::Resealed { kept }).collect())
}

/// Durably stores the copy of a chain's newest entry, unless it is there already.
pub(super) fn store_last<S: Storage>(storage: &S, kind: SealKind, last: Option<&Seal>) -> Result<(), StorageError> {
    let name = last_name(kind);
    match last.map(Seal::encode) {
        Some(entry) if content(storage, &name)? == entry => Ok(()),
        Some(entry) => replace_file(storage, &name, &entry),
        None => remove_file(storage, &name),
    }
}

fn last_name(kind: SealKind) -> String {
    format!("{}.last", kind.file_name())
}

/// Whether a chain's file is missing although the other chain shows that it existed. The sealer creates the chain of
/// segments, then that of snapshots, and only then appends to either.
fn is_deleted<S: Storage>(storage: &S, kind: SealKind) -> Result<bool, StorageError> {
    let has_existed = match kind {
        SealKind::Segment => exists(storage, SealKind::Snapshot.file_name())?,
        SealKind::Snapshot => storage.stat(SealKind::Segment.file_name()).is_ok_and(|info| info.length > 0),
    };
    Ok(has_existed && !exists(storage, kind.file_name())?)
}

/// The bytes of a file. A missing file counts as empty.
fn content<S: Storage>(storage: &S, name: &str) -> Result<Vec<u8>, StorageError> {
    match storage.map(name) {
        Err(StorageError::NotFound { .. }) => Ok(Vec::new()),
        bytes => Ok(bytes?.to_vec()),
    }
}
