//! Node recovery: turns the journal directory and the log buffer into a state machine and an open
//! log.
//!
//! The journal decides where the log ends (docs/reference/journal-format.md, "Torn or corrupt"). Then a
//! snapshot is loaded, the rest of the log is replayed, and the day's stream files are rewritten. A
//! standalone node begins a new term. A cluster node applies only batches that are known to be
//! committed and begins no term, because consensus decides the rest.

mod apply;
mod poison;
mod start_point;
mod stream_pipe;

use crate::repair::Missing;
use crate::replay::Replayer;
use crate::streams::{DayReaders, DayStreams, StreamExtent, StreamOwner};
use apply::{MembersRecord, Replay, Replayed};
use lockstep_config::{Config, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_core::StateMachine;
use lockstep_core::inspect::SessionView;
use lockstep_journal::directory::{
    AcknowledgementPolicy, HardState, HardStateFile, HardStateLoad, JournalDirectory, JournalMeta, OpenOptions,
    StoredMembership, read_meta, refuse_unfinished,
};
use lockstep_journal::journal::{Host, Journal, OpenError, StartOptions};
use lockstep_journal::reader::{JournalReader, ReadOptions, terms_before};
use lockstep_journal::recovery::{CommitMode, RecoveryError};
use lockstep_journal::segment::{SegmentPreparer, segment_name};
use lockstep_journal::storage::{DirectStorage, Storage, exists};
use lockstep_journal::writer::JournalWriter;
use lockstep_journal::{Appender, Follower, LogBuffer, LogBufferId, LogBufferReader, LogTail, TimelineId};
use lockstep_journal::{LogPosition, repair};
use lockstep_pipeline::consensus::LogEnd;
use lockstep_pipeline::journal::{
    deleted_segment_fatal, directory_fatal, log_buffer_fatal, open_fatal, read_fatal, storage_fatal,
};
use lockstep_pipeline::poison::Hold;
use lockstep_pipeline::status::digests::{BatchDigest, DigestCheck};
use lockstep_record::batch::BatchKind;
use lockstep_record::{LogIndex, Term};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::{SharedPlatform, Stopwatch, ThisMachine};
pub use poison::{Unlogged, skip_while_stopped};
use std::sync::Arc;

/// A recovered node, before its threads start.
#[derive(Debug)]
pub struct Recovered<S: Storage = DirectStorage> {
    pub machine: StateMachine,
    /// The data directory.
    pub data: S,
    pub log: OpenLog<S>,
    pub streams: DayStreams<S>,
    pub reader: DayReaders<S>,
    pub finish: Finish<S>,
    /// Used only by a standalone node.
    pub unlogged: Unlogged<S>,
    /// How many files had to be repaired before this recovery succeeded.
    pub repaired_files: u64,
    /// How long an absent voter was awaited before this recovery, in ns. It counts towards `cluster.peer_wait`.
    pub waited_ns: u64,
}

/// The log, ready for the agents.
#[derive(Debug)]
pub struct OpenLog<S: Storage = DirectStorage> {
    /// Standalone: a new term that no earlier run has used. Cluster: this node's current term.
    pub term: Term,
    /// See [`lockstep_journal::directory::HardState::loss_term`].
    pub loss_term: Term,
    /// The end of the log.
    pub tail: LogTail,
    /// The end of the committed batches, which are all applied. In a cluster, the batches from here
    /// to `tail` are in the log buffer, where `consensus_reader` starts. They are on stable
    /// storage, but may still be truncated.
    pub committed: LogTail,
    pub buffer: Arc<LogBuffer>,
    pub appender: Appender,
    pub consensus_reader: LogBufferReader,
    pub engine_reader: LogBufferReader,
    pub writer: JournalWriter<S>,
    pub preparer: SegmentPreparer<S>,
    /// For readers that follow the log in its segments.
    pub storage: S,
    pub meta: JournalMeta,
    /// `None` on a standalone node.
    pub member: Option<ReplicaLog<S>>,
    /// Holds the engine before a record that aborted the last run.
    pub hold: Option<Hold>,
    /// The replay's check, which the engine continues. `None` on a standalone node.
    pub digests: Option<DigestCheck>,
}

/// The additional parts of a cluster node's log.
#[derive(Debug)]
pub struct ReplicaLog<S: Storage = DirectStorage> {
    /// Appends and truncates batches as the leader directs. It is the active writer until the
    /// appender's `resume_at`.
    pub follower: Follower,
    /// Stores term and vote. It is the only writer of the hard state until shutdown.
    pub hard_state: HardStateFile<S>,
    /// Index and term of the first batch of each term, up to `committed`. The first entry is the oldest batch whose
    /// term is known, even if its term began earlier.
    pub terms: Vec<(u64, u64)>,
    /// The last membership change that was replayed. The hard state may have a later one, or lack
    /// this one.
    pub members: Option<MembersRecord>,
}

impl<S: Storage> OpenLog<S> {
    /// See [`DigestCheck::expect`]. A batch beyond the end of the log is lost, and another one may get its term and
    /// index.
    pub fn expect_digest(&mut self, answered: Option<BatchDigest>) {
        if let Some(digests) = &mut self.digests
            && let Some(answered) = answered
            && answered.index <= self.tail.index
        {
            digests.expect(answered);
        }
    }

    /// The end of the committed and applied batches.
    pub fn end(&self) -> LogEnd {
        LogEnd { index: LogIndex(self.committed.index), position: self.committed.position.0 }
    }
}

/// The final steps of a clean stop. Holds the journal lock until then.
#[derive(Debug)]
pub struct Finish<S: Storage = DirectStorage> {
    journal: Journal<S>,
    owner: StreamOwner<S>,
}

impl<S: Storage> Finish<S> {
    /// Records the clean stop and removes the log buffer, which is no longer needed.
    ///
    /// Fails if the last segment was deleted: the log buffer may then have the only copy of its batches.
    pub fn after_clean_stop(mut self) -> Result<(), Fatal> {
        let directory = &self.journal.directory;
        let length = directory.meta().segment_data_length;
        let end = self.journal.buffer.durable_position();
        let last = end.segment(length);
        if end.offset_in_segment(length) != 0 && exists(directory.storage(), &segment_name(last)) == Ok(false) {
            return Err(deleted_segment_fatal(last));
        }
        let commit_index = self.journal.buffer.commit_index();
        let stopped = self.journal.stopped(commit_index);
        stopped.map_err(|e| open_fatal(&OpenError::HardState(e)))?;
        let directory = &self.journal.directory;
        // If this fails, the next start takes longer.
        let _ = self.owner.end(directory.storage(), directory.meta(), commit_index);
        self.journal.remove_log_buffer();
        Ok(())
    }
}

/// The inputs to recovery besides configuration and storage.
pub struct RecoveryContext<'a> {
    pub host: Host,
    pub platform: SharedPlatform,
    /// Receives messages for the operator, line by line.
    pub report: fn(&str),
    /// Called after the journal is locked and before anything is written: an unreachable venue must
    /// not open a day or begin a term.
    pub reserve_address: &'a mut dyn FnMut() -> Result<(), Fatal>,
    /// Do everything on the caller's thread, so that the order of storage calls is deterministic.
    /// Otherwise the log is verified, applied and written to stream files concurrently.
    pub uses_one_thread: bool,
    pub commit_mode: CommitMode,
}

