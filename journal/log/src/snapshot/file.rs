//! Reads a snapshot from a mapping. The header is checked at once, each section when it is used.

use super::{SnapshotHeader, snapshot_name};
use crate::primitives::header_block::HeaderBlockError;
use crate::storage::{Storage, StorageBytes, StorageError};
use crate::{Checksum, ClusterId};
use thiserror::Error;

/// The reason why a snapshot cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SnapshotError {
    /// The header block is invalid.
    #[error("{name}: header: {source}")]
    Header {
        /// Name of the file.
        name: String,
        /// The decoding error.
        source: HeaderBlockError,
    },
    /// The index in the header differs from that in the file's name.
    #[error("{name} holds the state after batch {found}, which does not match its name")]
    OtherIndex {
        /// Name of the file.
        name: String,
        /// The index in the header.
        found: u64,
    },
    /// The snapshot belongs to another cluster.
    #[error("{name} belongs to cluster {found}")]
    OtherCluster {
        /// Name of the file.
        name: String,
        /// The cluster id in the header.
        found: ClusterId,
    },
    /// The file's length differs from that in its header.
    #[error("{name} has {found} bytes instead of {expected}")]
    Length {
        /// Name of the file.
        name: String,
        /// The length in the header, in bytes.
        expected: u64,
        /// The actual length, in bytes.
        found: u64,
    },
    /// A section does not match its checksum.
    #[error("{name}, offset {offset}: the checksum of section {tag} is wrong")]
    Section {
        /// Name of the file.
        name: String,
        /// Tag of the section.
        tag: u32,
        /// Byte offset of the section in the file.
        offset: u64,
    },
    /// The padding after a section is not zero.
    #[error("{name}, offset {offset}: padding is not zero")]
    Padding {
        /// Name of the file.
        name: String,
        /// Byte offset of the padding in the file.
        offset: u64,
    },
    /// The header or length read back differs from what was just written.
    #[error("{name}: its header or its length differs from what was written")]
    ReadBackMismatch {
        /// Name of the file.
        name: String,
    },
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A mapped snapshot with a valid header.
#[derive(Debug)]
pub struct SnapshotFile {
    name: String,
    header: SnapshotHeader,
    bytes: StorageBytes,
}

impl SnapshotFile {
    /// Maps the snapshot after batch `index`. Checks header, length and cluster, but not the sections: see
    /// [`Self::verify`].
    pub fn open<S: Storage>(storage: &S, index: u64, cluster_id: ClusterId) -> Result<Self, SnapshotError> {
        let name = snapshot_name(index);
        let bytes = storage.map(&name)?;
        bytes.prefer_huge_pages();
        let header = Self::check(&name, &bytes, index, cluster_id)?;
        Ok(Self { name, header, bytes })
    }

    fn check(name: &str, bytes: &[u8], index: u64, cluster_id: ClusterId) -> Result<SnapshotHeader, SnapshotError> {
        let name = || name.to_owned();
        let header = SnapshotHeader::decode(bytes).map_err(|source| SnapshotError::Header { name: name(), source })?;
        let expected = header.file_length;
        let found = bytes.len() as u64;
        if header.info.cluster_id != cluster_id {
            let found = header.info.cluster_id;
            return Err(SnapshotError::OtherCluster { name: name(), found });
        }
        if header.info.tail.index != index {
            let found = header.info.tail.index;
            return Err(SnapshotError::OtherIndex { name: name(), found });
        }
        if expected != found {
            return Err(SnapshotError::Length { name: name(), expected, found });
        }
        Ok(header)
    }

    /// Name of the file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The verified header.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// The whole file.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Bytes of the section with this tag.
    pub fn section(&self, tag: u32) -> Option<&[u8]> {
        self.find_section(tag).map(|(bytes, _)| bytes)
    }

    /// Like [`Self::section`], but returns `None` if the checksum does not match. For a reader that
    /// does not verify the whole file.
    pub fn verified_section(&self, tag: u32) -> Option<&[u8]> {
        let (bytes, checksum) = self.find_section(tag)?;
        (Checksum::of(bytes) == checksum).then_some(bytes)
    }

    /// The bytes of a section, and the checksum that the header records for them.
    fn find_section(&self, tag: u32) -> Option<(&[u8], Checksum)> {
        let section = self.header.sections.iter().find(|s| s.tag == tag)?;
        let begin = section.offset;
        let end = section.offset + section.length;
        let bytes = self.bytes.get(begin as usize..end as usize)?;
        Some((bytes, section.checksum))
    }

    /// All sections in order: (tag, bytes).
    pub fn sections(&self) -> impl Iterator<Item = (u32, &[u8])> + '_ {
        let tags = self.header.sections.iter().map(|section| section.tag);
        tags.filter_map(|tag| Some((tag, self.section(tag)?)))
    }

    /// Fails if a block could not be read. That can also happen after [`Self::verify`], so call it after using the
    /// sections.
    pub fn check_readable(&self) -> Result<(), SnapshotError> {
        Ok(self.bytes.check_readable(&self.name)?)
    }

    /// Checks every byte after the header.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        for section in &self.header.sections {
            let end = (section.offset + section.length) as usize;
            let content = self.bytes.get(section.offset as usize..end);
            if content.is_none_or(|content| Checksum::of(content) != section.checksum) {
                self.check_readable()?;
                return Err(SnapshotError::Section {
                    name: self.name.clone(),
                    tag: section.tag,
                    offset: section.offset,
                });
            }
            let next = section.end().map_or(end, |next| next as usize);
            let padding = self.bytes.get(end..next);
            if !padding.is_some_and(crate::primitives::bytes::all_zero) {
                return Err(SnapshotError::Padding { name: self.name.clone(), offset: end as u64 });
            }
        }
        Ok(())
    }
}
