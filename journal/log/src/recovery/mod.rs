//! Recovery: finds the end of the log, and distinguishes a torn last write from damage
//! (docs/reference/journal-format.md, the decision table).
//!
//! [`recover`] only reads: its result depends on the bytes of the directory and the log buffer, and
//! on the boot id. [`Recovery::apply`] applies the decision. Recovery never discards a batch that
//! is proven to be complete, and never continues after bytes that do not verify or do not continue
//! the log.

mod apply;
mod cut;
mod finding;
mod log_end;
mod remains;
mod ring;
mod torn;
mod verified;
mod walk;

pub use apply::Applied;
pub(crate) use apply::read_log;
pub use cut::{AmbiguousTail, CutError, cut_at, keep_replaced};
pub use finding::{Cut, Damage, Finding, RecoveryError, Witness};
pub use log_end::LogEnd;
pub use verified::VerifiedPosition;

use crate::directory::{
    Acknowledged, HARD_STATE_NAME, HardState, HardStateError, HardStateLoad, JournalMeta, OWED_UNKNOWN,
};
use crate::log_buffer::LogBufferImage;
use crate::primitives::header_block::HeaderBlockError;
use crate::primitives::position::{BATCH_LENGTH_MAX, BLOCK_LENGTH};
use crate::reader::EndReason;
use crate::segment::{SegmentHeader, SegmentSource, is_full, segment_file_length};
use crate::storage::{Storage, StorageError};
use crate::{BATCH_HEADER_LENGTH, BatchError, BatchHeader, BootId, LogBufferId, LogPosition, LogTail};
use remains::Remains;
use ring::Ring;
use walk::{Stop, Walk};

/// How batches become committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommitMode {
    /// A single node: every batch that recovery finds is committed, and may be applied.
    SingleNode,
    /// A replica: batches after the last known commit are kept but not applied, because a new
    /// leader may truncate them. Batches lost in a power cut are replicated again from peers.
    Cluster,
}

/// The input of recovery, in addition to the directory.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryOptions<'a> {
    /// Where recovery starts: the beginning of the log, or the end of the log at a verified snapshot.
    pub from: LogTail,
    /// The index of a batch that a snapshot or a peer proves to be complete; 0 = none.
    pub witness_index: u64,
    /// Whether this node commits on its own or as part of a cluster.
    pub commit_mode: CommitMode,
    /// In a cluster: the batch with this sequence number and later ones are not applied; `u64::MAX`
    /// = none.
    pub held_sequence: u64,
    /// Id of the current boot.
    pub boot_id: BootId,
    /// The log buffer of this directory's last run, if the file exists. It is used only if the hard state names it.
    pub log_buffer: Option<LogBufferImage<'a>>,
}

/// A range of the log that recovery rewrites in the segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rewrite {
    pub position: LogPosition,
    pub length: u64,
}