impl std::fmt::Debug for RecoveryContext<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecoveryContext")
            .field("host", &self.host)
            .field("platform", &self.platform)
            .finish_non_exhaustive()
    }
}

/// Recovers the journal of a configuration, for a caller that serves no clients.
#[expect(clippy::disallowed_methods, reason = "the simulator calls `recover_in`")]
pub fn recover(config: &Config, report: fn(&str)) -> Result<Recovered, Fatal> {
    let platform = ThisMachine::shared();
    let mut context = RecoveryContext {
        host: host_of(&platform)?,
        platform,
        report,
        reserve_address: &mut || Ok(()),
        uses_one_thread: false,
        commit_mode: CommitMode::SingleNode,
    };
    recover_in(&DirectStorage::at(&config.data.directory), config, &mut context)
}

/// The platform values that the journal needs at startup.
pub fn host_of(platform: &SharedPlatform) -> Result<Host, Fatal> {
    let ids = || {
        Ok(Host {
            boot_id: platform.boot_id()?,
            log_buffer_id: LogBufferId(platform.random_id()?),
            log_buffer_directory: platform.memory_directory().to_owned(),
        })
    };
    ids().map_err(|e| open_fatal(&OpenError::Ids(e)))
}

/// Reported once, because the directory then records its new location. With several voters, the
/// peers detect a copy. A sole voter or a standalone node has no peer that could.
const COPIED: &str = "this data directory was copied or restored here after its last run. Make sure that no node runs with the original, now or later: both would take \
                      orders, and those of one of them would be lost";

