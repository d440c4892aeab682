//! Reads the file that holds a chain of seals, and distinguishes a torn last entry from damage.

use super::{SEAL_LENGTH, Seal, SealError, SealKind};
use crate::storage::{Storage, StorageError};

/// Reads all complete entries. An incomplete last entry is torn and is ignored.
pub fn read_seals<S: Storage>(storage: &S, kind: SealKind) -> Result<Vec<Seal>, SealError> {
    let mut seals = Vec::new();
    scan(storage, kind, |seal| seals.push(seal))?;
    Ok(seals)
}

/// Visits the entries up to the first one that is damaged, and keeps none in memory.
pub(super) fn scan<S: Storage>(storage: &S, kind: SealKind, mut visit: impl FnMut(Seal)) -> Result<(), SealError> {
    let bytes = match storage.map(kind.file_name()) {
        Err(StorageError::NotFound { .. }) => return Ok(()),
        other => other?,
    };
    let file = kind.file_name();
    let mut torn = None;
    for (ordinal, entry) in (0..).zip(bytes.chunks(SEAL_LENGTH)) {
        match Seal::decode(entry, kind) {
            Some(Ok(seal)) if torn.is_none() && seal.ordinal == ordinal => visit(seal),
            Some(Err(version)) if torn.is_none() => {
                return Err(SealError::OtherFormat { file, ordinal, version });
            }
            // Zeros after a torn entry are not an entry; the file was only extended.
            None if crate::primitives::bytes::all_zero(entry) || torn.is_none() => {
                torn = torn.or(Some(ordinal));
            }
            _ => {
                let ordinal = torn.unwrap_or(ordinal);
                return Err(SealError::Damaged { file, ordinal });
            }
        }
    }
    Ok(())
}
