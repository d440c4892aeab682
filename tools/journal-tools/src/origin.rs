//! Identifies the cluster and the partition of an archive, so that a restore refuses the wrong backup before it changes
//! anything.

use super::arguments::Directory;
use crate::print::output::Failure;
use crate::read::journal_dir;
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::segment::{SegmentHeader, segment_name};
use lockstep_journal::snapshot::SnapshotHeader;
use lockstep_journal::storage::{DirectStorage, Storage, StorageBytes};
use lockstep_journal::{BLOCK_LENGTH, BatchView, ClusterId, LogPosition};
use lockstep_record::event::NullSink;
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::replay::Replayer;
use std::path::Path;

/// Suffix of the continuous backup of the open segment.
const OPEN_SUFFIX: &str = ".open";

/// Refuses an archive of another cluster than the journal in `directory`. If there is no journal yet, refuses an
/// archive of another partition than the configured one. An archive of unknown origin passes: the restore reports its
/// damage, and `serve` its partition.
pub fn check(arguments: &Directory, directory: &Path, archive: &Archive<DirectStorage>) -> Result<(), Failure> {
    let from = archive.storage().describe();
    let to = directory.display();
    let message = if let Ok(opened) = journal_dir::open(directory, None) {
        let ours = opened.meta.cluster_id;
        let Some(theirs) = cluster_of(archive).filter(|theirs| *theirs != ours) else {
            return Ok(());
        };
        let own_partition = opened.storage.map(&segment_name(0)).ok().and_then(|bytes| partition_in(&bytes));
        format!(
            "the backup in {from} is of {}, but the journal in {to} is of {}; nothing was restored. Use this cluster's backup. If the \
             journal is the wrong one, move the data directory away and restore with --rebuild",
            describe(theirs, partition_of(archive)),
            describe(ours, own_partition)
        )
    } else {
        let Some(ours) = arguments.configured_partition(directory) else {
            return Ok(());
        };
        let Some(theirs) = partition_of(archive).filter(|theirs| *theirs != ours) else {
            return Ok(());
        };
        format!(
            "the backup in {from} is of partition {theirs}, but the node of {to} has cluster.partition = {ours}; nothing was restored. \
             Use the backup of partition {ours}, or the configuration file of the node that wrote this backup"
        )
    };
    Err(Failure::new(ExitCode::CheckFailed, message))
}

/// The cluster whose log is in this archive; `None` if it has no readable segment or snapshot.
pub fn cluster_of(archive: &Archive<DirectStorage>) -> Option<ClusterId> {
    let of_segment = |bytes: StorageBytes| SegmentHeader::decode(&bytes).ok().map(|header| header.cluster_id);
    let of_snapshot = |bytes: StorageBytes| SnapshotHeader::decode(&bytes).ok().map(|header| header.info.cluster_id);
    let contents = |kind: ArchiveKind| {
        let entries = archive.entries().iter().filter(move |entry| entry.kind == kind);
        entries.filter_map(move |entry| archive.content(kind, entry.number).ok())
    };
    let names = archive.storage().list().ok()?;
    let open = names.iter().filter(|name| name.ends_with(OPEN_SUFFIX));
    let open = open.filter_map(|name| archive.storage().map(name).ok());
    let cluster = open.chain(contents(ArchiveKind::Segment)).find_map(of_segment);
    cluster.or_else(|| contents(ArchiveKind::Snapshot).find_map(of_snapshot))
}

/// `None` if the archive does not have the start of the log.
fn partition_of(archive: &Archive<DirectStorage>) -> Option<u8> {
    let open = || archive.storage().map(&(segment_name(0) + OPEN_SUFFIX)).ok();
    partition_in(&archive.content(ArchiveKind::Segment, 0).ok().or_else(open)?)
}

/// Replays the log's first segment until the partition is final: it was set, or the venue has a definition.
fn partition_in(segment: &[u8]) -> Option<u8> {
    let log = segment.get(BLOCK_LENGTH as usize..)?;
    let mut replayer = Replayer::new(StateMachine::new(Capacity::default()));
    let mut position = LogPosition(0);
    while replayer.machine.features().partition == 0 && !replayer.machine.is_seeded() {
        let batch = BatchView::verified(log.get(position.0 as usize..)?, position).ok()?;
        replayer.apply(&batch, &mut NullSink).ok()?;
        position = batch.end();
    }
    Some(replayer.machine.features().partition)
}

fn describe(cluster: ClusterId, partition: Option<u8>) -> String {
    let partition = partition.map(|number| format!(" (partition {number})"));
    format!("cluster {cluster}{}", partition.unwrap_or_default())
}
