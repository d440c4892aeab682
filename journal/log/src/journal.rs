//! Opens a journal in one call: locks the directory, recovers the log, repairs its end, and prepares a fresh log
//! buffer.

mod leftover;

pub use crate::recovery::VerifiedPosition;
pub use leftover::{TakeError, own_log_buffer, take_log_buffer};

use crate::directory::{
    Acknowledged, AcknowledgementPolicy, DirectoryError, Evidence, HARD_STATE_NAME, HardState, HardStateError,
    HardStateFile, HardStateLoad, JournalDirectory, JournalMeta, LOSS_TERM_NEXT, OWED_UNKNOWN, OpenOptions,
};
use crate::log_buffer::{DEFAULT_DIRECTORY, Owner, PreviousLogBuffer};
use crate::reader::{JournalReader, ReadOptions};
use crate::recovery::{
    AmbiguousTail, Applied, CommitMode, Finding, Recovery, RecoveryError, RecoveryOptions, read_log,
    recover_with_progress,
};
use crate::segment::{SegmentPreparer, SegmentSupply};
use crate::storage::{FileId, Storage, StorageError};
use crate::writer::JournalWriter;
use crate::{BatchHeader, BootId, LogBuffer, LogBufferError, LogBufferId, LogBufferOptions, LogTail};
use std::path::PathBuf;
use std::sync::Arc;
use thiserror::Error;

/// The properties of the machine that a start depends on. The simulator supplies its own values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Host {
    /// Id of the current boot.
    pub boot_id: BootId,
    /// Id of the log buffer that will be created. New for each start.
    pub log_buffer_id: LogBufferId,
    /// The directory of log buffers whose path is not configured.
    pub log_buffer_directory: PathBuf,
}

impl Host {
    /// This machine, with a new random id.
    pub fn current() -> std::io::Result<Self> {
        Ok(Self {
            boot_id: BootId::current()?,
            log_buffer_id: LogBufferId::random()?,
            log_buffer_directory: PathBuf::from(DEFAULT_DIRECTORY),
        })
    }
}

/// Options of [`Journal::open`].
#[derive(Clone, Debug)]
pub struct StartOptions {
    /// The acknowledgement policy and its checks.
    pub open: OpenOptions,
    /// `None`: uses [`Host::current`].
    pub host: Option<Host>,
    /// `None`: uses a new name in [`Host::log_buffer_directory`].
    pub log_buffer_path: Option<PathBuf>,
    /// Bytes of the log buffer's ring; a power of two.
    pub ring_length: u64,
    /// The smallest acceptable ring in bytes, if there is not enough memory for `ring_length`.
    pub ring_length_min: u64,
    /// The end of the log at a verified snapshot. [`LogTail::EMPTY`]: start at the beginning of the log.
    pub from: LogTail,
    /// The index of a batch that is known to exist, from a snapshot or a peer; 0 = none.
    pub witness_index: u64,
    /// Whether this node commits on its own or as part of a cluster.
    pub commit_mode: CommitMode,
    /// In a cluster: the batch with this sequence number and later ones are not applied, but are
    /// republished in the log buffer; `u64::MAX` = none.
    pub held_sequence: u64,
    /// Whether a continuous backup may have the last batches. See [`OpenError::AmbiguousTail`].
    pub has_backup: bool,
}

