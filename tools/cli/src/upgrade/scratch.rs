//! A temporary directory that is also removed after its process was killed, by the next one that creates such a
//! directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

const PREFIX: &str = "lockstep-check-";
/// A younger directory may be about to be locked.
const AGE_MIN: Duration = Duration::from_secs(10);

pub struct Scratch {
    directory: TempDir,
    /// Shows that the directory is in use.
    _lock: File,
}

impl Scratch {
    /// Creates the directory in the first of `parents` that this process can write to.
    pub fn create(parents: &[PathBuf]) -> io::Result<Self> {
        let mut last_error = io::ErrorKind::NotFound.into();
        for parent in parents {
            match Self::create_in(parent) {
                Ok(scratch) => return Ok(scratch),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX) && is_abandoned(&entry) {
                // A failure is ignored, because the directory may belong to another user.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        let private = fs::Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(parent)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        Ok(Self { directory, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn is_abandoned(entry: &fs::DirEntry) -> bool {
    let is_old = |found: fs::Metadata| {
        let age = found.modified().ok().and_then(|at| at.elapsed().ok());
        found.is_dir() && age.is_some_and(|age| age >= AGE_MIN)
    };
    entry.metadata().is_ok_and(is_old) && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_that_no_process_uses_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let parents = [parent.path().join("missing"), parent.path().to_owned()];
        let used = Scratch::create(&parents).unwrap();
        let [abandoned, other] = [PREFIX, "other"].map(|name| parent.path().join(name));
        for path in [&abandoned, &other, used.path()] {
            fs::create_dir_all(path).unwrap();
            File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        Scratch::create(&parents).unwrap();
        assert_eq!([&abandoned, &other, used.path()].map(Path::exists), [false, true, true]);
    }
}