/// What recovery found and decided. Nothing is changed yet.
#[derive(Clone, PartialEq, Debug)]
pub struct Recovery {
    /// Where the log continues.
    pub tail: LogTail,
    /// The end of what may be applied: the tail on a single node, and the last known commit on a
    /// replica, whose later batches may still be truncated.
    pub committed: LogTail,
    /// The last batch; `None` if there is none after `from`.
    pub last: Option<BatchHeader>,
    /// The number of batches that were read.
    pub batch_count: u64,
    /// The number of records in those batches.
    pub record_count: u64,
    /// The hard state as it was found.
    pub hard_state: HardState,
    /// See [`HardState::owed_index`]. It is higher than the stored value if this recovery truncates
    /// batches that a peer may rely on.
    pub owed_index: u64,
    /// See [`HardState::has_truncated_tail`]. It includes what this recovery truncates.
    pub has_truncated_tail: bool,
    /// See [`HardState::truncated_end`]. It includes what this recovery truncates.
    pub truncated_end: u64,
    /// Whether the truncated bytes are a write that a power loss has torn. They are then no evidence of a loss.
    pub is_torn: bool,
    /// See [`HardState::torn_commit`]. It includes what this recovery truncates.
    pub torn_commit: Acknowledged,
    /// See [`HardState::commit_bound`]. In a cluster, it includes what this recovery truncates.
    pub commit_bound: Acknowledged,
    /// Whether the log buffer or a clean stop proves where the log ended, or no node has run on it. False after a power
    /// loss.
    pub is_end_proven: bool,
    /// See [`AmbiguousTail::has_later_batch`].
    pub(crate) has_later_batch: bool,
    /// See [`AmbiguousTail::presumed_commit`].
    pub(crate) presumed_commit: Option<Acknowledged>,
    /// The last run did not stop cleanly, and its log buffer is gone. Batches that only the log buffer had are lost.
    pub has_lost_log_buffer: bool,
    /// All findings, in the order of their discovery. After a clean stop without incidents there is only
    /// [`Finding::CleanStop`].
    pub findings: Vec<Finding>,
    /// The number of batches that only the log buffer has. [`Recovery::apply`] writes them.
    pub pending_batches: u64,
    rewrites: Vec<Rewrite>,
    /// Gaps at the ends of segments that are not zero, and unreadable blocks after the end of the log.
    gaps: Vec<Rewrite>,
    cut: Option<Cut>,
    /// Segments whose header block or length must be repaired.
    segments_to_repair: Vec<u64>,
}

impl Recovery {
    /// Whether the last run stopped cleanly, and nothing was added to the log since then.
    pub fn is_clean_stop(&self) -> bool {
        let stopped_index = self.hard_state.stopped_index;
        stopped_index != 0 && stopped_index == self.tail.index
    }

    /// What is truncated from the tail, if anything.
    pub fn cut(&self) -> Option<&Cut> {
        self.cut.as_ref()
    }
}

/// Finds the end of the log and decides how to repair it, without changing anything. `meta` is the
/// directory's meta file.
pub fn recover<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    options: &RecoveryOptions<'_>,
) -> Result<Recovery, RecoveryError> {
    recover_with_progress(storage, meta, options, None)
}

