//! The permission to create a journal at a node's first start.
//!
//! `init` and `join` leave this file in the data directory. `serve` removes it before it contacts any peer, so a node
//! that has voted and lost its disk has no such file, and does not start. The file names a node, so that it does not
//! apply to the previous configuration of a machine whose `join` was interrupted.

use super::{io_fatal, sync_parent, write_private};
use lockstep_config::{Config, journal_directory};
use lockstep_journal::directory::META_NAME;
use lockstep_runtime::fatal::Fatal;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const NAME: &str = "first-start";

fn content(node: u64) -> String {
    format!("Node {node} has never run. `lockstep serve` creates its journal and removes this file.\n")
}

/// Creates the data directory, with the permission for `node`. Returns the file's path.
pub fn permit(data: &Path, node: u64) -> Result<PathBuf, Fatal> {
    fs::create_dir_all(data).map_err(io_fatal("create", data))?;
    let path = data.join(NAME);
    write_private(&path, content(node).as_bytes())?;
    Ok(path)
}

/// Creates the journal if this node has the permission, and uses the permission up.
pub fn create_journal(config: &Config) -> Result<(), Fatal> {
    let path = config.data.directory.join(NAME);
    match fs::read(&path) {
        Ok(found) if found == content(config.cluster.node).as_bytes() => {}
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Err(io_fatal("read", &path)(error));
        }
        _ => return Ok(()),
    }
    // A start may have been interrupted after it had created the journal.
    if !journal_directory(config).join(META_NAME).exists() {
        lockstep_node::format_journal(config)?;
    }
    let removed = fs::remove_file(&path).and_then(|()| sync_parent(&path));
    removed.map_err(io_fatal("remove", &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_one_journal_and_only_for_the_named_node() {
        let directory = tempfile::tempdir().unwrap();
        let text = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"";
        let mut config = Config::parse(text).unwrap();
        config.data.directory = directory.path().join("data");
        let journal = journal_directory(&config);
        permit(&config.data.directory, 5).unwrap();
        config.cluster.node = 1;
        create_journal(&config).unwrap();
        assert!(!journal.exists(), "the permission is for node 5");
        config.cluster.node = 5;
        create_journal(&config).unwrap();
        assert!(journal.join(META_NAME).exists());
        fs::remove_dir_all(&journal).unwrap();
        create_journal(&config).unwrap();
        assert!(!journal.exists(), "a lost journal was replaced");
    }
}
