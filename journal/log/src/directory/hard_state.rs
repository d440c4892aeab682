//! The hard state: the Raft state that must survive a crash. It is stored in two slots, which are
//! written one after the other.
//!
//! The synced slot is never the one being written, so a power cut leaves either the old state or
//! the new one. Afterwards both slots hold the same state, so damage to one of them cannot lose a
//! vote.
//!
//! It also names the log buffer in use and the [`FileId`] of its own file. If a slot names another file, the directory
//! is a copy, and the log buffer belongs to the original.

use super::membership::{
    Acknowledged, MEMBERS_MAX, PeerJournals, RawAcknowledged, RawClusterFlags, RawHistory, RawNodeSets, RawPeer,
    RawStart, StoredMembership,
};
use super::{AcknowledgementPolicy, HARD_STATE_NAME, JournalMeta};
use crate::host::file_id::{FileId, RawFileId};
use crate::primitives::header_block::{self, HeaderBlockError, Prefix};
use crate::primitives::position::BLOCK_LENGTH;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, exists, remove_file};
use crate::{BootId, Checksum, LogBufferId, TERM_MAX};
use std::ffi::OsStr;
use std::mem::offset_of;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use thiserror::Error;
use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: [u8; 8] = *b"LKSHARDS";
const SLOT_LENGTH: usize = BLOCK_LENGTH as usize;
const PATH_LENGTH_MAX: usize = 1_022;

/// The persistent state of a node: term, vote and membership, and recovery's record of the last
/// run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The current Raft term.
    pub term: u64,
    /// The node that got this node's vote in `term`; 0 = none.
    pub vote: u64,
    /// Index of a batch that is committed and on this journal's disk. Recovery rejects a log that
    /// ends before it. Later batches may be committed too.
    pub commit_index: u64,
    /// Id of the log buffer in use; zero after a clean stop.
    pub log_buffer_id: LogBufferId,
    /// The boot in which that log buffer was created.
    pub boot_id: BootId,
    /// Index of the last batch if the last run stopped cleanly, with its whole log on disk;
    /// otherwise 0. In a cluster this batch may be uncommitted, so it proves nothing about the logs
    /// of peers. Each start resets it before the log can change.
    pub stopped_index: u64,
    /// Index of the last batch that this replica may have acknowledged and then lost; 0 = none.
    /// Until its log reaches this index again, the node is restricted: it does not count towards
    /// commits, and its vote counts only in a unanimous election.
    pub owed_index: u64,
    /// Whether recovery has truncated damaged bytes since this replica last caught up. They may have been acknowledged
    /// batches, so its vote is restricted.
    pub has_truncated_tail: bool,
    /// The log position at which the damaged bytes ended that recovery has found after the log; 0 = none. They may have
    /// been acknowledged batches, unless an intact copy of the log reaches this position. It is cleared with
    /// `has_truncated_tail`.
    pub truncated_end: u64,
    /// The last batch that was committed and synced here, about a second ago. If the log ends before it, the disk has
    /// lost or damaged a synced write.
    pub acknowledged: Acknowledged,
    /// The log positions at which a torn write began and ended, until a start has truncated it. A repair may
    /// overwrite a part of it meanwhile, after which the rest no longer looks torn.
    pub torn: [u64; 2],
    /// A batch that the cluster has committed without this replica, according to the intact batches of a torn write.
    /// It is cleared when [`Self::acknowledged`] has passed it.
    pub torn_commit: Acknowledged,
    /// Batch `index` was committed in `term` or an earlier one, according to an intact batch after invalid bytes. A
    /// truncation or a repair may destroy that batch. A committed log that has a later term up to `index` has lost a
    /// batch. Only a promotion clears it.
    pub commit_bound: Acknowledged,
    /// The other copies were asked for the end of the log, or an operator has chosen that end. The next start does not
    /// ask them.
    pub has_asked_copies: bool,
    /// The host of this replica has lost power, and it has neither had a leader since, nor begun an election without
    /// the absent voters.
    pub awaits_voters: bool,
    /// Acknowledged batches of terms before this one may have been lost; 0 = never. A leader whose log has no batch of
    /// this term or a later one must start a new timeline. The value never decreases, so no crash can drop the
    /// obligation.
    pub loss_term: u64,
    /// The acknowledgement policy of the last run; `None` before the first run. Unless it is
    /// `durable`, a power cut may have lost acknowledged batches. It is stored because the next run
    /// may have another policy.
    pub policy: Option<AcknowledgementPolicy>,
    /// The last committed cluster membership.
    pub membership: StoredMembership,
    /// The journal ids, starts and acknowledgements of the peers.
    pub members: PeerJournals,
}

