//! Atomic, durable replacement of a small file: a crash leaves the old contents or the new, and `Ok` means the new.
//!
//! A file must have one writer at a time. The temporary file is always `PATH.new`, so that crashes leave at most one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// `mode` has the permissions of the new file, before the umask.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    // A leftover may have another owner or mode.
    let _ = fs::remove_file(&temporary);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
    if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    fs::rename(temporary, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
