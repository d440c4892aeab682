//! Marks a restored journal as a disaster recovery drill (decision 0059).
//!
//! **Invariant:** a drill never fences or joins production and never writes to its archive,
//! regardless of its configuration and key file. The marker is written before any part of the log,
//! is part of every copy of the directory, and no command removes it.

use lockstep_journal::ClusterId;
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::{Storage, StorageError, replace_file};

/// The file in the journal directory.
pub const NAME: &str = "drill";

/// The content of the marker. Any content makes a drill, so damage cannot turn one into production.
#[derive(Debug)]
pub struct Drill(Vec<u8>);

impl Drill {
    /// `None`: the journal is not a drill.
    pub fn read<S: Storage>(journal: &S) -> Result<Option<Self>, StorageError> {
        match journal.map(NAME) {
            Err(StorageError::NotFound { .. }) => Ok(None),
            bytes => Ok(Some(Self(bytes?.to_vec()))),
        }
    }

    /// `random` distinguishes this drill from other ones.
    pub fn mark<S: Storage>(journal: &S, random: ClusterId) -> Result<(), StorageError> {
        let text = format!(
            "{random}\nThis journal is a drill. Without this file it could fence the production cluster (docs/how-to/disaster.md).\n"
        );
        replace_file(journal, NAME, text.as_bytes())
    }

    /// The drill's cluster key. Its cluster id is derived from it, and production accepts neither.
    pub fn key(&self, production: &SealKey) -> SealKey {
        let derived = production.mac(&[b"key of a drill", &self.0[..]].concat());
        SealKey::new(&derived).expect("a MAC is long enough for a key")
    }
}