/// The `owed_index` of a replica that cannot determine how much it has lost. Its cluster decides
/// when it has caught up.
pub const OWED_UNKNOWN: u64 = u64::MAX;

/// The `loss_term` that a tool stores when it truncates or restores the log. The next start
/// replaces it by the next term, or by a restriction if the node has peers.
pub const LOSS_TERM_NEXT: u64 = u64::MAX;

impl HardState {
    /// Whether the stored membership names no second node. A joining or restored node has peers
    /// even so.
    pub fn is_only_copy(&self) -> bool {
        let membership = &self.membership;
        let nodes = [membership.voters, membership.leaving_voters, membership.learners];
        nodes.iter().flatten().filter(|node| **node != 0).count() <= 1
    }
}

/// An error while reading or storing the hard state.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum HardStateError {
    /// Neither slot is valid.
    #[error(
        "both slots of {HARD_STATE_NAME} are damaged (first: {first}; second: {second}); on a single node, \
         run `lockstep journal restore --rebuild`; in a cluster, run `lockstep cluster replace NODE` on a running node"
    )]
    Damaged {
        /// The error of slot 0.
        first: HeaderBlockError,
        /// The error of slot 1.
        second: HeaderBlockError,
    },
    /// The file has another format version, or belongs to another journal.
    #[error("{HARD_STATE_NAME}: {0}")]
    Unusable(HeaderBlockError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The log buffer that a hard state names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedLogBuffer {
    /// Id of the log buffer.
    pub id: LogBufferId,
    /// The boot in which it was created.
    pub boot_id: BootId,
    /// Path at its creation; empty if it was too long for the file.
    pub path: PathBuf,
}

/// The hard state as read from its file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HardStateLoad {
    /// In a copied directory `log_buffer_id` is zero, because the log buffer belongs to the original. `stopped_index`
    /// is 0 if a slot was damaged.
    pub state: HardState,
    /// The log buffer of this directory's last run; `None` after a clean stop.
    pub log_buffer: Option<NamedLogBuffer>,
    /// Whether the file was copied here after it was last written.
    pub is_copy: bool,
    /// In a copied directory: the log buffer that the original used when it was copied.
    pub original_log_buffer: Option<NamedLogBuffer>,
    /// The generation of the slot that was used: 1 after formatting, plus 1 for each store.
    pub generation: u64,
    /// The slot to write next. The other slot holds this state.
    older_slot: u64,
    /// The error of a damaged slot; the other slot is then used.
    pub slot_damaged: Option<HeaderBlockError>,
}

/// The open file of the hard state.
#[derive(Debug)]
pub struct HardStateFile<S: Storage> {
    file: S::File,
    file_id: FileId,
    meta: JournalMeta,
    generation: u64,
    /// The slot that the next state is written to first. The other one is synced.
    next_slot: u64,
    state: HardState,
    log_buffer_path: PathBuf,
}

impl<S: Storage> HardStateFile<S> {
    /// Opens the file for storing. [`Self::state`] returns the newest valid slot.
    pub fn open(storage: &S, meta: &JournalMeta) -> Result<Self, HardStateError> {
        let load = HardStateLoad::read(storage, meta)?;
        let file = storage.open(HARD_STATE_NAME, WriteMode::Buffered)?;
        // A process that was killed may have left the file unsynced.
        file.sync()?;
        Ok(Self {
            file,
            file_id: storage.file_id(HARD_STATE_NAME)?,
            meta: *meta,
            generation: load.generation,
            next_slot: load.older_slot,
            state: load.state,
            log_buffer_path: load.log_buffer.map_or_else(PathBuf::new, |named| named.path),
        })
    }