/// Like [`recover`], and updates `verified` with the position up to which the batches on disk are
/// verified and may be applied. That position stops at the first batch that is not on disk.
pub(crate) fn recover_with_progress<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    options: &RecoveryOptions<'_>,
    verified: Option<&VerifiedPosition>,
) -> Result<Recovery, RecoveryError> {
    let mut findings = Vec::new();
    let load = load_hard_state(storage, meta, &mut findings)?;
    // If one slot is damaged, the other may describe an earlier run and name its log buffer.
    let whole = load.as_ref().filter(|load| load.slot_damaged.is_none());
    let ring = Ring::usable(options, meta, whole.map(named), &mut findings);
    let had_log_buffer = load.as_ref().is_some_and(|load| named(load) != LogBufferId::ZERO);
    let hard_state = load.map(|load| load.state);
    if let Some(hard_state) = &hard_state {
        check_log_buffer_exists(hard_state, options, &mut findings);
    }
    let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
    let numbers = source.numbers()?;
    let first = options.from.position.segment(meta.segment_data_length);
    let numbers: Vec<u64> = numbers.into_iter().filter(|number| *number >= first).collect();
    let segments_to_repair = check_headers(&mut source, meta, &numbers, &mut findings)?;
    let stored = hard_state.as_ref().map_or(0, |state| state.commit_index);
    let buffered = ring.as_ref().map_or(0, |ring| ring.image.commit_index);
    let mut walk = Walk::new(&mut source, meta, ring.as_ref(), options.from, verified);
    walk.hold(options.held_sequence);
    walk.advance_commit(match options.commit_mode {
        CommitMode::SingleNode => u64::MAX,
        CommitMode::Cluster => stored.max(buffered).max(options.witness_index),
    });
    while walk.step()? {
        if verified.is_some_and(VerifiedPosition::is_interrupted) {
            return Err(RecoveryError::Interrupted);
        }
    }
    let (stop, mut recovery) = walk.finish(findings);
    let remains = find_remains(&mut source, meta, &numbers, &recovery.tail, ring.as_ref(), hard_state.as_ref())?;
    let hard_state = hard_state_or_default(hard_state, &recovery, &remains)?;
    recovery.hard_state = hard_state;
    recovery.has_lost_log_buffer = had_log_buffer && ring.is_none();
    // The log buffer or a clean stop proves where the synced log ended, so bytes after that were never acknowledged as
    // durable.
    recovery.is_end_proven = ring.is_some() || recovery.is_clean_stop();
    recovery.is_torn =
        !recovery.is_end_proven && torn::is_torn_write(&mut source, &recovery.tail, &remains, &hard_state)?;
    recovery.torn_commit = hard_state.torn_commit;
    recovery.commit_bound = match options.commit_mode {
        CommitMode::SingleNode => hard_state.commit_bound,
        CommitMode::Cluster => hard_state.commit_bound.max(remains.commit_bound),
    };
    let witness = witness(&mut recovery, ring.as_ref(), &remains, options);
    let damage = witness.map(|witness| {
        let (segment, offset) = locate(stop.position, meta);
        Damage {
            directory: storage.describe(),
            segment,
            offset,
            position: stop.position,
            index: recovery.tail.index + 1,
            sequence: recovery.tail.next_sequence,
            reason: stop.reason,
            witness,
            commit_bound: recovery.commit_bound,
            has_peers: !hard_state.is_only_copy(),
            is_end_known: ring.is_some() || hard_state.stopped_index != 0,
            tail_segment: recovery.tail.position.segment(meta.segment_data_length),
            is_in_snapshot: options.witness_index > recovery.tail.index,
            is_segment_full: is_full(segment, numbers.last().copied().unwrap_or(0)),
        }
    });
    decide(&mut recovery, meta, &numbers, &remains, stop, damage)?;
    collect_evidence(&mut recovery, &remains, stop, options.commit_mode);
    if !recovery.is_end_proven && is_end_missing(&mut source, meta, &recovery)? {
        recovery.owed_index = OWED_UNKNOWN;
    }
    // In a cluster, a new leader's batch can reach the disk before its term does.
    let stored = recovery.hard_state.term;
    let log = recovery.tail.term;
    if options.commit_mode == CommitMode::SingleNode && stored < log {
        let behind = Finding::HardStateBehind { stored, log };
        recovery.findings.push(behind);
    }
    recovery.segments_to_repair = segments_to_repair;
    recovery.assert_consistent(&options.from);
    Ok(recovery)
}

/// Finds what the segments `numbers` hold after `tail`, the end of the intact log.
fn find_remains<S: Storage>(
    source: &mut SegmentSource<S>,
    meta: &JournalMeta,
    numbers: &[u64],
    tail: &LogTail,
    ring: Option<&Ring<'_>>,
    hard_state: Option<&HardState>,
) -> Result<Remains, StorageError> {
    // Without a proof that the log ends here, any later byte may be evidence of damage, so all unused space is read.
    let is_at_proven_end = match ring {
        Some(ring) => ring.image.published_position == tail.position,
        None => hard_state.is_some_and(|state| state.stopped_index != 0 && state.stopped_index == tail.index),
    };
    if is_at_proven_end && Remains::are_absent(source, tail.position)? {
        Ok(Remains::default())
    } else {
        Remains::scan(source, meta, tail, numbers)
    }
}

