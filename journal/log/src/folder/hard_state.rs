//! The hard state: what consensus must never forget. It is stored in two slots, which are written one after the other.
//!
//! The slot that is synced is never the one that is being written, so a power cut leaves the old state or the new one. Later
//! both have the same state, so a disk that spoils one of them cannot make a member forget its vote.
//!
//! It also names the log buffer in use and the [`FileId`] of its own file. If a slot names another file, the folder is
//! a copy, and the log buffer belongs to the original.

use super::members::{self, GroupMembers, MemberJournals};
use super::{AcknowledgementPolicy, HARD_STATE_NAME, JournalMeta};
use crate::bytes::{get_array, get_u16, get_u64, put};
use crate::header_block::{self, HeaderBlockError};
use crate::position::BLOCK_LENGTH;
use crate::storage::{FileId, Storage, StorageError, StorageFile, WriteMode};
use crate::{BootId, LogBufferId};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use thiserror::Error;

const MAGIC: [u8; 8] = *b"LKSHARDS";
const SLOT_LENGTH: usize = BLOCK_LENGTH as usize;
const FILE_ID: usize = 128;
const STOPPED_INDEX: usize = 152;
const OWED_INDEX: usize = 160;
/// The path of the log buffer: its length (u16), then its bytes.
const PATH: usize = 168;
const LOSS_TERM: usize = PATH + 2 + PATH_LENGTH_MAX;
/// At the end of the slot.
const MEMBERS: usize = SLOT_LENGTH - members::LENGTH;
const GROUP: usize = MEMBERS - members::GROUP_LENGTH;
/// The policy of the last run, then small fields of the group.
const POLICY: usize = GROUP - 8;
const GROUP_POLICY: usize = POLICY + 1;
const TRUNCATED_TAIL: usize = POLICY + 7;
const STARTS: usize = POLICY - members::STARTS_LENGTH;
const LINEAGE: usize = STARTS - 8;
const HIGHEST_NODE: usize = LINEAGE - 8;
const ACKNOWLEDGED: usize = HIGHEST_NODE - members::ACKNOWLEDGED_LENGTH;
const PATH_LENGTH_MAX: usize = 1_022;

// The bytes between them are for later fields.
const _: () = assert!(LOSS_TERM + 8 <= ACKNOWLEDGED);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    pub term: u64,
    /// The node that got this node's vote in `term`; 0 = none.
    pub vote: u64,
    /// The index of a batch that is committed and on this journal's disk. Recovery refuses a log that ends before it.
    /// Later batches may be committed too.
    pub commit_index: u64,
    /// Id of the log buffer in use; zero after a clean stop.
    pub log_buffer_id: LogBufferId,
    pub boot_id: BootId,
    /// Index of the last batch if the last run stopped cleanly, with its whole log on disk; 0 = it did not. In a group
    /// this batch may be uncommitted, so it proves nothing about the logs of other members. Each start sets it to 0
    /// before the log can change.
    pub stopped_index: u64,
    /// Index of the last batch that this member of a group may have acknowledged and then lost; 0 = none. Until its log
    /// reaches this index again, the node is restricted: its storage does not count for commits, and its vote only in a unanimous
    /// election.
    pub owed_index: u64,
    /// Whether recovery has truncated the log since this node of a cluster last caught up. A torn write cannot be told from damage to
    /// an acknowledged batch, so its vote is restricted.
    pub has_truncated_tail: bool,
    /// Acknowledged batches of terms before this one may have been lost; 0 = never. A leader whose log has no batch of this term or
    /// a later one must start a new timeline. The value never decreases, so no crash can drop the obligation.
    pub loss_term: u64,
    /// What the last run acknowledged by: if not `durable`, a power cut may have taken batches on which others rely. A run with
    /// another policy may follow, and must still know that.
    /// `None`: there was no run.
    pub policy: Option<AcknowledgementPolicy>,
    /// Of a member of a group: who belongs to it, and which journals they have.
    pub group: GroupMembers,
    pub members: MemberJournals,
}

/// The `owed_index` of a member that cannot know how much it has lost. Its group decides when it has caught up.
pub const OWED_UNKNOWN: u64 = u64::MAX;

/// The `loss_term` that a tool stores when it cuts or restores the log. The next start replaces it by the next term, or by a restriction
/// if the node turns out to have peers.
pub const LOSS_TERM_NEXT: u64 = u64::MAX;

