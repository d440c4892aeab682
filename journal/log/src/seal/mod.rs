//! Seals make tampering with a journal's files evident; checksums detect only accidental damage
//! (docs/reference/journal-format.md, "Seals").
//!
//! A seal is the SHA-256 of a finished segment or a snapshot, chained to the previous seal, with a secret key if one is
//! given. [`Sealer`] calculates it from the files, in small steps outside the hot path. It never changes what it seals.

mod chain;
mod key;
mod loss;
mod read;
mod sealer;
mod verify;

pub use key::SealKey;
pub use loss::find_losses;
pub use read::read_seals;
pub use sealer::Sealer;
pub use verify::{SealFault, SealFinding, SealReport, verify_seals};

use crate::primitives::header_block::{FORMAT_VERSION, remedy};
use crate::storage::StorageError;
use crate::{Checksum, ClusterId};
use sha2::{Digest, Sha256};
use std::fmt;
use std::mem::offset_of;
use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: [u8; 8] = *b"LKSSEAL.";
/// Bytes of a stored seal.
pub const SEAL_LENGTH: usize = 256;
const KEYED: u32 = 1;

/// A SHA-256.
pub type Hash = [u8; 32];

/// The files that a chain covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum SealKind {
    /// Finished log segments, without their header blocks.
    Segment = 1,
    /// Snapshot files.
    Snapshot = 2,
}

impl SealKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Segment, Self::Snapshot];

    /// Name of the chain's file.
    pub fn file_name(self) -> &'static str {
        match self {
            Self::Segment => "segments.seals",
            Self::Snapshot => "snapshots.seals",
        }
    }

    /// The name in exported seals.
    pub fn name(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Snapshot => "snapshot",
        }
    }
}

/// An error while reading or appending seals.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SealError {
    /// An entry before the last one is invalid.
    #[error("{file}: seal {ordinal} is damaged and others follow it")]
    Damaged {
        /// Name of the chain's file.
        file: &'static str,
        /// Number of the entry, from 0.
        ordinal: u64,
    },
    /// The chain lacks the newest seal that was written to it.
    #[error("{file} was deleted, truncated or damaged: it lacks the seal `{last}`")]
    Truncated {
        /// Name of the chain's file.
        file: &'static str,
        /// The exported line of that seal.
        last: String,
    },
    /// The chain's file does not exist, but the other chain shows that it did.
    #[error("{file} was deleted")]
    Deleted {
        /// Name of the chain's file.
        file: &'static str,
    },
    /// A chain had lost seals, and was continued from the files as they were then.
    #[error(
        "seals were lost and calculated again, which can hide tampering; {kept} has what was left of the chain. Compare the \
         journal with another node or with exported seals (`lockstep journal verify --anchors`), then remove that file"
    )]
    Resealed {
        /// Name of the file with the former chain.
        kept: String,
    },
    /// An entry has another format version.
    #[error("{file}: the format version {version} of seal {ordinal} {}", remedy(*.version))]
    OtherFormat {
        /// Name of the chain's file.
        file: &'static str,
        /// Number of the entry, from 0.
        ordinal: u64,
        /// The version in the entry.
        version: u16,
    },
    /// The chain belongs to another cluster.
    #[error("{file} belongs to another cluster")]
    OtherCluster {
        /// Name of the chain's file.
        file: &'static str,
    },
    /// The key has fewer than 16 bytes.
    #[error("a key of {length} bytes is too short: at least 16 are required")]
    ShortKey {
        /// Bytes of the key.
        length: usize,
    },
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// One entry of a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seal {
    /// The kind of the sealed file.
    pub kind: SealKind,
    /// The cluster that the file belongs to.
    pub cluster_id: ClusterId,
    /// Number of the entry in its chain, from 0.
    pub ordinal: u64,
    /// Number of the segment, or index of the snapshot.
    pub number: u64,
    /// How many bytes were hashed.
    pub length: u64,
    /// Identifies the key; 0 = none.
    pub key_id: u64,
    /// SHA-256 of the sealed bytes.
    pub content: Hash,
    /// `chain` of the previous entry; zeros in the first one.
    pub previous: Hash,
    /// SHA-256 of all preceding fields, which links this entry to the previous one.
    pub chain: Hash,
    /// HMAC-SHA-256 of `chain`; zeros without a key.
    pub mac: Hash,
}