/// Adds to the stored evidence what the end of the log shows.
fn collect_evidence(recovery: &mut Recovery, remains: &Remains, stop: Stop, commit_mode: CommitMode) {
    let stored = recovery.hard_state;
    let tail = recovery.tail;
    recovery.has_truncated_tail = stored.has_truncated_tail;
    recovery.truncated_end = stored.truncated_end;

    // Truncated bytes matter only if nothing proves that the log ended before them.
    let mut may_hide_batch = false;
    if let Some(cut) = recovery.cut
        && !recovery.is_end_proven
    {
        // No damage yields a valid batch. If a stale one is at the tail, the next batch was never written.
        let is_unwritten = stop.position == tail.position && matches!(stop.reason, EndReason::DoesNotFollow(_));
        may_hide_batch = !is_unwritten;
        // A torn write was never acknowledged, so only damage is evidence.
        let is_damage = !recovery.is_torn;
        if is_damage && commit_mode == CommitMode::Cluster {
            recovery.has_truncated_tail = true;
        }
        if is_damage && may_hide_batch {
            recovery.truncated_end = stored.truncated_end.max(cut.position.0 + cut.length);
        }
    }
    recovery.has_later_batch = may_hide_batch && remains.has_later_batch;

    // If a synced batch is missing and no damaged bytes explain that, nothing limits how many the disk has dropped.
    let has_damage_after_tail = recovery.truncated_end > tail.position.0;
    if !recovery.is_end_proven && stored.has_acknowledged_after(&tail) && !has_damage_after_tail {
        recovery.owed_index = OWED_UNKNOWN;
        recovery.findings.push(Finding::SyncedWritesLost { index: stored.acknowledged.index });
    }
    let has_never_run = stored.policy.is_none();
    if has_never_run && !may_hide_batch {
        recovery.is_end_proven = true;
    }
    if recovery.is_torn {
        recovery.findings.push(Finding::TornWrite);
    }
}

/// Whether a file that would hold the batch after the tail is short or missing. No crash causes that, because a segment
/// gets its name only when its whole length is on disk.
fn is_end_missing<S: Storage>(
    source: &mut SegmentSource<S>,
    meta: &JournalMeta,
    recovery: &Recovery,
) -> Result<bool, StorageError> {
    let data_length = meta.segment_data_length;
    let tail = recovery.tail.position;
    let next = tail.next_segment(data_length);
    let mut is_short = |position: LogPosition| {
        let (segment, offset) = locate(position, meta);
        // After invalid bytes, nothing shows where in the file the log ended.
        let needed = if recovery.cut.is_some() { u64::MAX } else { offset + BATCH_HEADER_LENGTH as u64 };
        Ok(match source.file(segment)? {
            Some(file) => (file.len() as u64) < needed.min(segment_file_length(data_length)),
            // A segment that the log has not reached may not have been prepared yet.
            None => offset != BLOCK_LENGTH || segment == 0,
        })
    };
    let may_begin_in_next_segment = next.0 - tail.0 <= BATCH_LENGTH_MAX;
    Ok(is_short(tail)? || (may_begin_in_next_segment && is_short(next)?))
}

/// Returns evidence that the batch after the tail was complete, if there is any. On a replica, it
/// also sets `recovery.owed_index`.
fn witness(
    recovery: &mut Recovery,
    ring: Option<&Ring<'_>>,
    remains: &Remains,
    options: &RecoveryOptions<'_>,
) -> Option<Witness> {
    // A quorum of a `durable` cluster has stored each committed batch, so it can be restored.
    let membership = &recovery.hard_state.membership;
    let is_stored = membership.is_cluster() && !membership.is_replicated;
    let (later, owed_index) = match (options.commit_mode, remains.witness) {
        // Unless the cluster is `durable`, a committed batch may never have been complete on any disk.
        (CommitMode::Cluster, Some(_)) if !is_stored && !remains.is_beyond_last_write(&recovery.tail) => {
            (None, remains.last_index)
        }
        // Peers can commit a batch that this node is still writing. An election must find that batch.
        (CommitMode::Cluster, Some(_)) if recovery.is_torn && !recovery.hard_state.is_only_copy() => {
            if let Some(committed) = remains.last_committed(&recovery.tail) {
                recovery.torn_commit = recovery.torn_commit.max(committed);
            }
            recovery.presumed_commit = remains.presumed_commit();
            (None, 0)
        }
        (_, later) => (later, 0),
    };
    recovery.owed_index = recovery.hard_state.owed_index.max(owed_index);
    Witness::strongest(&recovery.hard_state, ring.map(|ring| &ring.image), later, options, &recovery.tail)
}

