//! The free space of the disk that holds a directory.

use std::fs::File;
use std::io;
use std::path::Path;

/// Space of a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    /// Free space for an ordinary user, without what is reserved for root.
    pub free: u64,
    /// Total size of the file system.
    pub size: u64,
}

/// Reads the free space repeatedly. It keeps the directory open.
#[derive(Debug)]
pub struct DiskSpaceProbe(File);

impl DiskSpaceProbe {
    /// Opens the directory whose file system is measured.
    pub fn open(directory: &Path) -> io::Result<Self> {
        File::open(directory).map(Self)
    }

    /// Reads the current values with `fstatvfs`.
    pub fn read(&self) -> io::Result<DiskSpace> {
        let (free, size) = crate::host::os::file_system_space(&self.0)?;
        Ok(DiskSpace { free, size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_space_in_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let space = DiskSpaceProbe::open(directory.path()).unwrap().read().unwrap();
        assert!(space.free <= space.size && space.size > 1 << 20, "{space:?}");
        assert!(DiskSpaceProbe::open(&directory.path().join("not there")).is_err());
    }
}