    /// Replaces the stored state by the result of `change`. The caller holds the journal's lock, and no node runs.
    pub fn update(
        storage: &S,
        meta: &JournalMeta,
        change: impl FnOnce(HardState) -> HardState,
    ) -> Result<(), HardStateError> {
        let mut file = Self::open(storage, meta)?;
        Ok(file.store(&change(file.state))?)
    }

    /// Like [`Self::open`], but creates the file if it is missing. Only recovery may allow this.
    pub fn open_or_create(storage: &S, meta: &JournalMeta) -> Result<Self, HardStateError> {
        if !storage.list()?.iter().any(|name| name == HARD_STATE_NAME) {
            create(storage, meta)?;
            storage.sync_directory()?;
        }
        Self::open(storage, meta)
    }

    /// If the file was deleted, writes it again from this descriptor, with the newest state that any handle has stored.
    /// Call it only when the log buffer is no longer needed, because that names the old file as its owner.
    pub(crate) fn restore(&self, storage: &S) -> Result<(), StorageError> {
        if exists(storage, HARD_STATE_NAME) != Ok(false) {
            return Ok(());
        }
        let mut bytes = vec![0; 2 * SLOT_LENGTH];
        crate::storage::read_tolerant(&self.file, 0, &mut bytes)?;
        let slots = bytes.chunks(SLOT_LENGTH).filter_map(|slot| decode(slot, &self.meta).ok());
        let Some(slot) = slots.max_by_key(|slot| slot.generation) else {
            return Ok(());
        };
        let preparing = format!("{HARD_STATE_NAME}.preparing");
        remove_file(storage, &preparing)?;
        let file = storage.create(&preparing, WriteMode::Buffered)?;
        let slot =
            encode(&self.meta, storage.file_id(&preparing)?, &slot.state, slot.generation, &slot.log_buffer_path);
        file.write_at(0, &slot.repeat(2))?;
        file.sync()?;
        storage.rename(&preparing, HARD_STATE_NAME)?;
        storage.sync_directory()
    }

    /// The last state that was read or stored.
    pub fn state(&self) -> &HardState {
        &self.state
    }

    /// Increases with each [`Self::store`], and therefore with each start.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Distinguishes this directory from its copies.
    pub fn file_id(&self) -> FileId {
        self.file_id
    }

    /// Sets the path of the log buffer that the next [`Self::store`] names.
    pub fn set_log_buffer_path(&mut self, path: &Path) {
        self.log_buffer_path = path.to_owned();
    }

    /// Stores a state. It is on disk when this returns. An error is fatal, because the content of the disk is then
    /// unknown.
    pub fn store(&mut self, state: &HardState) -> Result<(), StorageError> {
        let generation = self.generation + 1;
        let slot = encode(&self.meta, self.file_id, state, generation, &self.log_buffer_path);
        self.file.write_at(self.next_slot * BLOCK_LENGTH, &slot)?;
        self.file.sync()?;
        self.generation = generation;
        self.state = *state;
        // This second copy need not be synced now, because the next state is written to the same slot.
        self.next_slot = 1 - self.next_slot;
        self.file.write_at(self.next_slot * BLOCK_LENGTH, &slot)
    }
}

/// Writes the initial state of a new journal to both slots.
pub(super) fn create<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<(), StorageError> {
    let file = storage.create(HARD_STATE_NAME, WriteMode::Buffered)?;
    let file_id = storage.file_id(HARD_STATE_NAME)?;
    let state = encode(meta, file_id, &HardState::default(), 1, Path::new(""));
    for slot in 0..2 {
        file.write_at(slot * BLOCK_LENGTH, &state)?;
    }
    file.sync()
}

