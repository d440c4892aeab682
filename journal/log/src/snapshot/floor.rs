//! The replay floor: after a release was backed out, no replay of the node begins before that release's last snapshot
//! (decision 0145). The previous release may apply the earlier batches differently.
//!
//! The floor is the index in the name of a file, so no damaged content can move it. The files of earlier floors stay,
//! because they tell the journal tools where the log has changed its release.

use super::{list, snapshot_name};
use crate::storage::{Storage, StorageError, exists, replace_file};

const SUFFIX: &str = ".floor";

/// Name of the file that sets the floor to the snapshot after batch `index`.
pub fn floor_name(index: u64) -> String {
    format!("{index:016}{SUFFIX}")
}

/// The index in the name of a floor's file; `None` for any other name.
pub(crate) fn floor_index(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX)?.parse().ok()
}

/// The index of the oldest snapshot from which a replay may begin; 0 = also the beginning of the log.
pub fn floor<S: Storage>(journal: &S) -> Result<u64, StorageError> {
    Ok(journal.list()?.iter().filter_map(|name| floor_index(name)).max().unwrap_or(0))
}

/// The indices of all floors, ascending.
pub fn floors<S: Storage>(journal: &S) -> Result<Vec<u64>, StorageError> {
    let mut floors: Vec<u64> = journal.list()?.iter().filter_map(|name| floor_index(name)).collect();
    floors.sort_unstable();
    Ok(floors)
}

/// Durably raises the floor to `index`.
pub fn raise_floor<S: Storage>(journal: &S, index: u64) -> Result<(), StorageError> {
    let text = format!("A release was backed out. No replay begins before {}.\n", snapshot_name(index));
    replace_file(journal, &floor_name(index), text.as_bytes())
}

/// Records that the journal was restored from a backup, which has no stream files. Those from before the floor cannot
/// be rebuilt, so a start must do without them. The record ends with the next floor.
pub fn mark_restored<S: Storage>(journal: &S) -> Result<(), StorageError> {
    match floor(journal)? {
        0 => Ok(()),
        floor => replace_file(journal, &restored_name(floor), b"This journal was restored after a back-out.\n"),
    }
}

/// Returns whether [`mark_restored`] was called under the present floor.
pub fn is_restored<S: Storage>(journal: &S) -> Result<bool, StorageError> {
    exists(journal, &restored_name(floor(journal)?))
}

fn restored_name(floor: u64) -> String {
    format!("{floor:016}.restored")
}

/// Indices of the snapshots from which a replay may begin, ascending.
pub fn list_from_floor<S: Storage>(journal: &S) -> Result<Vec<u64>, StorageError> {
    let floor = floor(journal)?;
    Ok(list(journal)?.into_iter().filter(|index| *index >= floor).collect())
}
