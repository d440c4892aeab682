//! The lines of the archive's manifest.

use crate::seal::{Hash, parse_hash};
use crate::segment::segment_name;
use crate::snapshot::snapshot_name;
use std::fmt;

/// Name of the manifest in the archive directory.
pub const MANIFEST_NAME: &str = "archive.manifest";
pub(super) const MANIFEST_PREPARING_NAME: &str = "archive.manifest.preparing";

/// The kind of an archived file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ArchiveKind {
    /// A log segment.
    Segment,
    /// A snapshot.
    Snapshot,
}

impl ArchiveKind {
    fn word(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Snapshot => "snapshot",
        }
    }

    /// Name of the file in the journal directory.
    pub fn name(self, number: u64) -> String {
        match self {
            Self::Segment => segment_name(number),
            Self::Snapshot => snapshot_name(number),
        }
    }
}

/// One archived file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArchiveEntry {
    /// Segment or snapshot.
    pub kind: ArchiveKind,
    /// Number of the segment, or index of the snapshot.
    pub number: u64,
    /// Bytes of the file in the journal directory.
    pub length: u64,
    /// SHA-256 of the original file.
    pub hash: Hash,
    /// Bytes of the compressed copy.
    pub stored_length: u64,
    /// SHA-256 of the compressed copy.
    pub stored_hash: Hash,
}

impl ArchiveEntry {
    /// Name of the file in the journal directory.
    pub fn name(&self) -> String {
        self.kind.name(self.number)
    }

    /// Name of the copy in the archive.
    pub fn stored_name(&self) -> String {
        stored_name(self.kind, self.number)
    }

    /// Parses a manifest line. Returns `None` if its syntax or CRC is invalid.
    pub fn parse(line: &str) -> Option<Self> {
        let (content, crc) = line.rsplit_once(" crc ")?;
        if u32::from_str_radix(crc, 16).ok()? != crc32c::crc32c(content.as_bytes()) {
            return None;
        }
        let words: Vec<&str> = content.split(' ').collect();
        let [
            kind,
            number,
            "length",
            length,
            "sha256",
            hash,
            "stored",
            stored,
            "stored_sha256",
            stored_hash,
        ] = words[..]
        else {
            return None;
        };
        let kinds = [ArchiveKind::Segment, ArchiveKind::Snapshot];
        Some(Self {
            kind: kinds.into_iter().find(|known| known.word() == kind)?,
            number: number.parse().ok()?,
            length: length.parse().ok()?,
            hash: parse_hash(hash)?,
            stored_length: stored.parse().ok()?,
            stored_hash: parse_hash(stored_hash)?,
        })
    }
}

pub(super) fn stored_name(kind: ArchiveKind, number: u64) -> String {
    format!("{}.lz4", kind.name(number))
}

/// Formats the line of the manifest, without the line feed.
impl fmt::Display for ArchiveEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = format!(
            "{} {} length {} sha256 {} stored {} stored_sha256 {}",
            self.kind.word(),
            self.number,
            self.length,
            hex::encode(self.hash),
            self.stored_length,
            hex::encode(self.stored_hash)
        );
        write!(
            f,
            "{content} crc {:08x}",
            crc32c::crc32c(content.as_bytes())
        )
    }
}