/// The reason why a journal cannot be opened. Each variant needs a different action from the
/// operator.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory is not a usable journal.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A log buffer could not be opened or created.
    #[error(transparent)]
    LogBuffer(#[from] LogBufferError),
    /// Recovery rejected the log.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The log is unchanged, because a peer or the backup may continue it. Ask them, store
    /// [`HardState::has_asked_copies`], and start again.
    #[error(transparent)]
    AmbiguousTail(Box<AmbiguousTail>),
    /// The hard state could not be read or stored.
    #[error(transparent)]
    HardState(#[from] HardStateError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory was moved after a crash, and acknowledged batches exist only in the original's
    /// log buffer (row R28).
    #[error(
        "{missing} batches that were acknowledged (from index {}) are not in this journal, but in the log buffer \
         {log_buffer} of {directory}. That directory is gone: this one was moved from another file system after a crash, \
         or put in its place. To use them: `lockstep journal repair DIR --take-log-buffer`. To give them up: \
         remove {log_buffer}",
        last_index + 1
    )]
    LeftBehind {
        /// Path of that log buffer.
        log_buffer: PathBuf,
        /// Path of the original directory.
        directory: PathBuf,
        /// The number of committed batches that this journal is missing.
        missing: u64,
        /// Index of this journal's last batch.
        last_index: u64,
    },
    /// The caller could not apply the verified log ([`VerifiedPosition::set_applied`]).
    #[error("the log could not be applied; nothing was changed")]
    NotApplied,
    /// The boot id or a random id could not be obtained.
    #[error("cannot read this boot's id, or random numbers: {0}")]
    Ids(std::io::Error),
}

/// A recovered journal, locked by this process. It creates the writer and preparer agents.
///
/// Everything up to `recovery.tail` is in the segments and synced. Replay reads the segments up to
/// `recovery.committed` ([`Self::reader`]); from there the engine reads the log buffer. On a single
/// node both are the end of the log. In a cluster, the batches between them are also in the log
/// buffer, and consensus decides whether they are committed.
#[derive(Debug)]
pub struct Journal<S: Storage> {
    /// The locked directory.
    pub directory: JournalDirectory<S>,
    /// What recovery found and decided.
    pub recovery: Recovery,
    /// The result of applying those decisions.
    pub applied: Applied,
    /// The log buffer of this run.
    pub buffer: Arc<LogBuffer>,
    /// The open hard state file.
    pub hard_state: HardStateFile<S>,
    /// The state shared by the writer and the segment preparer.
    pub supply: Arc<SegmentSupply>,
    /// The policy that determines the writer's write mode.
    policy: AcknowledgementPolicy,
}

impl<S: Storage> Journal<S> {
    /// Locks and recovers the journal in `storage`. An error leaves all acknowledged batches
    /// untouched.
    pub fn open(storage: &S, options: &StartOptions) -> Result<Self, OpenError> {
        let directory = JournalDirectory::open(storage.clone(), options.open)?;
        Self::start(directory, options, None)
    }

    /// Like [`Self::open`], in a directory whose lock this process already holds. `verified` is updated during the
    /// recovery, so that another thread can already apply verified batches.
    pub fn start(
        directory: JournalDirectory<S>,
        options: &StartOptions,
        verified: Option<&VerifiedPosition>,
    ) -> Result<Self, OpenError> {
        let storage = &directory.storage().clone();
        let meta = *directory.meta();
        let host = match &options.host {
            Some(host) => host.clone(),
            None => Host::current().map_err(OpenError::Ids)?,
        };
        let boot_id = host.boot_id;
        let log_buffer_id = host.log_buffer_id;
        let (recovery, applied, used) = recover_and_apply(&directory, options, &host, verified)?;
        let mut hard_state = HardStateFile::open_or_create(storage, &meta)?;
        let default_path = || LogBuffer::path_in(&host.log_buffer_directory, log_buffer_id);
        let path = options.log_buffer_path.clone().unwrap_or_else(default_path);
        release_log_buffer(&mut hard_state, used.filter(|used| *used != path))?;
        hard_state.set_log_buffer_path(&path);
        let owner = owner(&directory, hard_state.file_id());
        let buffer_options = LogBufferOptions {
            path,
            log_buffer_id,
            owner,
            ring_length: options.ring_length,
            ring_length_min: options.ring_length_min.min(options.ring_length),
            cluster_id: meta.cluster_id,
            journal_id: meta.journal_id,
            segment_data_length: meta.segment_data_length,
            boot_id,
        };
        let committed = &recovery.committed;
        let tail = &recovery.tail;
        let begin = committed.position.block_floor();
        let bytes = read_log(storage, &meta, begin, tail.position)?;
        let buffer = LogBuffer::create_with_end(&buffer_options, committed, tail, &bytes)?;
        hard_state.store(&HardState {
            log_buffer_id,
            boot_id,
            stopped_index: 0,
            torn: [0; 2],
            has_asked_copies: false,
            policy: Some(options.open.policy),
            ..*hard_state.state()
        })?;
        leftover::remove_unnamed(&buffer_options.owner, log_buffer_id, &host);
        let supply = SegmentSupply::new(applied.prepared);
        let policy = match options.commit_mode {
            CommitMode::SingleNode => options.open.policy,
            // A cluster's policy can change at run time, and then counts what is on stable storage.
            // So each write is synced.
            CommitMode::Cluster => AcknowledgementPolicy::Durable,
        };
        Ok(Self { directory, recovery, applied, buffer, hard_state, supply, policy })
    }

