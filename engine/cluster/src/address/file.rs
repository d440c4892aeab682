//! The address table on disk, so that a node finds its peers after a restart, whatever its configuration file lists.

use lockstep_journal::storage::{Storage, StorageError, replace_file};
use lockstep_pipeline::status::addresses::{ADDRESSES_MAX, NodeAddress, NodeAddressError};

/// The file in the journal directory.
pub const NAME: &str = lockstep_journal::directory::ADDRESSES_NAME;

const HEADING: &str =
    "# Written by the node: id, version, peer address, client address (docs/how-to/cluster.md, \"Addresses\").\n";

/// Reads the file. A corrupt line is skipped: gossip from a peer restores it.
pub fn read<S: Storage>(journal: &S) -> Result<Vec<NodeAddress>, StorageError> {
    let bytes = match journal.map(NAME) {
        Err(StorageError::NotFound { .. }) => return Ok(Vec::new()),
        bytes => bytes?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let warn = |error: &NodeAddressError| {
        tracing::warn!("cluster: a line of `{NAME}` in the journal directory is ignored: {error}");
    };
    let parse = |line: &str| line.parse().inspect_err(warn).ok();
    Ok(lines.take(ADDRESSES_MAX).filter_map(parse).collect())
}

pub fn write<S: Storage>(journal: &S, all: &[NodeAddress]) -> Result<(), StorageError> {
    let lines = all.iter().map(|known| format!("{known}\n"));
    let text: String = [HEADING.to_owned()].into_iter().chain(lines).collect();
    replace_file(journal, NAME, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    #[test]
    fn file_round_trips_and_skips_corrupt_lines() {
        let storage = MemoryStorage::new();
        assert_eq!(read(&storage), Ok(Vec::new()));
        let all = ["1 2 a:1 b:2", "2 0 [::1]:1 10.0.0.2:2"].map(|line| line.parse().unwrap());
        write(&storage, &all).unwrap();
        assert_eq!(read(&storage).unwrap(), all);
        replace_file(&storage, NAME, b"1 2 a:1 b\xff2\n2 0 [::1]:1 10.0.0.2:2\n").unwrap();
        assert_eq!(read(&storage).unwrap(), all[1..]);
    }
}