impl HardState {
    /// Whether the stored membership names no second node. A joining or restored node has peers all the same.
    pub fn is_only_copy(&self) -> bool {
        let group = &self.group;
        let nodes = [group.voters, group.leaving_voters, group.learners];
        nodes.iter().flatten().filter(|node| **node != 0).count() <= 1
    }

    /// The `loss_term` after a tool has cut or restored the log. A replica gets the lost batches back from its cluster.
    pub(crate) fn loss_term_after_repair(&self) -> u64 {
        if self.is_only_copy() {
            LOSS_TERM_NEXT
        } else {
            self.loss_term
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum HardStateError {
    #[error(
        "both slots of {HARD_STATE_NAME} are damaged (first: {first}; second: {second}); a node alone may \
         restore it from a copy; a member of a group must join again"
    )]
    Damaged {
        first: HeaderBlockError,
        second: HeaderBlockError,
    },
    /// It has a newer format, or belongs to another journal.
    #[error("{HARD_STATE_NAME}: {0}")]
    Unusable(HeaderBlockError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The log buffer that a hard state names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedLogBuffer {
    pub id: LogBufferId,
    pub boot_id: BootId,
    /// Path at its creation; empty if it was too long for the file.
    pub path: PathBuf,
}

/// The result of reading the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HardStateLoad {
    /// In a copied folder `log_buffer_id` is zero, because the log buffer belongs to the original. `stopped_index` is 0
    /// if a slot was damaged.
    pub state: HardState,
    /// The log buffer of this folder's last run; `None` after a clean stop.
    pub log_buffer: Option<NamedLogBuffer>,
    /// Whether the file was copied to this place after it was last written.
    pub is_copy: bool,
    /// In a copied folder: the log buffer that the original used when it was copied.
    pub original_log_buffer: Option<NamedLogBuffer>,
    pub generation: u64,
    /// The slot to write next. The other one has this state.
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
            log_buffer_path: load
                .log_buffer
                .map_or_else(PathBuf::new, |named| named.path),
        })
    }

    /// Like [`Self::open`], but creates the file if it is missing. Only recovery may allow this.
    pub fn open_or_create(storage: &S, meta: &JournalMeta) -> Result<Self, HardStateError> {
        if !storage.list()?.iter().any(|name| name == HARD_STATE_NAME) {
            create(storage, meta)?;
            storage.sync_folder()?;
        }
        Self::open(storage, meta)
    }

    pub fn state(&self) -> &HardState {
        &self.state
    }

    /// Grows with each [`Self::store`], so with each start.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Distinguishes this folder from its copies.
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
        let slot = encode(
            &self.meta,
            self.file_id,
            state,
            generation,
            &self.log_buffer_path,
        );
        self.file.write_at(self.next_slot * BLOCK_LENGTH, &slot)?;
        self.file.sync()?;
        (self.generation, self.state) = (generation, *state);
        // This second copy need not be synced now, because the next state is written to the same slot.
        self.next_slot = 1 - self.next_slot;
        self.file.write_at(self.next_slot * BLOCK_LENGTH, &slot)
    }
}