/// The stored form of [`Seal`]. `chain` hashes the fields before it, and `checksum` covers all fields before it.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawSeal {
    magic: [u8; 8],
    version: U16,
    kind: U16,
    flags: U32,
    cluster_id: ClusterId,
    ordinal: U64,
    number: U64,
    length: U64,
    key_id: U64,
    content: Hash,
    previous: Hash,
    chain: Hash,
    mac: Hash,
    _reserved: [u8; 48],
    checksum: Checksum,
}
const _: () = assert!(size_of::<RawSeal>() == SEAL_LENGTH);
const _: () = assert!(offset_of!(RawSeal, chain) == 128);

impl RawSeal {
    fn computed_checksum(&self) -> Checksum {
        Checksum::of(&self.as_bytes()[..offset_of!(Self, checksum)])
    }
}

impl Seal {
    /// Encodes the entry with its checksum.
    pub fn encode(&self) -> [u8; SEAL_LENGTH] {
        let mut raw = self.raw();
        raw.checksum = raw.computed_checksum();
        zerocopy::transmute!(raw)
    }

    /// The stored form, without its checksum.
    fn raw(&self) -> RawSeal {
        RawSeal {
            magic: MAGIC,
            version: FORMAT_VERSION.into(),
            kind: (self.kind as u16).into(),
            flags: U32::new(if self.key_id == 0 { 0 } else { KEYED }),
            cluster_id: self.cluster_id,
            ordinal: self.ordinal.into(),
            number: self.number.into(),
            length: self.length.into(),
            key_id: self.key_id.into(),
            content: self.content,
            previous: self.previous,
            chain: self.chain,
            mac: self.mac,
            ..RawSeal::new_zeroed()
        }
    }

    /// Calculates the value that `chain` must have.
    pub fn computed_chain(&self) -> Hash {
        Sha256::digest(&self.raw().as_bytes()[..offset_of!(RawSeal, chain)]).into()
    }

    /// `None` if the bytes are not a complete entry of this kind.
    fn decode(bytes: &[u8], kind: SealKind) -> Option<Result<Self, u16>> {
        let raw = RawSeal::ref_from_bytes(bytes).ok()?;
        let computed = raw.computed_checksum();
        if raw.magic != MAGIC || !raw.checksum.has_crc_of(&computed) {
            return None;
        }
        let version = raw.version.get();
        if version != FORMAT_VERSION {
            return Some(Err(version));
        }
        let seal = Self {
            kind,
            cluster_id: raw.cluster_id,
            ordinal: raw.ordinal.get(),
            number: raw.number.get(),
            length: raw.length.get(),
            key_id: raw.key_id.get(),
            content: raw.content,
            previous: raw.previous,
            chain: raw.chain,
            mac: raw.mac,
        };
        // This checks the kind, the flags, the reserved bytes and the whole checksum field.
        (seal.encode() == bytes).then_some(Ok(seal))
    }

    /// Parses a line that [`fmt::Display`] wrote. It contains kind, ordinal, number, chain and mac.
    pub fn parse_line(line: &str) -> Option<(SealKind, u64, u64, Hash, Hash)> {
        let mut words = line.split_whitespace();
        let kind = words.next()?;
        let kind = SealKind::ALL.into_iter().find(|k| k.name() == kind)?;
        let ordinal = words.next()?.parse().ok()?;
        let number = words.next()?.parse().ok()?;
        let chain = parse_hash(words.next()?)?;
        let mac = parse_hash(words.next()?)?;
        words.next().is_none().then_some((kind, ordinal, number, chain, mac))
    }
}

/// Formats the line that is exported.
impl fmt::Display for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} ", self.kind.name(), self.ordinal, self.number)?;
        write!(f, "{} {}", hex::encode(self.chain), hex::encode(self.mac))
    }
}

/// Parses 64 hexadecimal digits.
pub fn parse_hash(text: &str) -> Option<Hash> {
    hex::FromHex::from_hex(text).ok()
}

#[cfg(test)]
mod tests;