/// Decides whether the log may end at `recovery.tail`. `stop` is where and why the scan ended.
fn decide(
    recovery: &mut Recovery,
    meta: &JournalMeta,
    numbers: &[u64],
    remains: &Remains,
    stop: Stop,
    damage: Option<Damage>,
) -> Result<(), RecoveryError> {
    let (segment, offset) = locate(stop.position, meta);
    if let EndReason::Invalid(BatchError::OtherFormat { version }) = stop.reason {
        return Err(RecoveryError::OtherFormat { segment, offset, version });
    }
    if let Some(damage) = damage {
        return Err(RecoveryError::Damaged(Box::new(damage)));
    }
    refuse_missing_segment(recovery, meta, numbers)?;
    if recovery.is_clean_stop() {
        recovery.findings.push(Finding::CleanStop);
    }
    if let EndReason::DoesNotFollow(order) = stop.reason {
        recovery.findings.push(Finding::StaleRemains { position: stop.position, order });
    }
    if let Some(&first) = remains.unreadable.first() {
        let (segment, offset) = locate(first, meta);
        recovery.findings.push(Finding::UnusedUnreadable { segment, offset, blocks: remains.unreadable.len() as u64 });
        recovery.gaps.extend(remains.unreadable.iter().map(|&position| Rewrite { position, length: BLOCK_LENGTH }));
    }
    if let Some(range) = remains.range {
        recovery.cut_tail(range, remains.valid_batches, stop.reason, meta);
    }
    Ok(())
}

impl Recovery {
    /// Checks what recovery has computed from verified batches. `from` is where it began.
    fn assert_consistent(&self, from: &LogTail) {
        for (earlier, later) in [(from, &self.committed), (&self.committed, &self.tail)] {
            assert!(earlier.index <= later.index, "batch {} precedes batch {}", earlier.index, later.index);
            assert!(earlier.position <= later.position, "the position decreases after batch {}", earlier.index);
            assert!(earlier.term <= later.term, "the term decreases after batch {}", earlier.index);
        }
        assert!(self.pending_batches <= self.batch_count, "more batches are rewritten than the log has");
        assert!(self.cut.is_none_or(|cut| cut.position >= self.tail.position), "the truncation begins within the log");
        let stored = &self.hard_state;
        assert!(self.tail.index >= stored.commit_index.max(stored.stopped_index), "the log ends before its witness");
        assert!(self.owed_index >= stored.owed_index, "recovery has dropped a restriction");
        assert!(self.truncated_end >= stored.truncated_end, "recovery has dropped evidence");
        if self.is_torn {
            assert!(self.cut.is_some(), "a torn write is not truncated");
            let evidence = (self.has_truncated_tail, self.truncated_end);
            assert_eq!(evidence, (stored.has_truncated_tail, stored.truncated_end), "a torn write is evidence");
        }
    }

    fn cut_tail(
        &mut self,
        (position, end): (LogPosition, LogPosition),
        valid_batches: u64,
        reason: EndReason,
        meta: &JournalMeta,
    ) {
        let (segment, offset) = locate(position, meta);
        let cut = Cut {
            segment,
            offset,
            position,
            length: end.0 - position.0,
            last_index: self.tail.index,
            last_sequence: self.tail.next_sequence - 1,
            valid_batches,
            reason,
        };
        self.findings.push(Finding::TailCut(cut));
        self.cut = Some(cut);
    }
}

/// Row R10. The segment of the tail itself may be missing if the log buffer has its batches.
fn refuse_missing_segment(recovery: &Recovery, meta: &JournalMeta, numbers: &[u64]) -> Result<(), RecoveryError> {
    let data_length = meta.segment_data_length;
    let tail = recovery.tail.position.segment(data_length);
    let rewritten = recovery
        .rewrites
        .last()
        .is_some_and(|rewrite| LogPosition(rewrite.position.0 + rewrite.length - 1).segment(data_length) == tail);
    let first = if rewritten { tail + 1 } else { tail };
    let last = numbers.last().copied().unwrap_or(0);
    match (first..last).find(|number| !numbers.contains(number)) {
        Some(number) => Err(RecoveryError::SegmentMissing { number }),
        None => Ok(()),
    }
}