const ROLLED_BACK: &str = "recovery: the stream files had messages that the log does not have: the journal has lost its tail, or was replaced by an \
                           older copy. A new timeline starts";

/// Why a recovery has failed.
#[derive(Debug)]
pub struct RecoveryFailure {
    pub fatal: Fatal,
    /// What a [`crate::repair::StartupRepair`] must restore, if that can help.
    pub missing: Option<Missing>,
}

impl From<Fatal> for RecoveryFailure {
    fn from(fatal: Fatal) -> Self {
        let missing = None;
        Self { fatal, missing }
    }
}

impl From<OpenError> for RecoveryFailure {
    fn from(error: OpenError) -> Self {
        let missing = match &error {
            OpenError::Recovery(RecoveryError::Damaged(damage)) => {
                Some(Missing::Log { segment: damage.tail_segment, end: damage.end() })
            }
            OpenError::AmbiguousTail(tail) => Some(Missing::Tail(tail.clone())),
            // Nothing shows how far the log went in that segment.
            OpenError::Recovery(RecoveryError::SegmentMissing { number }) => Some(Missing::Log {
                segment: *number,
                end: repair::LogEnd::Stopped { index: 1, position: LogPosition(0), is_final: false },
            }),
            _ => None,
        };
        let fatal = open_fatal(&error);
        Self { fatal, missing }
    }
}

/// Like [`recover`], on any storage. `data` is the node's data directory.
pub fn recover_in<S: Storage>(
    data: &S,
    config: &Config,
    context: &mut RecoveryContext<'_>,
) -> Result<Recovered<S>, Fatal> {
    try_recover(data, config, context).map_err(|failure| failure.fatal)
}

