//! Detects file systems that lose their files in a power cut. On tmpfs a sync succeeds, but
//! protects nothing.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58f6;
const OVERLAY: u64 = 0x794c_7630;

/// Whether a directory survives a power failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Volatility {
    /// The file system is not known to be in memory.
    Durable,
    /// The content is lost at a power failure. The field is the name of the file system.
    Volatile(&'static str),
}

impl Volatility {
    /// Checks the file system of `directory`. For an overlay, it checks the upper layer, if that is visible.
    pub fn of(directory: &Path) -> io::Result<Self> {
        match crate::host::os::file_system_magic(&File::open(directory)?)? {
            TMPFS => Ok(Self::Volatile("tmpfs")),
            RAMFS => Ok(Self::Volatile("ramfs")),
            OVERLAY => Ok(upper_layer(directory).map_or(Self::Durable, |upper| of_layer(&upper))),
            _ => Ok(Self::Durable),
        }
    }
}

fn of_layer(upper: &Path) -> Volatility {
    let magic = File::open(upper).and_then(|file| crate::host::os::file_system_magic(&file));
    match magic {
        Ok(TMPFS) => Volatility::Volatile("overlay on tmpfs"),
        Ok(RAMFS) => Volatility::Volatile("overlay on ramfs"),
        _ => Volatility::Durable,
    }
}

/// Returns the upper directory of the overlay mount that holds `directory`. The longest matching mount point counts.
fn upper_layer(directory: &Path) -> Option<PathBuf> {
    let directory = directory.canonicalize().ok()?;
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").ok()?;
    upper_layer_in(&mounts, &directory)
}

fn upper_layer_in(mounts: &str, directory: &Path) -> Option<PathBuf> {
    mounts
        .lines()
        .filter_map(|line| {
            let (mount, kind) = line.split_once(" - ")?;
            let point = mount.split(' ').nth(4)?;
            let options = kind.strip_prefix("overlay ")?.split(' ').nth(1)?;
            let upper = options.split(',').find_map(|option| option.strip_prefix("upperdir="))?;
            directory.starts_with(point).then(|| (point.len(), PathBuf::from(upper)))
        })
        .max_by_key(|(length, _)| *length)
        .map(|(_, upper)| upper)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "depends on the host: /dev/shm"]
    fn detects_tmpfs_as_volatile() {
        if Path::new("/dev/shm").is_dir() {
            assert_eq!(Volatility::of(Path::new("/dev/shm")).unwrap(), Volatility::Volatile("tmpfs"));
        } else {
            println!("SKIP: no /dev/shm");
        }
        assert!(Volatility::of(Path::new("/nonexistent")).is_err());
        assert_eq!(Volatility::of(Path::new("/proc")).unwrap(), Volatility::Durable);
    }

    #[test]
    fn an_overlay_is_as_volatile_as_its_upper_layer() {
        let mounts = "1 0 0:1 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/disk/u,workdir=/w\n\
                      2 1 0:2 / /mem rw shared:1 - overlay overlay rw,lowerdir=/l,upperdir=/dev/shm/u,workdir=/w\n\
                      3 1 0:3 / /proc rw - proc proc rw\n";
        let upper = |directory| upper_layer_in(mounts, Path::new(directory));
        assert_eq!(upper("/srv"), Some(PathBuf::from("/disk/u")));
        assert_eq!(upper("/mem/journal"), Some(PathBuf::from("/dev/shm/u")));
    }
}