    /// The agent that writes segments.
    pub fn writer(&self) -> JournalWriter<S> {
        let supply = Arc::clone(&self.supply);
        JournalWriter::new(&self.directory, Arc::clone(&self.buffer), self.policy, supply)
    }

    /// The worker that preallocates segments.
    pub fn preparer(&self) -> SegmentPreparer<S> {
        let storage = self.directory.storage().clone();
        SegmentPreparer::new(storage, *self.directory.meta(), Arc::clone(&self.supply))
    }

    /// Returns a reader of all batches that may be applied, for replay. Recovery has just verified
    /// the disk, so only the order is checked, unless it also wrote batches from the log buffer,
    /// which have not been read back yet.
    pub fn reader(&self, from: LogTail) -> JournalReader<S> {
        let until = Some(self.recovery.committed.position);
        let options = ReadOptions { from, until, verify: self.recovery.pending_batches > 0 };
        JournalReader::new(self.directory.storage().clone(), self.directory.meta(), options)
    }

    /// Begins a new term, higher than any in the hard state and the log. It is on disk when this
    /// returns. A single node calls it before its first batch; in a cluster, terms begin with
    /// elections.
    pub fn begin_term(&mut self) -> Result<u64, StorageError> {
        let state = *self.hard_state.state();
        let term = state.term.max(self.recovery.tail.term) + 1;
        self.hard_state.store(&HardState { term, vote: 0, ..state })?;
        Ok(term)
    }

    /// Stores that the log has lost writes ([`Evidence::has_lost_writes`]). Call it before [`Self::begin_term`].
    pub fn record_lost_writes(&mut self, commit_mode: CommitMode) -> Result<(), StorageError> {
        let mut state = HardState { owed_index: OWED_UNKNOWN, ..*self.hard_state.state() };
        if commit_mode == CommitMode::SingleNode {
            state = state.for_sole_copy(&self.recovery.tail);
        }
        self.hard_state.store(&state)
    }

    /// Removes the log buffer, which is not needed after [`Self::stopped`]. A failure only wastes
    /// memory until the next start.
    pub fn remove_log_buffer(&self) {
        let _ = std::fs::remove_file(self.buffer.path());
    }

    /// The last step of a clean stop, after the writer was drained and synced. It records that the
    /// log is complete; the next start checks this record, and clears it before the log can change.
    /// It restores the meta file and the hard state if they were deleted.
    pub fn stopped(&mut self, commit_index: u64) -> Result<(), HardStateError> {
        self.directory.restore_meta()?;
        self.hard_state.restore(self.directory.storage())?;
        // Reopens the file, because consensus has stored terms and votes since the start.
        self.hard_state = HardStateFile::open(self.directory.storage(), self.directory.meta())?;
        let state = *self.hard_state.state();
        self.hard_state.store(&HardState {
            commit_index,
            log_buffer_id: LogBufferId::ZERO,
            stopped_index: self.buffer.published_index(),
            ..state
        })?;
        Ok(())
    }
}