/// Like [`recover_in`], for a caller that repairs what is missing.
pub fn try_recover<S: Storage>(
    data: &S,
    config: &Config,
    context: &mut RecoveryContext<'_>,
) -> Result<Recovered<S>, RecoveryFailure> {
    let host = context.host.clone();
    let report = context.report;
    let begun = Stopwatch::start(&context.platform);
    let storage = open_journal_directory(data, config)?;
    refuse_unfinished(&storage).map_err(|e| directory_fatal(&e))?;
    let open = OpenOptions { policy: policy(config, &storage), allow_volatile: config.acknowledge.allow_volatile };
    // The lock is taken before anything is changed, including the stream files.
    let directory = JournalDirectory::open(storage.clone(), open).map_err(|e| directory_fatal(&e))?;
    (context.reserve_address)()?;
    let root = data.create_directory(STREAM_DIRECTORY);
    let mut streams = DayStreams::new(root.map_err(|e| storage_fatal(&e))?, host.boot_id)?;
    streams.keep(&config.streams);
    let owner = StreamOwner::new(data.clone(), host.boot_id);
    owner.check_format().map_err(|e| storage_fatal(&e))?;
    // In a copied directory, the stream files may be older or newer than the log.
    let wrote_last = |load: HardStateLoad| !load.is_copy && owner.wrote_last(&load.state, &storage, directory.meta());
    let load = HardStateLoad::read(&storage, directory.meta());
    if load.as_ref().is_ok_and(|load| load.is_copy && load.state.policy.is_some()) {
        report(COPIED);
    }
    let stored = load.as_ref().map(|load| load.state).unwrap_or_default();
    let has_lost_power = stored.stopped_index == 0 && stored.boot_id != host.boot_id;
    let is_sole_voter =
        context.commit_mode == CommitMode::Cluster && stored.membership.is_sole_voter(config.cluster.node);
    if load.is_ok_and(wrote_last) && !poison::may_have_left_messages(&storage) {
        streams.continue_files();
    }
    // With several voters, the streams may be ahead of this node's log, because its peers commit without it.
    let commits_alone = context.commit_mode == CommitMode::SingleNode || is_sole_voter;
    let extent =
        if commits_alone { Some(owner.keep_extent(streams.root()).map_err(|e| storage_fatal(&e))?) } else { None };
    let capacity = context.platform.capacity();
    let begin = start_point::choose(&storage, directory.meta(), &mut streams, capacity, &report);
    let mut begin = begin.map_err(|fatal| RecoveryFailure {
        missing: (fatal.code == ExitCode::JournalDamaged).then_some(Missing::StartPoint),
        fatal,
    })?;
    let start = poison::Start {
        commit_mode: context.commit_mode,
        boot: host.boot_id,
        binary_hash: &|| context.platform.binary_hash(),
        report,
    };
    let exclusions = poison::exclusions(&storage, directory.meta(), &begin.from, &start)?;
    let unlogged = poison::unlogged(&storage, directory.meta(), &exclusions)?;
    begin.replayer = begin.replayer.clustered(context.commit_mode == CommitMode::Cluster).excluding(exclusions.clone());
    let snapshot_ms = begun.elapsed_ms();
    tracing::debug!(
        after_index = begin.from.index,
        term = begin.from.term,
        reuses_stream_files = streams.is_continuing(),
        snapshot_ms,
        "recovery: replaying the log"
    );
    let mut witness_index = begin.witness_index;
    if is_sole_voter
        && has_lost_power
        && let Some(last) = committed_alone(&directory, &stored)
    {
        witness_index = witness_index.max(last);
    }
    let options = StartOptions {
        open,
        host: Some(host),
        log_buffer_path: config.data.log_buffer.clone(),
        ring_length: config.journal.log_buffer_bytes,
        ring_length_min: config.journal.log_buffer_bytes_min(),
        from: begin.from,
        witness_index,
        commit_mode: context.commit_mode,
        held_sequence: exclusions.poison.as_ref().map_or(u64::MAX, |poison| poison.sequence),
        has_backup: config.archive.continuous,
    };
    // A start that ends by asking other copies would discard a concurrent replay.
    let has_copies = options.has_backup || stored.membership.learners[0] != 0;
    let may_ask_copies = has_lost_power && has_copies && !stored.has_asked_copies;
    let replayed = if context.uses_one_thread || may_ask_copies {
        let replay = Replay::new(begin.replayer, &mut streams, report, begun);
        replay.run_sequential(directory, &options, snapshot_ms)?
    } else if streams.is_continuing() {
        let replay = Replay::new(begin.replayer, &mut streams, report, begun);
        replay.run(directory, &options, snapshot_ms)?
    } else {
        replay_with_stream_thread(begin.replayer, &mut streams, directory, &options, report, begun, snapshot_ms)?
    };
    let Replayed { mut journal, machine, digests, terms, members } = replayed;
    let sent = |session: SessionView| (session.session.0, session.next_outbound.0 - 1);
    streams.finish_recovery(machine.sessions().map(sent))?;
    reconcile_streams(data, &mut journal, &streams, &owner, extent.as_ref(), context)?;
    // If this fails, the next start takes longer.
    let _ = owner.begin(journal.buffer.identity().log_buffer_id);
    let reader = streams.readers();
    let mut log = open_log(&mut journal, context.commit_mode, terms, members)?;
    log.hold = poison::hold(&storage, &exclusions);
    if log.member.is_some() {
        log.digests = Some(digests);
    }
    tracing::debug!(
        last_index = log.tail.index,
        commit_index = log.committed.index,
        term = log.term.0,
        "recovery: log opened"
    );
    report(&described(&log.buffer, config.journal.log_buffer_bytes));
    Ok(Recovered {
        machine,
        data: data.clone(),
        log,
        streams,
        reader,
        finish: Finish { journal, owner },
        unlogged,
        repaired_files: 0,
        waited_ns: 0,
    })
}

/// Opens the journal's directory. The error names the remedy if that fails.
fn open_journal_directory<S: Storage>(data: &S, config: &Config) -> Result<S, Fatal> {
    data.open_directory(JOURNAL_DIRECTORY).map_err(|e| {
        let fatal = storage_fatal(&e);
        let hint = if config.cluster.is_enabled() {
            "restore the old journal, or run `lockstep cluster replace NODE` on a running node: a node that has lost its journal \
             cannot rejoin under its old id. Only a node that has never run may use `lockstep format --config FILE`"
        } else {
            "if this venue has run before, mount its disk or restore its backup. `lockstep format --config FILE` creates a new, empty \
             journal"
        };
        Fatal::new(fatal.code, format!("{}; {hint}", fatal.message))
    })
}

