//! Verifies files against their seals, and reports every mismatch.

use super::{Hash, Seal, SealError, SealKey, SealKind, read_seals};
use crate::directory::JournalMeta;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::segment_name;
use crate::snapshot::snapshot_name;
use crate::storage::{Storage, StorageError};
use sha2::{Digest, Sha256};
use thiserror::Error;

/// The way in which a seal failed verification.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SealFault {
    /// The entry does not hash to its `chain` value.
    #[error("the entry does not match its chain value")]
    Entry,
    /// `previous` is not the `chain` value of the preceding entry.
    #[error("it does not continue the previous entry")]
    Chain,
    /// Segments before this one have no seal.
    #[error("it follows number {before}: numbers between them are missing")]
    Gap {
        /// The segment number of the preceding entry.
        before: u64,
    },
    /// The MAC does not verify with the given key.
    #[error("it does not match the key: it is forged")]
    Forged,
    /// The entry was sealed with a different key.
    #[error("it was sealed with another key ({key_id:016x})")]
    OtherKey {
        /// Id of that key.
        key_id: u64,
    },
    /// A key was given, but the entry has no MAC.
    #[error("it was sealed without a key")]
    NotKeyed,
    /// The entry belongs to another cluster.
    #[error("it belongs to another cluster")]
    OtherCluster,
    /// The file does not match the sealed hash.
    #[error("the file was changed after it was sealed")]
    Altered,
    /// The sealed file is not in the directory.
    #[error("the file does not exist (archived or removed)")]
    Absent,
    /// The chain does not contain the exported seal.
    #[error("the chain does not contain the exported seal: it was created again, or cut")]
    Anchor,
}

impl SealFault {
    /// Whether this fault is damage. `Absent` is only informational, because the archive has its
    /// own hashes.
    pub fn is_damage(&self) -> bool {
        !matches!(self, Self::Absent)
    }
}

/// One fault of one seal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SealFinding {
    /// Number of the entry in its chain, from 0.
    pub ordinal: u64,
    /// Segment number or snapshot index.
    pub number: u64,
    /// What is wrong.
    pub fault: SealFault,
}

/// The result of [`verify_seals`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SealReport {
    /// The chain that was verified.
    pub kind: SealKind,
    /// The number of entries in the chain.
    pub seal_count: u64,
    /// Files whose content matches the seal.
    pub content_count: u64,
    /// The newest seal, if there is one.
    pub last: Option<Seal>,
    /// All faults that were found.
    pub findings: Vec<SealFinding>,
}

impl SealReport {
    /// Whether no finding is damage ([`SealFault::is_damage`]).
    pub fn is_sound(&self) -> bool {
        !self.findings.iter().any(|finding| finding.fault.is_damage())
    }
}

/// Verifies one chain and its files. With a key, every entry must have been sealed with it. `anchor`: ordinal and chain
/// value of a seal that was exported earlier.
pub fn verify_seals<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    kind: SealKind,
    key: Option<&SealKey>,
    anchor: Option<(u64, Hash)>,
) -> Result<SealReport, SealError> {
    let seals = read_seals(storage, kind)?;
    let mut report = SealReport {
        kind,
        seal_count: seals.len() as u64,
        content_count: 0,
        last: seals.last().copied(),
        findings: Vec::new(),
    };
    let mut before: Option<&Seal> = None;
    for seal in &seals {
        for fault in entry_faults(seal, before, meta, key) {
            report.find(seal, fault);
        }
        match content(storage, meta, seal)? {
            None => report.find(seal, SealFault::Absent),
            Some(hash) if hash == seal.content => report.content_count += 1,
            Some(_) => report.find(seal, SealFault::Altered),
        }
        before = Some(seal);
    }
    if let Some((ordinal, chain)) = anchor {
        let found = seals.get(ordinal as usize);
        if found.is_none_or(|seal| seal.chain != chain) {
            let number = found.map_or(0, |seal| seal.number);
            let fault = SealFault::Anchor;
            report.findings.push(SealFinding { ordinal, number, fault });
        }
    }
    Ok(report)
}

impl SealReport {
    fn find(&mut self, seal: &Seal, fault: SealFault) {
        let ordinal = seal.ordinal;
        let number = seal.number;
        self.findings.push(SealFinding { ordinal, number, fault });
    }
}

fn entry_faults(seal: &Seal, before: Option<&Seal>, meta: &JournalMeta, key: Option<&SealKey>) -> Vec<SealFault> {
    let mut faults = Vec::new();
    if seal.computed_chain() != seal.chain {
        faults.push(SealFault::Entry);
    }
    if seal.previous != before.map_or([0; 32], |before| before.chain) {
        faults.push(SealFault::Chain);
    }
    if let Some(before) = before.map(|before| before.number)
        && seal.kind == SealKind::Segment
        && seal.number != before + 1
    {
        faults.push(SealFault::Gap { before });
    }
    if seal.cluster_id != meta.cluster_id {
        faults.push(SealFault::OtherCluster);
    }
    let key_id = seal.key_id;
    match key {
        Some(_) if key_id == 0 => faults.push(SealFault::NotKeyed),
        Some(key) if key.id() != key_id => faults.push(SealFault::OtherKey { key_id }),
        Some(key) if !key.verify(&seal.chain, &seal.mac) => faults.push(SealFault::Forged),
        _ => {}
    }
    faults
}

/// Hashes the file that a seal covers; `None` if it does not exist.
fn content<S: Storage>(storage: &S, meta: &JournalMeta, seal: &Seal) -> Result<Option<Hash>, StorageError> {
    let (name, begin, length) = match seal.kind {
        SealKind::Segment => {
            let name = segment_name(seal.number);
            (name, BLOCK_LENGTH as usize, meta.segment_data_length)
        }
        SealKind::Snapshot => (snapshot_name(seal.number), 0, seal.length),
    };
    let bytes = match storage.map(&name) {
        Err(StorageError::NotFound { .. }) => return Ok(None),
        other => other?,
    };
    let content = bytes.get(begin..).unwrap_or_default();
    let rest = length as usize;
    if seal.kind == SealKind::Snapshot && content.len() != rest {
        return Ok(Some([0; 32]));
    }
    let mut hash = Sha256::new();
    let there = &content[..rest.min(content.len())];
    hash.update(there);
    let zeros = [0; 4096];
    let mut missing = rest - there.len();
    while missing > 0 {
        let length = missing.min(zeros.len());
        hash.update(&zeros[..length]);
        missing -= length;
    }
    Ok(Some(hash.finalize().into()))
}
