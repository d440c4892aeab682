//! Locates the third-party files that some tests read. They are not part of the repository (`docs/design/testing.md`).

use std::path::{Path, PathBuf};

const VARIABLE: &str = "LOCKSTEP_TEST_DATA";

/// Returns the path of `name`, such as `data/AMZN_message_kv6003.csv.xz`, in the directory `$LOCKSTEP_TEST_DATA`. If
/// the variable is unset or empty, prints a `SKIP:` line and returns `None`.
///
/// # Panics
/// If the variable is set and the file is missing, so that a wrong directory cannot turn a test into a skip.
pub fn file(name: &str) -> Option<PathBuf> {
    let Some(directory) = std::env::var_os(VARIABLE).filter(|value| !value.is_empty()) else {
        println!("SKIP: {VARIABLE} is not set");
        return None;
    };
    let path = Path::new(&directory).join(name);
    assert!(
        path.is_file(),
        "{} is missing: set {VARIABLE} to the absolute path of a directory with the files listed in \
         docs/design/testing.md, or unset it",
        path.display()
    );
    Some(path)
}