/// Writes the first state of a new journal to both slots.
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
            slot.ok_or(HeaderBlockError::Empty)
                .and_then(|slot| decode(slot, meta))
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

    fn of_slot(
        slot: Slot,
        older_slot: u64,
        slot_damaged: Option<HeaderBlockError>,
        here: &FileId,
    ) -> Self {
        let mut state = slot.state;
        let named = (state.log_buffer_id != LogBufferId::ZERO).then_some(NamedLogBuffer {
            id: state.log_buffer_id,
            boot_id: state.boot_id,
            path: slot.log_buffer_path,
        });
        // Device numbers are comparable only within one boot. There they tell a mounted snapshot from its original.
        let has_rebooted = || BootId::current().is_ok_and(|boot_id| boot_id != state.boot_id);
        let is_original =
            slot.file_id.is_same(here) || slot.file_id.is_same_across_boots(here) && has_rebooted();
        let is_copy = !is_original;
        let (log_buffer, original_log_buffer) = match is_copy {
            true => (None, named),
            false => (named, None),
        };
        if is_copy {
            state.log_buffer_id = LogBufferId::ZERO;
        }
        if slot_damaged.is_some() {
            // If power failed before this slot got the newest state, it describes an earlier run. A group may have
            // dropped batches since that run stopped.
            state.stopped_index = 0;
        }
        Self {
            state,
            log_buffer,
            original_log_buffer,
            is_copy,
            generation: slot.generation,
            older_slot,
            slot_damaged,
        }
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

fn encode(
    meta: &JournalMeta,
    file_id: FileId,
    state: &HardState,
    generation: u64,
    log_buffer_path: &Path,
) -> [u8; SLOT_LENGTH] {
    let mut bytes = [0; SLOT_LENGTH];
    header_block::start(&mut bytes, MAGIC, meta.cluster_id, meta.journal_id);
    put(&mut bytes, 48, &generation.to_le_bytes());
    put(&mut bytes, 56, &state.term.to_le_bytes());
    put(&mut bytes, 64, &state.vote.to_le_bytes());
    put(&mut bytes, 72, &state.commit_index.to_le_bytes());
    put(&mut bytes, 80, &state.log_buffer_id.0);
    put(&mut bytes, 96, &state.boot_id.0);
    file_id.encode(&mut bytes, FILE_ID);
    put(
        &mut bytes,
        STOPPED_INDEX,
        &state.stopped_index.to_le_bytes(),
    );
    put(&mut bytes, OWED_INDEX, &state.owed_index.to_le_bytes());
    put(&mut bytes, LOSS_TERM, &state.loss_term.to_le_bytes());
    let path = log_buffer_path.as_os_str().as_bytes();
    if path.len() <= PATH_LENGTH_MAX {
        put(&mut bytes, PATH, &(path.len() as u16).to_le_bytes());
        put(&mut bytes, PATH + 2, path);
    }
    bytes[POLICY] = match state.policy {
        None => 0,
        Some(AcknowledgementPolicy::Durable) => 1,
        Some(AcknowledgementPolicy::Replicated) => 2,
        Some(AcknowledgementPolicy::Local) => 3,
    };
    state.group.encode(&mut bytes, GROUP, GROUP_POLICY, LINEAGE);
    bytes[TRUNCATED_TAIL] = u8::from(state.has_truncated_tail);
    state
        .members
        .encode(&mut bytes, MEMBERS, STARTS, ACKNOWLEDGED);
    header_block::finish(&mut bytes);
    bytes
}

fn decode(bytes: &[u8], meta: &JournalMeta) -> Result<Slot, HeaderBlockError> {
    let ids = header_block::check(bytes, MAGIC)?;
    if ids != (meta.cluster_id, meta.journal_id) {
        return Err(HeaderBlockError::OtherJournal);
    }
    let state = HardState {
        term: get_u64(bytes, 56),
        vote: get_u64(bytes, 64),
        commit_index: get_u64(bytes, 72),
        log_buffer_id: LogBufferId(get_array(bytes, 80)),
        boot_id: BootId(get_array(bytes, 96)),
        stopped_index: get_u64(bytes, STOPPED_INDEX),
        owed_index: get_u64(bytes, OWED_INDEX),
        has_truncated_tail: bytes[TRUNCATED_TAIL] != 0,
        loss_term: get_u64(bytes, LOSS_TERM),
        policy: match bytes[POLICY] {
            0 => None,
            1 => Some(AcknowledgementPolicy::Durable),
            2 => Some(AcknowledgementPolicy::Replicated),
            3 => Some(AcknowledgementPolicy::Local),
            _ => return Err(HeaderBlockError::Malformed),
        },
        group: GroupMembers::decode(bytes, GROUP, GROUP_POLICY, LINEAGE),
        members: MemberJournals::decode(bytes, MEMBERS, STARTS, ACKNOWLEDGED),
    };
    let path_length = usize::from(get_u16(bytes, PATH));
    let path = bytes.get(PATH + 2..PATH + 2 + path_length);
    let path = path.filter(|_| path_length <= PATH_LENGTH_MAX);
    let path = path.ok_or(HeaderBlockError::Malformed)?;
    Ok(Slot {
        generation: get_u64(bytes, 48),
        state,
        file_id: FileId::decode(bytes, FILE_ID),
        log_buffer_path: PathBuf::from(OsStr::from_bytes(path)),
    })
}