/// Describes this directory as the owner of its log buffer.
fn owner<S: Storage>(directory: &JournalDirectory<S>, hard_state: FileId) -> Owner {
    let storage = directory.storage();
    let described = |_| PathBuf::from(storage.describe());
    Owner { directory: storage.location().unwrap_or_else(described), hard_state }
}

/// Recovers the log using the last run's log buffer, and writes the result to the segments. Also
/// returns the path of that log buffer, which is then no longer needed.
fn recover_and_apply<S: Storage>(
    directory: &JournalDirectory<S>,
    options: &StartOptions,
    host: &Host,
    verified: Option<&VerifiedPosition>,
) -> Result<(Recovery, Applied, Option<PathBuf>), OpenError> {
    let storage = directory.storage();
    let meta = directory.meta();
    // If reading fails, recovery reads it again and reports the reason.
    let load = HardStateLoad::read(storage, meta).ok();
    let owner = owner(directory, storage.file_id(HARD_STATE_NAME).unwrap_or_default());
    let configured = options.log_buffer_path.as_deref();
    let own = |load| leftover::take_own(load, configured, &owner, host);
    let mut previous = load.as_ref().map(own).transpose()?.flatten();
    if let Some(path) = configured.filter(|path| previous.as_ref().is_none_or(|p| p.path() != *path))
        && let Some(other) = PreviousLogBuffer::open(path)?
    {
        other.refuse_foreign(meta.journal_id, &owner, host.boot_id)?;
    }
    let log_buffer = match &mut previous {
        Some(previous) => Some(previous.image()?),
        None => None,
    };
    let recovery_options = RecoveryOptions {
        from: options.from,
        witness_index: options.witness_index,
        commit_mode: options.commit_mode,
        held_sequence: options.held_sequence,
        boot_id: host.boot_id,
        log_buffer,
    };
    let recovery = recover_with_progress(storage, meta, &recovery_options, verified);
    if let (Err(RecoveryError::Damaged(damage)), Some(load)) = (&recovery, &load) {
        store_commit_bound(storage, meta, load, damage.commit_bound)?;
    }
    let mut recovery = recovery?;
    if let Some(load) = &load {
        leftover::refuse_unsaved(&owner, load, host, &recovery.tail)?;
        let copied = leftover::check_original(load, host, &recovery.tail)?;
        recovery.findings.extend(copied);
    }
    let is_copy = load.as_ref().is_some_and(|load| load.is_copy);
    let (state, ambiguous) = assess_loss(storage, &mut recovery, options, is_copy);
    // A binary that lacks an active feature must leave the journal untouched, so the replay has to succeed first.
    let has_features = |batch: BatchHeader| batch.feature_set_version != 0;
    if let Some(verified) = verified
        && recovery.last.is_some_and(has_features)
        && !verified.await_applied()
    {
        return Err(OpenError::NotApplied);
    }
    let stored = &recovery.hard_state;
    assert_eq!((state.term, state.vote), (stored.term, stored.vote), "recovery has changed the term or the vote");
    assert!(state.loss_term >= stored.loss_term || stored.loss_term == LOSS_TERM_NEXT, "the loss term decreased");
    directory.remove_unfinished()?;
    // The hard state must be the first write of a start, because later ones erase the evidence.
    if state != recovery.hard_state {
        HardStateFile::open(storage, meta)?.store(&state)?;
    }
    if let Some(tail) = ambiguous {
        return Err(OpenError::AmbiguousTail(Box::new(tail)));
    }
    let applied = recovery.apply(storage, meta, log_buffer)?;
    let used = previous.map(|previous| previous.path().to_owned());
    Ok((recovery, applied, used))
}