/// Returns the segment that holds a log position, and the offset in its file.
fn locate(position: LogPosition, meta: &JournalMeta) -> (u64, u64) {
    let data_length = meta.segment_data_length;
    (position.segment(data_length), BLOCK_LENGTH + position.offset_in_segment(data_length))
}

/// Returns `None` if the file does not exist, which is valid only for a journal without batches.
fn load_hard_state<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    findings: &mut Vec<Finding>,
) -> Result<Option<HardStateLoad>, RecoveryError> {
    match HardStateLoad::read(storage, meta) {
        Ok(load) => {
            if let Some(error) = load.slot_damaged {
                findings.push(Finding::HardStateSlotDamaged { error });
            }
            Ok(Some(load))
        }
        Err(HardStateError::Storage(StorageError::NotFound { .. })) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The id of the log buffer that continues this log. In a copied directory it is the original's: the caller has decided
/// to use it.
fn named(load: &HardStateLoad) -> LogBufferId {
    let named = load.log_buffer.as_ref();
    let named = named.or(load.original_log_buffer.as_ref());
    named.map_or(LogBufferId::ZERO, |named| named.id)
}

fn hard_state_or_default(
    found: Option<HardState>,
    recovery: &Recovery,
    remains: &Remains,
) -> Result<HardState, RecoveryError> {
    match found {
        Some(state) => Ok(state),
        None if recovery.tail.index == 0 && remains.valid_batches == 0 => Ok(HardState::default()),
        None => {
            let path = HARD_STATE_NAME.to_owned();
            Err(HardStateError::Storage(StorageError::NotFound { path }).into())
        }
    }
}

fn check_log_buffer_exists(hard_state: &HardState, options: &RecoveryOptions<'_>, findings: &mut Vec<Finding>) {
    let wanted = hard_state.log_buffer_id;
    let this_boot = hard_state.boot_id == options.boot_id;
    if wanted == LogBufferId::ZERO || !this_boot {
        return;
    }
    let found = options.log_buffer;
    if found.is_none_or(|image| image.identity.log_buffer_id != wanted) {
        findings.push(Finding::LogBufferMissing { log_buffer_id: wanted });
    }
}

/// Refuses foreign and newer segments. Returns the numbers of those that must be repaired.
fn check_headers<S: Storage>(
    source: &mut SegmentSource<S>,
    meta: &JournalMeta,
    numbers: &[u64],
    findings: &mut Vec<Finding>,
) -> Result<Vec<u64>, RecoveryError> {
    let expected_length = segment_file_length(meta.segment_data_length);
    let mut segments_to_repair = Vec::new();
    let last = numbers.last().copied().unwrap_or(0);
    for &segment in numbers {
        let file = source.file(segment)?.unwrap_or_default();
        let length = file.len() as u64;
        match SegmentHeader::decode(file) {
            Ok(header) if header == SegmentHeader::new(meta, segment) => {}
            // The newest segments of a peer may lack batches that this node has acknowledged. Earlier ones are chained
            // to them.
            Ok(header)
                if is_full(segment, last)
                    && SegmentHeader { journal_id: meta.journal_id, ..header } == SegmentHeader::new(meta, segment) =>
            {
                findings.push(Finding::SegmentOfPeer { segment });
                segments_to_repair.push(segment);
            }
            Ok(header) if header.is_misdirected(&SegmentHeader::new(meta, segment), file) => {
                findings.push(Finding::SegmentHeaderMisdirected { segment, found: header.number });
                segments_to_repair.push(segment);
            }
            Ok(_) => return Err(RecoveryError::ForeignSegment { segment }),
            Err(HeaderBlockError::OtherFormat { version }) => {
                return Err(RecoveryError::OtherFormat { segment, offset: 0, version });
            }
            Err(error) => {
                findings.push(Finding::SegmentHeaderDamaged { segment, error });
                segments_to_repair.push(segment);
            }
        }
        if length != expected_length {
            findings.push(Finding::SegmentLength { segment, length, expected: expected_length });
            segments_to_repair.push(segment);
        }
    }
    segments_to_repair.dedup();
    Ok(segments_to_repair)
}

#[cfg(test)]
mod tests;
