//! The steps that a back-out adds to a restart (decision 0145).
//!
//! ```text
//! node        takes a snapshot that the previous binary must load, and arms its engine           prepare
//! leader      writes the back-out record when all nodes are ready
//! node        applies that record and nothing after it, and stops
//! supervisor  takes the snapshot after the record, makes it the replay floor, starts the binary   raise_floor
//! ```

use super::binary::{Binary, shown};
use super::record;
use crate::output::print_error;
use lockstep_admin_api::protocol::{BackOutView, RestartState, RestartView};
use lockstep_config::{FEED_DIRECTORY, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::directory::read_meta;
use lockstep_journal::snapshot::{self, SnapshotFile};
use lockstep_journal::storage::{DirectStorage, StorageError, remove_file};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::platform::ThisMachine;
use std::error::Error;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The hash of this binary, as the log and the restart record have it.
pub(super) fn own_hash() -> String {
    hex::encode(ThisMachine::shared().binary_hash())
}

/// Checks that `previous` loads the newest snapshot. Does now what would otherwise lengthen the pause.
pub(super) fn prepare(previous: &Binary, data: &Path, timeout: Duration) -> Result<BackOutView, Box<dyn Error>> {
    let journal = data.join(JOURNAL_DIRECTORY);
    let storage = DirectStorage::open(&journal)?;
    let index = snapshot::list(&storage)?.pop().ok_or("the journal has no snapshot")?;
    let file = SnapshotFile::open(&storage, index, read_meta(&storage)?.cluster_id)?;
    previous.load_snapshot(&journal, index, timeout)?;
    sync_messages(data)?;
    let feature_set = file.header().info.feature_set_version;
    Ok(BackOutView { from: own_hash(), checked_index: index, feature_set, last_index: None })
}

/// Whether this binary has prepared the back-out, and must stop at its record.
pub(super) fn is_armed(restart: &RestartView) -> bool {
    restart.state == RestartState::Checked && restart.back_out.as_ref().is_some_and(|it| it.from == own_hash())
}

/// Whether this binary has applied the record of its back-out. The restart is `Interrupted` if the previous binary was
/// then started directly, and not by the supervisor.
pub(super) fn has_replaced_this_binary(restart: &RestartView) -> bool {
    matches!(restart.state, RestartState::Starting | RestartState::Done | RestartState::Interrupted)
        && restart.back_out.as_ref().is_some_and(|it| it.last_index.is_some() && it.from == own_hash())
}

/// The batch of the record, if the node has stopped there but has not raised the floor yet.
fn missing_floor(data: &Path, restart: &RestartView) -> Result<Option<u64>, StorageError> {
    match restart.back_out.as_ref().and_then(|it| it.last_index) {
        Some(last_index) if restart.state == RestartState::Starting => {
            let floor = snapshot::floor(&DirectStorage::open(&data.join(JOURNAL_DIRECTORY))?)?;
            Ok((floor < last_index).then_some(last_index))
        }
        _ => Ok(None),
    }
}

/// Keeps another binary from replaying the batches of one that was stopped in the middle of its back-out.
pub(super) fn refuse_unfinished(data: &Path, restart: &RestartView) -> Result<(), Fatal> {
    // Recovery reports a journal that cannot be read.
    if let Ok(Some(_)) = missing_floor(data, restart) {
        let what = format!(
            "a back-out was interrupted before its snapshot, which only the binary that is backed out can take. \
             Start that binary ({}); it takes the snapshot, and then starts the previous binary itself",
            escaped(restart.previous_version.as_deref().unwrap_or("unknown"))
        );
        return Err(Fatal::new(ExitCode::Configuration, what));
    }
    Ok(())
}

/// After a crash before the floor was raised, returns `restart` to its armed state. Returns whether it has done so.
///
/// A power loss may have taken messages up to the record, and only this release can rebuild them. So it must recover
/// once more, from a snapshot that precedes the record.
pub(super) fn arm_again_without_floor(data: &Path, restart: &RestartView) -> Result<bool, Box<dyn Error>> {
    let Some(last_index) = missing_floor(data, restart)? else { return Ok(false) };
    let storage = DirectStorage::open(&data.join(JOURNAL_DIRECTORY))?;
    for index in snapshot::list(&storage)?.into_iter().filter(|index| *index >= last_index) {
        remove_file(&storage, &snapshot::snapshot_name(index))?;
    }
    let back_out = restart.back_out.clone().map(|it| BackOutView { last_index: None, ..it });
    record::write(data, &RestartView { state: RestartState::Checked, back_out, ..restart.clone() })?;
    Ok(true)
}

/// Makes sure that the previous binary never needs a batch up to `last_index`. The node must have stopped cleanly.
pub(super) fn raise_floor(data: &Path, last_index: u64) -> Result<(), Box<dyn Error>> {
    let storage = DirectStorage::open(&data.join(JOURNAL_DIRECTORY))?;
    if snapshot::floor(&storage)? < last_index {
        lockstep_storage::snapshot::take_floor(&storage, last_index, &mut |line| print_error(line))?;
        sync_messages(data)?;
        snapshot::raise_floor(&storage, last_index)?;
    }
    Ok(())
}

/// Syncs the stream files and the feed store. They are otherwise never synced, because a replay rebuilds them after a
/// power loss.
pub(super) fn sync_messages(data: &Path) -> Result<(), String> {
    for path in [STREAM_DIRECTORY, FEED_DIRECTORY].map(|name| data.join(name)) {
        match File::open(&path).and_then(|directory| Ok(rustix::fs::syncfs(directory)?)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(format!("{}: {error}", shown(&path))),
            _ => {}
        }
    }
    Ok(())
}
