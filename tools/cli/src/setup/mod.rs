//! Writes the files of a cluster's nodes: `lockstep init --hosts` for a new cluster, and `lockstep join` for one more
//! node (decision 0073).

pub mod bootstrap;
pub mod first_start;
mod fix;
pub mod gateways;
pub mod host;
pub mod join;
pub mod node_file;
pub mod set_aside;
mod site;
pub mod system;
pub mod trading;
pub mod tuned;
pub mod written;

use lockstep_journal::random_id;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use zeroize::Zeroizing;

/// A new key of 32 bytes.
fn random_key() -> Result<Zeroizing<[[u8; 16]; 2]>, Fatal> {
    let random = || random_id().map_err(|e| Fatal::new(ExitCode::Setup, format!("random key: {e}")));
    Ok(Zeroizing::new([random()?, random()?]))
}

/// Writes a file that only its owner may read, and syncs it and its directory. It replaces whatever has that name, and
/// never follows a link: root may run this in a directory of the node's user.
pub fn write_private(path: &Path, content: &[u8]) -> Result<File, Fatal> {
    let write = || {
        // If this fails, so does the creation.
        let _ = std::fs::remove_file(path);
        let mut options = OpenOptions::new();
        let options = options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(path)?;
        file.write_all(content)?;
        file.sync_all()?;
        sync_parent(path).map(|()| file)
    };
    write().map_err(io_fatal("write", path))
}

/// Whether the path exists. Unlike [`Path::exists`], this counts a dangling symbolic link.
fn exists(path: &Path) -> bool {
    std::fs::symlink_metadata(path).is_ok()
}

/// Renames durably within one directory.
fn rename(from: &Path, to: &Path) -> Result<(), Fatal> {
    let renamed = std::fs::rename(from, to).and_then(|()| sync_parent(to));
    renamed.map_err(io_fatal("rename", from))
}

/// Makes a file's content, mode and name durable.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

fn io_fatal(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Fatal {
    move |error| {
        let what = format!("cannot {action} {}: {error}", path.display());
        Fatal::new(crate::output::write_code(&error), what)
    }
}

fn refused(why: impl Display) -> Fatal {
    Fatal::new(ExitCode::Usage, format!("{why}; nothing was done"))
}
