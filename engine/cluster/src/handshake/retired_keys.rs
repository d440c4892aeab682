//! The old cluster keys that this node keeps for peers that have not reported the new one (decision 0111).
//!
//! If such a peer is promoted, or is fenced and returns, only that key can prove which site must stop.
//!
//! **Invariant:** a key that the key files no longer have decides between two timelines, and never establishes a
//! connection.

use super::HandshakeKey;
use crate::keys::Fingerprint;
use lockstep_journal::storage::{Storage, StorageError, remove_file, replace_file};
use lockstep_pipeline::published::Published;
use lockstep_raft::NodeId;
use std::fmt::Write;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The file in the journal directory. It exists only while a rotation is incomplete.
pub const NAME: &str = "retired.keys";

/// Each peer with the last key that it is known to have. The transport changes the list, and the hard state's writer
/// stores it.
pub type RetiredKeys = Arc<Published<(NodeId, HandshakeKey)>>;

/// Reads the file. A corrupt line is skipped, because it must not keep the node from starting.
pub fn read<S: Storage>(journal: &S) -> Result<RetiredKeys, StorageError> {
    let retired = RetiredKeys::default();
    let bytes = match journal.map(NAME) {
        Err(StorageError::NotFound { .. }) => return Ok(retired),
        bytes => bytes?,
    };
    let mut all = Vec::new();
    for line in String::from_utf8_lossy(&bytes).lines() {
        let Some((node, key)) = parse(line) else {
            tracing::error!(
                "cluster: a line of `{NAME}` in the journal directory is invalid: copy the cluster key to every node"
            );
            continue;
        };
        tracing::warn!(%node, key = %key.fingerprint, "cluster: an old key is kept until this peer reports the new one or is removed");
        all.push((node, key));
    }
    retired.set(all);
    Ok(retired)
}

fn parse(line: &str) -> Option<(NodeId, HandshakeKey)> {
    let mut words = line.split(' ');
    let node = NodeId(words.next()?.parse().ok()?);
    let fingerprint = Fingerprint::decode(u64::from_str_radix(words.next()?, 16).ok()?.swap_bytes())?;
    let mut psk = Zeroizing::new([0; 32]);
    hex::decode_to_slice(words.next()?, &mut *psk).ok()?;
    Some((node, HandshakeKey { fingerprint, psk }))
}

pub fn write<S: Storage>(journal: &S, all: &[(NodeId, HandshakeKey)]) -> Result<(), StorageError> {
    if all.is_empty() {
        remove_file(journal, NAME)?;
        return journal.sync_directory();
    }
    let mut text = Zeroizing::new(String::new());
    for (node, HandshakeKey { fingerprint, psk }) in all {
        let _ = writeln!(text, "{node} {fingerprint} {}", hex::encode(psk.as_slice()));
    }
    replace_file(journal, NAME, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    #[test]
    fn the_format_is_frozen_and_extensible() {
        let line = "12 0123456789abcdef 000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
        let storage = MemoryStorage::new();
        replace_file(&storage, NAME, format!("{line} later\n").as_bytes()).unwrap();
        let all = read(&storage).unwrap().get();
        assert_eq!(all[0].0, NodeId(12));
        assert!(all[0].1.psk.iter().copied().eq(0..32));
        write(&storage, &all).unwrap();
        assert_eq!(String::from_utf8_lossy(&storage.map(NAME).unwrap()), format!("{line}\n"));
    }
}