/// Replays the log, while another thread writes the stream files.
#[expect(clippy::disallowed_methods, reason = "not called if `uses_one_thread`")]
fn replay_with_stream_thread<S: Storage>(
    replayer: Replayer,
    streams: &mut DayStreams<S>,
    directory: JournalDirectory<S>,
    options: &StartOptions,
    report: fn(&str),
    begun: Stopwatch,
    snapshot_ms: u64,
) -> Result<Replayed<S>, RecoveryFailure> {
    let (mut sender, writer) = stream_pipe::pair();
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| writer.run(streams));
        let replay = Replay::new(replayer, &mut sender, report, begun);
        let replayed = replay.run(directory, options, snapshot_ms);
        drop(sender);
        match writing.join() {
            Ok(written) => written.map_err(RecoveryFailure::from).and(replayed),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// Removes the stream files of days that the log does not have. If the files reached further than the replay, the log
/// has lost writes, and the hard state records that. `extent_before` is how far they reached; `None` on a node whose
/// peers commit without it.
fn reconcile_streams<S: Storage>(
    data: &S,
    journal: &mut Journal<S>,
    streams: &DayStreams<S>,
    owner: &StreamOwner<S>,
    extent_before: Option<&StreamExtent>,
    context: &RecoveryContext<'_>,
) -> Result<(), Fatal> {
    // Only committed batches reach the stream files, so no crash leaves them ahead of a log that has lost nothing.
    let were_ahead = match extent_before {
        Some(before) => {
            let replayed = streams.extent().map_err(|e| storage_fatal(&e))?;
            let is_whole_log_replayed = journal.recovery.committed == journal.recovery.tail;
            is_whole_log_replayed && *before > replayed
        }
        None => false,
    };
    streams.remove_later_days(were_ahead)?;
    streams.clear_damage();
    if were_ahead {
        (context.report)(ROLLED_BACK);
        journal.record_lost_writes(context.commit_mode).map_err(|e| storage_fatal(&e))?;
        owner.clear_extent();
        // A power loss could restore the removed days and their extent, which would then suspend trading a second time.
        streams.root().sync_directory().and_then(|()| data.sync_directory()).map_err(|e| storage_fatal(&e))?;
    } else if extent_before.is_some() {
        owner.clear_extent();
    }
    Ok(())
}

/// The last batch on the disk of a sole voter. No other node can replace it, so it is as good as committed, and the
/// replay includes it. `None` if an uncommitted batch changes the membership, or the log cannot be read.
fn committed_alone<S: Storage>(directory: &JournalDirectory<S>, stored: &HardState) -> Option<u64> {
    let from = |index| {
        let reader = JournalReader::new(directory.storage().clone(), directory.meta(), ReadOptions::ALL);
        reader.seek_index(index).ok()
    };
    let last = from(u64::MAX)?.tail().index;
    let Ok(Some(last_header)) = from(last)?.peek() else {
        return None;
    };
    let mut uncommitted = from(last_header.commit_index.max(stored.membership.index) + 1)?;
    while let Some(batch) = uncommitted.next_batch().ok()? {
        if batch.header.kind == BatchKind::Membership as u8 {
            return None;
        }
    }
    (uncommitted.tail().index == last).then_some(last)
}

/// The acknowledgement policy in effect. A cluster keeps its policy in the log, and each node
/// persists it in the hard state.
fn policy<S: Storage>(config: &Config, storage: &S) -> AcknowledgementPolicy {
    // Read errors are reported later, by recovery.
    let membership = || {
        let meta = read_meta(storage).ok()?;
        let load = HardStateLoad::read(storage, &meta).ok()?;
        Some(load.state.membership).filter(StoredMembership::is_cluster)
    };
    match config.cluster.is_enabled().then(membership).flatten() {
        Some(membership) if membership.is_replicated => AcknowledgementPolicy::Replicated,
        Some(_) => AcknowledgementPolicy::Durable,
        None => config.acknowledge.policy,
    }
}

fn described(buffer: &LogBuffer, wanted_bytes: u64) -> String {
    let locked = if buffer.memory_locked() { "locked" } else { "not locked (`ulimit -l` is too low)" };
    let length = buffer.identity().ring_length;
    let memory = buffer.memory();
    let mut text = format!("log buffer: {} MiB, {locked}, in {memory}", length >> 20);
    if length < wanted_bytes {
        let wanted = wanted_bytes >> 20;
        text += &format!(
            "; `journal.log_buffer_bytes` is {wanted} MiB, but the file system of {} has too little space: \
             enlarge it (docker run --shm-size={}m; mount -o remount,size=…)",
            buffer.path().display(),
            2 * wanted
        );
    }
    text
}

/// Adds the terms of the batches before the snapshot that are still in the journal. Without them,
/// this node could not, as leader, send those batches to a peer that was down for a long time.
fn whole_history<S: Storage>(journal: &Journal<S>, mut terms: Vec<(u64, u64)>) -> Result<Vec<(u64, u64)>, Fatal> {
    let Some(first) = terms.first().copied().filter(|(index, _)| *index > 1) else {
        return Ok(terms);
    };
    let directory = &journal.directory;
    let mut all = terms_before(directory.storage(), directory.meta(), first, 0).map_err(|e| read_fatal(&e))?;
    if all.last().is_some_and(|last| last.1 == first.1) {
        terms.remove(0);
    }
    all.append(&mut terms);
    Ok(all)
}

/// Creates the parts that read and write the log. `terms` and `members`: see [`ReplicaLog`].
fn open_log<S: Storage>(
    journal: &mut Journal<S>,
    commit_mode: CommitMode,
    terms: Vec<(u64, u64)>,
    members: Option<MembersRecord>,
) -> Result<OpenLog<S>, Fatal> {
    let buffer = Arc::clone(&journal.buffer);
    let consensus_reader = buffer.reader().map_err(|e| log_buffer_fatal(&e))?;
    let engine_reader = buffer.committed_reader().map_err(|e| log_buffer_fatal(&e))?;
    let (term, member) = match commit_mode {
        CommitMode::SingleNode => {
            // The term is on disk before it is used, so no two runs can seal batches in the same term.
            let term = journal.begin_term().map_err(|e| storage_fatal(&e))?;
            (Term(term), None)
        }
        CommitMode::Cluster => {
            let member = member_log(journal, whole_history(journal, terms)?, members)?;
            (Term(member.hard_state.state().term), Some(member))
        }
    };
    // In a cluster the follower, which is the first writer, sets the timeline.
    let timeline_id = timeline_id(journal.directory.storage(), journal.directory.meta())?;
    let appender = buffer.appender(timeline_id).map_err(|e| log_buffer_fatal(&e))?;
    Ok(OpenLog {
        term,
        loss_term: Term(journal.hard_state.state().loss_term),
        tail: journal.recovery.tail,
        committed: journal.recovery.committed,
        buffer,
        appender,
        consensus_reader,
        engine_reader,
        writer: journal.writer(),
        preparer: journal.preparer(),
        storage: journal.directory.storage().clone(),
        meta: *journal.directory.meta(),
        member,
        hold: None,
        digests: None,
    })
}

/// The timeline in which this node's log continues.
fn timeline_id<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<TimelineId, Fatal> {
    let load = HardStateLoad::read(storage, meta);
    let load = load.map_err(|e| open_fatal(&OpenError::HardState(e)))?;
    Ok(meta.timeline_id.numbered(load.state.membership.timeline_id))
}

fn member_log<S: Storage>(
    journal: &Journal<S>,
    terms: Vec<(u64, u64)>,
    members: Option<MembersRecord>,
) -> Result<ReplicaLog<S>, Fatal> {
    let follower = journal.buffer.follower();
    let mut follower = follower.map_err(|e| log_buffer_fatal(&e))?;
    // This must come before the appender is taken. Otherwise the appender would be active.
    let resumed = follower.resume();
    assert!(resumed.is_ok(), "a new log buffer has no other writer");
    let hard_state = HardStateFile::open(journal.directory.storage(), journal.directory.meta());
    Ok(ReplicaLog {
        follower,
        hard_state: hard_state.map_err(|e| open_fatal(&OpenError::HardState(e)))?,
        terms,
        members,
    })
}

#[cfg(test)]
mod tests;
