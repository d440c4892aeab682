//! An identity that distinguishes a file from all of its copies.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Device, inode and time of creation. They stay the same when the file is written, renamed or moved within its file
/// system. A copy from `cp -a`, `rsync` or a backup has another inode or time. A snapshot of the file system or volume
/// has only another device, and Linux may assign other device numbers in each boot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FileId {
    /// The device number (`st_dev`).
    pub device: u64,
    /// The inode number (`st_ino`).
    pub inode: u64,
    /// Creation time in ns since the Unix epoch; 0 if the file system does not store it.
    pub created: u64,
}

impl FileId {
    /// The id of the file at `path`, following symbolic links.
    pub fn of_path(path: &Path) -> io::Result<Self> {
        Ok(Self::of(&std::fs::metadata(path)?))
    }

    fn of(metadata: &Metadata) -> Self {
        let created = metadata.created().ok();
        let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: created.map_or(0, |time| time.as_nanos() as u64),
        }
    }

    /// Whether two ids from one boot are of the same file.
    pub fn is_same(&self, other: &Self) -> bool {
        self.device == other.device && self.is_same_across_boots(other)
    }

    /// Whether two ids from different boots are of the same file. The time is ignored if either is
    /// 0.
    pub fn is_same_across_boots(&self, other: &Self) -> bool {
        let created = self.created == other.created || self.created == 0 || other.created == 0;
        self.inode == other.inode && created
    }
}

/// The stored form of [`FileId`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RawFileId {
    device: U64,
    inode: U64,
    created: U64,
}
const _: () = assert!(size_of::<RawFileId>() == 24);

impl RawFileId {
    pub(crate) fn new(id: FileId) -> Self {
        Self { device: id.device.into(), inode: id.inode.into(), created: id.created.into() }
    }

    pub(crate) fn get(&self) -> FileId {
        FileId { device: self.device.get(), inode: self.inode.get(), created: self.created.get() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_changes_on_copy_but_not_on_rename() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        std::fs::write(path("original"), "text").unwrap();
        let original = FileId::of_path(&path("original")).unwrap();
        std::fs::copy(path("original"), path("copy")).unwrap();
        assert!(!original.is_same(&FileId::of_path(&path("copy")).unwrap()));
        std::fs::rename(path("original"), path("renamed")).unwrap();
        std::fs::write(path("renamed"), "other text").unwrap();
        let renamed = FileId::of_path(&path("renamed")).unwrap();
        assert!(original.is_same(&renamed));
        assert_eq!(RawFileId::new(original).get(), original);
    }
}