/// Stores what the intact batches after damage prove, because the repair may overwrite them with a later leader's
/// batches. Nothing is stored if that would hide from the next recovery that the directory is a copy, or that a slot
/// was damaged.
fn store_commit_bound<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    load: &HardStateLoad,
    commit_bound: Acknowledged,
) -> Result<(), HardStateError> {
    if commit_bound == load.state.commit_bound || load.is_copy || load.slot_damaged.is_some() {
        return Ok(());
    }
    HardStateFile::update(storage, meta, |state| HardState { commit_bound, ..state })
}

/// Returns the hard state that records what `recovery` shows about possible data loss, and the end of the log if other
/// copies must first be asked to continue it. `is_copy`: the directory was copied here. Nothing is written.
fn assess_loss<S: Storage>(
    storage: &S,
    recovery: &mut Recovery,
    options: &StartOptions,
    is_copy: bool,
) -> (HardState, Option<AmbiguousTail>) {
    // The policy of the last run applies. The configuration may name another one now.
    let policy = recovery.hard_state.policy.unwrap_or(options.open.policy);
    // Acknowledged batches may be lost if the log buffer is gone, or if this directory is a copy
    // and the original has advanced since.
    let has_lost_memory = policy != AcknowledgementPolicy::Durable && recovery.has_lost_log_buffer;
    if has_lost_memory || is_copy {
        recovery.owed_index = OWED_UNKNOWN;
    }
    let mut state = HardState {
        owed_index: recovery.owed_index,
        has_truncated_tail: recovery.has_truncated_tail,
        truncated_end: recovery.truncated_end,
        torn_commit: recovery.torn_commit,
        commit_bound: recovery.commit_bound,
        awaits_voters: options.commit_mode == CommitMode::Cluster
            && (recovery.hard_state.awaits_voters || !recovery.is_end_proven),
        ..recovery.hard_state
    };
    let ambiguous = tail_to_continue(storage, recovery, &state, options.has_backup);
    if ambiguous.is_some() {
        // A repair may overwrite a part of a torn write, so the next recovery needs its range to recognise the rest.
        if recovery.is_torn
            && let Some(cut) = recovery.cut()
        {
            state.torn = [recovery.tail.position.0, cut.position.0 + cut.length];
        }
    } else if options.commit_mode == CommitMode::SingleNode {
        // Only a single node decides here. In a cluster the next election does, because other voters may have more.
        state = state.for_sole_copy(&recovery.tail);
        if state.loss_term != recovery.hard_state.loss_term {
            recovery.findings.push(Finding::PossibleDataLoss { sequence: recovery.tail.next_sequence });
        }
    }
    (state, ambiguous)
}

/// The end of the log, if acknowledged batches may be missing after it and another copy may have them.
fn tail_to_continue<S: Storage>(
    storage: &S,
    recovery: &Recovery,
    state: &HardState,
    has_backup: bool,
) -> Option<AmbiguousTail> {
    let is_complete = recovery.is_end_proven && state.evidence() == Evidence::default();
    if is_complete {
        return None;
    }
    let tail = AmbiguousTail {
        directory: storage.describe(),
        tail: recovery.tail,
        cut: recovery.cut().copied(),
        truncated_end: recovery.truncated_end,
        is_torn: recovery.is_torn,
        has_later_batch: recovery.has_later_batch,
        presumed_commit: recovery.presumed_commit,
    };
    if tail.needs_copies(state, has_backup) { Some(tail) } else { None }
}

/// Removes the last run's log buffer, whose batches are in the segments now. The hard state stops naming it first, so
/// that a crash in between does not look like a loss.
fn release_log_buffer<S: Storage>(
    hard_state: &mut HardStateFile<S>,
    unneeded: Option<PathBuf>,
) -> Result<(), OpenError> {
    let state = *hard_state.state();
    if state.log_buffer_id == LogBufferId::ZERO {
        return Ok(());
    }
    hard_state.store(&HardState { log_buffer_id: LogBufferId::ZERO, ..state })?;
    if let Some(path) = unneeded {
        // A failure only wastes memory; `journal buffers` lists the file.
        let _ = std::fs::remove_file(path);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
