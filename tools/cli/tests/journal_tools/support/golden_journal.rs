//! Finds and copies the golden journals.

use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

pub fn golden(version: u16) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(format!("version-{version}"))
}

/// Copies the golden files. No test may write to the directory in the repository, not even a lock file.
pub fn copy_of_golden(version: u16) -> TempDir {
    let directory = TempDir::new().unwrap();
    let journal = directory.path().join("journal");
    fs::create_dir(&journal).unwrap();
    for entry in fs::read_dir(golden(version).join("journal")).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), journal.join(entry.file_name())).unwrap();
    }
    directory
}