impl HardStateLoad {
    /// Reads both slots, without any lock.
    pub fn read<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<Self, HardStateError> {
        let bytes = storage.map(HARD_STATE_NAME)?;
        let slot = |number: usize| {
            let slot = bytes.get(number * SLOT_LENGTH..(number + 1) * SLOT_LENGTH);
            slot.ok_or(HeaderBlockError::Empty).and_then(|slot| decode(slot, meta))
        };
        let slots = [slot(0), slot(1)];
        for error in slots.iter().filter_map(|slot| slot.as_ref().err().copied()) {
            match error {
                HeaderBlockError::OtherFormat { .. } | HeaderBlockError::OtherJournal => {
                    return Err(HardStateError::Unusable(error));
                }
                _ => {}
            }
        }
        let (slot, slot_damaged, older_slot) = match slots {
            [Ok(a), Ok(b)] if a.generation > b.generation => (a, None, 1),
            [Ok(_), Ok(b)] => (b, None, 0),
            [Ok(found), Err(error)] => (found, Some(error), 1),
            [Err(error), Ok(found)] => (found, Some(error), 0),
            [Err(first), Err(second)] => return Err(HardStateError::Damaged { first, second }),
        };
        let here = storage.file_id(HARD_STATE_NAME)?;
        Ok(Self::of_slot(slot, older_slot, slot_damaged, &here))
    }

    fn of_slot(slot: Slot, older_slot: u64, slot_damaged: Option<HeaderBlockError>, here: &FileId) -> Self {
        let mut state = slot.state;
        let named = (state.log_buffer_id != LogBufferId::ZERO).then_some(NamedLogBuffer {
            id: state.log_buffer_id,
            boot_id: state.boot_id,
            path: slot.log_buffer_path,
        });
        // Device numbers are comparable only within one boot. There they distinguish a mounted file
        // system snapshot from its original.
        let has_rebooted = || BootId::current().is_ok_and(|boot_id| boot_id != state.boot_id);
        let is_original = slot.file_id.is_same(here) || slot.file_id.is_same_across_boots(here) && has_rebooted();
        let is_copy = !is_original;
        let (log_buffer, original_log_buffer) = if is_copy { (None, named) } else { (named, None) };
        if is_copy {
            state.log_buffer_id = LogBufferId::ZERO;
        }
        if slot_damaged.is_some() {
            // If power failed before this slot was updated, it describes an earlier run. The
            // cluster may have truncated batches since that run stopped.
            state.stopped_index = 0;
        }
        Self { state, log_buffer, original_log_buffer, is_copy, generation: slot.generation, older_slot, slot_damaged }
    }
}

/// One valid slot.
struct Slot {
    generation: u64,
    state: HardState,
    /// Id of the file that the slot was written to.
    file_id: FileId,
    log_buffer_path: PathBuf,
}

/// The stored form of [`Slot`]. `path` is that of the log buffer.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawSlot {
    prefix: Prefix,
    generation: U64,
    term: U64,
    vote: U64,
    commit_index: U64,
    log_buffer_id: LogBufferId,
    boot_id: BootId,
    checksum: Checksum,
    file_id: RawFileId,
    stopped_index: U64,
    owed_index: U64,
    path_length: U16,
    path: [u8; PATH_LENGTH_MAX],
    loss_term: U64,
    truncated_end: U64,
    has_asked_copies: u8,
    awaits_voters: u8,
    _padding: [u8; 6],
    own_acknowledged: RawAcknowledged,
    torn: [U64; 2],
    torn_commit: RawAcknowledged,
    commit_bound: RawAcknowledged,
    _reserved: [u8; 1_888],
    acknowledged: [RawAcknowledged; MEMBERS_MAX],
    history: RawHistory,
    starts: [RawStart; MEMBERS_MAX],
    policy: u8,
    cluster_flags: RawClusterFlags,
    _reserved_flags: [u8; 3],
    has_truncated_tail: u8,
    node_sets: RawNodeSets,
    peers: [RawPeer; MEMBERS_MAX],
}
const _: () = assert!(size_of::<RawSlot>() == SLOT_LENGTH);
const _: () = assert!(offset_of!(RawSlot, checksum) == header_block::CHECKSUM);
const _: () = assert!(offset_of!(RawSlot, loss_term) == 1_192);
const _: () = assert!(offset_of!(RawSlot, own_acknowledged) == 1_216);
const _: () = assert!(offset_of!(RawSlot, history) == 3_376);
const _: () = assert!(offset_of!(RawSlot, policy) == 3_600);

