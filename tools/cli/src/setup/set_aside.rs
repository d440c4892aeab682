//! Sets the data of a machine's previous node aside, so that the machine can join under a new id.
//!
//! That node's log may have diverged, so it cannot be continued. Nothing is deleted: `cluster loss` and auditors read
//! it.

use lockstep_cluster::fencing::{marker, timeline};
use lockstep_config::{
    ASIDE, ClusterIds, Config, default_archive_directory, feed_directory, journal_directory, stream_directory,
};
use lockstep_journal::directory::{HardStateLoad, read_meta};
use lockstep_journal::storage::DirectStorage;
use std::path::{Path, PathBuf};

/// An unused name under which `path` is kept after node `node` was succeeded. The first one is in use if that node has
/// run again after an interrupted `join`.
pub fn aside(path: &Path, node: u64) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!("{ASIDE}{node}"));
    while Path::new(&name).symlink_metadata().is_ok() {
        name.push(".again");
    }
    name.into()
}

/// What an earlier node has left where the new one needs space. The journal is last, so that a repeated command checks
/// it again. Without a configured name, each journal has a log buffer of its own.
pub fn leftovers(config: &Config) -> Vec<PathBuf> {
    let paths = config.data.log_buffer.iter().cloned();
    let has_default_archive = config.archive.directory.is_none();
    let paths = paths.chain(has_default_archive.then(|| default_archive_directory(config)));
    let paths = paths.chain([feed_directory, stream_directory, journal_directory].map(|directory| directory(config)));
    paths.filter(|path| path.exists()).collect()
}

/// Why the journal may still be needed, although the cluster in timeline `timeline_id` has replaced its node.
pub fn objection(config: &Config, ids: ClusterIds, timeline_id: u64) -> Option<&'static str> {
    // A node cannot start with a journal whose metadata is unreadable.
    let directory = journal_directory(config);
    let storage = DirectStorage::open(&directory).ok()?;
    let meta = read_meta(&storage).ok()?;
    if meta.cluster_id != ids.cluster_id {
        return Some("it belongs to another cluster. Run the command in another directory");
    }
    let own = HardStateLoad::read(&storage, &meta).ok()?;
    let own = own.state.membership.timeline_id;
    let is_superseded = own == timeline_id
        || timeline::generation(own) < timeline::generation(timeline_id)
        || directory.join(marker::NAME).exists();
    (!is_superseded).then_some(
        "it has run since another forced promotion, so it may be the only valid one. Start this node once: if it exits \
         because it is fenced, repeat the command",
    )
}

/// An empty archive for node `node`, on the file system of `archive`.
pub fn next_archive(archive: &Path, previous: u64, node: u64) -> PathBuf {
    let mut next = archive.to_owned();
    if next.ends_with(format!("node-{previous}")) {
        next.pop();
    }
    next.join(format!("node-{node}"))
}