fn encode(
    meta: &JournalMeta,
    file_id: FileId,
    state: &HardState,
    generation: u64,
    log_buffer_path: &Path,
) -> [u8; SLOT_LENGTH] {
    let (node_sets, cluster_flags, history) = state.membership.encode();
    let (peers, starts, acknowledged) = state.members.encode();
    let mut raw = RawSlot {
        prefix: Prefix::new(MAGIC, meta.cluster_id, meta.journal_id),
        generation: generation.into(),
        term: state.term.into(),
        vote: state.vote.into(),
        commit_index: state.commit_index.into(),
        log_buffer_id: state.log_buffer_id,
        boot_id: state.boot_id,
        file_id: RawFileId::new(file_id),
        stopped_index: state.stopped_index.into(),
        owed_index: state.owed_index.into(),
        loss_term: state.loss_term.into(),
        truncated_end: state.truncated_end.into(),
        has_asked_copies: state.has_asked_copies.into(),
        awaits_voters: state.awaits_voters.into(),
        own_acknowledged: state.acknowledged.into(),
        torn: state.torn.map(U64::new),
        torn_commit: state.torn_commit.into(),
        commit_bound: state.commit_bound.into(),
        acknowledged,
        history,
        starts,
        policy: match state.policy {
            None => 0,
            Some(AcknowledgementPolicy::Durable) => 1,
            Some(AcknowledgementPolicy::Replicated) => 2,
            Some(AcknowledgementPolicy::Local) => 3,
        },
        cluster_flags,
        has_truncated_tail: state.has_truncated_tail.into(),
        node_sets,
        peers,
        ..RawSlot::new_zeroed()
    };
    let path = log_buffer_path.as_os_str().as_bytes();
    if let Some(field) = raw.path.get_mut(..path.len()) {
        field.copy_from_slice(path);
        raw.path_length = (path.len() as u16).into();
    }
    header_block::encode(&raw)
}

fn decode(bytes: &[u8], meta: &JournalMeta) -> Result<Slot, HeaderBlockError> {
    let raw: &RawSlot = header_block::decode(bytes, MAGIC)?;
    if (raw.prefix.cluster_id, raw.prefix.journal_id) != (meta.cluster_id, meta.journal_id) {
        return Err(HeaderBlockError::OtherJournal);
    }
    let state = HardState {
        term: raw.term.get(),
        vote: raw.vote.get(),
        commit_index: raw.commit_index.get(),
        log_buffer_id: raw.log_buffer_id,
        boot_id: raw.boot_id,
        stopped_index: raw.stopped_index.get(),
        owed_index: raw.owed_index.get(),
        has_truncated_tail: raw.has_truncated_tail != 0,
        truncated_end: raw.truncated_end.get(),
        acknowledged: (&raw.own_acknowledged).into(),
        torn: raw.torn.map(U64::get),
        torn_commit: (&raw.torn_commit).into(),
        commit_bound: (&raw.commit_bound).into(),
        has_asked_copies: raw.has_asked_copies != 0,
        awaits_voters: raw.awaits_voters != 0,
        loss_term: raw.loss_term.get(),
        policy: match raw.policy {
            0 => None,
            1 => Some(AcknowledgementPolicy::Durable),
            2 => Some(AcknowledgementPolicy::Replicated),
            3 => Some(AcknowledgementPolicy::Local),
            _ => return Err(HeaderBlockError::Malformed),
        },
        membership: StoredMembership::decode(&raw.node_sets, &raw.cluster_flags, &raw.history),
        members: PeerJournals::decode(&raw.peers, &raw.starts, &raw.acknowledged),
    };
    // Later terms are calculated from the term and the loss term, and must not overflow.
    let is_loss_term_valid = state.loss_term <= TERM_MAX || state.loss_term == LOSS_TERM_NEXT;
    if state.term > TERM_MAX || !is_loss_term_valid {
        return Err(HeaderBlockError::Malformed);
    }
    let path = raw.path.get(..usize::from(raw.path_length.get()));
    let path = path.ok_or(HeaderBlockError::Malformed)?;
    Ok(Slot {
        generation: raw.generation.get(),
        state,
        file_id: raw.file_id.get(),
        log_buffer_path: PathBuf::from(OsStr::from_bytes(path)),
    })
}
