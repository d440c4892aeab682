//! The files of one user, while this process has their lock.
//!
//! ```text
//! USER.journal   0: takeover requests u64 | 8: header as JSON, padded with spaces | 4096: blocks (`journal`)
//! ```
//! Blocks are written to the page cache and never synced, so they survive the process but not the host. The header is
//! synced before the first block, and names the boot.
//!
//! **Invariant:** a loaded state has sequence numbers only if it has every message that was sent under them.

use super::checkpoint::{self, Mark};
use super::{Directory, JOURNAL, Registry, STATE, create};
use crate::bridge::UserState;
use crate::session::Settings;
use crate::time::Now;
use lockstep_wire::soup::User;
use rustix::fs::{FallocateFlags, fallocate};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

const HEADER_OFFSET: u64 = 8;
const BLOCKS_OFFSET: u64 = 4096;
/// The journal's growth between two checkpoints, or four times the checkpoint if that is more. It limits the time of a
/// replay.
const GROWTH_BYTES_MIN: u64 = 32 << 20;
/// Freeing journal space blocks appends, so it is done in steps.
const FREE_STEP_BYTES: u64 = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    generation: u64,
    /// See [`origin`]. Empty after a failed write.
    origin: String,
    /// The SenderCompID.
    client: Vec<u8>,
    settings: Settings,
}

/// What a journal file has in the place of its header.
enum JournalStart {
    Header(Header),
    /// Zeros: no header has been written.
    Unused,
    /// The header is truncated or damaged, so blocks may be missing.
    Unreadable,
}

/// The result of an attempt to lock a user's files.
#[derive(Debug)]
pub enum Attach {
    Attached(Box<(Store, UserState)>),
    /// Another connection has the user.
    Busy,
    /// The process is stopping.
    Closed,
}

/// A user's locked files. Dropping the store releases the lock. Without [`Self::save`] before, that is like a crash.
#[derive(Debug)]
pub struct Store {
    directory: Arc<Directory>,
    user: User,
    journal: File,
    /// The end of the journal.
    end: Mark,
    /// The checkpoint has the loaded state, and the journal nothing.
    is_saved: bool,
    /// `None` while nothing can be appended.
    header: Option<Header>,
    next_checkpoint: u64,
    /// Writes a checkpoint, and returns the offset at which the next one is due.
    writer: Option<JoinHandle<u64>>,
    takeover_requests: u64,
}

pub struct Loaded {
    pub state: UserState,
    generation: u64,
    is_saved: bool,
}

impl Registry {
    /// Locks and loads an authenticated user.
    pub(crate) fn attach(&self, user: User) -> io::Result<Attach> {
        let directory = &self.0;
        let journal = directory.write(|| create(&directory.file(user, JOURNAL)))?;
        match journal.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(Attach::Busy),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        directory.attached.fetch_add(1, Ordering::SeqCst);
        let mut store = Store {
            directory: Arc::clone(directory),
            user,
            takeover_requests: takeover_requests(&journal),
            journal,
            end: Mark { generation: 0, offset: BLOCKS_OFFSET },
            is_saved: false,
            header: None,
            next_checkpoint: GROWTH_BYTES_MIN,
            writer: None,
        };
        if directory.is_closed.load(Ordering::SeqCst) {
            return Ok(Attach::Closed);
        }
        let loaded = load(directory, user, &store.journal)?;
        store.end.generation = loaded.generation;
        store.is_saved = loaded.is_saved;
        Ok(Attach::Attached(Box::new((store, loaded.state))))
    }

    /// Asks the connection that has the user, in any process, to end unless its client is alive.
    pub(crate) fn request_takeover(&self, user: User) -> io::Result<()> {
        let journal = create(&self.0.file(user, JOURNAL))?;
        journal.write_all_at(&takeover_requests(&journal).wrapping_add(1).to_le_bytes(), 0)
    }
}

impl Attach {
    pub fn or_busy(self) -> io::Result<(Store, UserState)> {
        match self {
            Self::Attached(attached) => Ok(*attached),
            Self::Busy | Self::Closed => Err(io::Error::new(ErrorKind::WouldBlock, "the user is connected")),
        }
    }
}

impl Store {
    /// Starts the journal. `state` is the one that was loaded or saved last.
    pub fn begin(&mut self, state: &UserState, client: &[u8], settings: &Settings) -> io::Result<()> {
        if !self.is_saved {
            self.save(state)?;
        }
        let origin = origin(&self.directory, &self.journal)?;
        let header =
            Header { generation: self.end.generation, origin, client: client.to_vec(), settings: settings.clone() };
        self.journal.set_len(BLOCKS_OFFSET)?;
        self.write_header(&header)?;
        self.header = Some(header);
        Ok(())
    }

    /// Appends a block to the journal. After a failure the session continues without a journal, so a crash would make
    /// its client reset.
    pub fn append(&mut self, block: &[u8]) {
        if self.header.is_none() {
            return;
        }
        if self.directory.write(|| self.journal.write_all_at(block, self.end.offset)).is_ok() {
            self.end.offset += block.len() as u64;
        } else if let Some(header) = self.header.take()
            && self.write_header(&Header { origin: String::new(), ..header }).is_err()
        {
            // Truncation needs no disk space, and an unreadable header also marks the journal as incomplete.
            let _ = self.journal.set_len(HEADER_OFFSET + 1);
        }
    }

    /// Starts a checkpoint in the background if one is due. `state` must include exactly the appended blocks.
    pub fn poll_checkpoint(&mut self, state: impl FnOnce() -> UserState) {
        if let Some(writer) = self.writer.take_if(|writer| writer.is_finished()) {
            self.next_checkpoint = writer.join().expect("a panic ends the process");
        }
        if self.header.is_some() && self.writer.is_none() && self.end.offset >= self.next_checkpoint {
            self.start_checkpoint(state());
        }
    }

    /// Writes a checkpoint, and empties the journal. After a failure the journal is still valid.
    pub fn save(&mut self, state: &UserState) -> io::Result<()> {
        self.join_writer();
        // The time keeps a generation from recurring after the checkpoint was deleted.
        let generation = Now::read().unix_ns.max(self.end.generation + 1);
        let mark = Mark { generation, offset: BLOCKS_OFFSET };
        self.directory.write(|| checkpoint::write(&self.directory.file(self.user, STATE), mark, state))?;
        self.end = mark;
        self.is_saved = true;
        self.header = None;
        self.journal.set_len(BLOCKS_OFFSET)
    }

    /// Whether another Logon has asked for the user since the last call.
    pub fn is_wanted(&mut self) -> bool {
        let requests = takeover_requests(&self.journal);
        let has_new_request = requests != self.takeover_requests;
        self.takeover_requests = requests;
        has_new_request
    }

    pub(super) fn start_checkpoint(&mut self, state: UserState) {
        let directory = Arc::clone(&self.directory);
        let user = self.user;
        let mark = self.end;
        self.next_checkpoint = mark.offset + GROWTH_BYTES_MIN;
        let write = move || {
            let size = directory.write(|| checkpoint::write(&directory.file(user, STATE), mark, &state));
            if size.is_ok()
                && let Ok(journal) = create(&directory.file(user, JOURNAL))
            {
                free_until(&journal, mark.offset);
            }
            mark.offset + GROWTH_BYTES_MIN.max(4 * size.unwrap_or(0))
        };
        self.writer = thread::Builder::new().name("fix-checkpoint".to_owned()).spawn(write).ok();
    }

    fn join_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.join().expect("a panic ends the process");
        }
    }

    fn write_header(&self, header: &Header) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(header)?;
        bytes.resize((BLOCKS_OFFSET - HEADER_OFFSET) as usize, b' ');
        self.directory.write(|| {
            self.journal.write_all_at(&bytes, HEADER_OFFSET)?;
            self.journal.sync_data()
        })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.join_writer();
        self.directory.attached.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Reads the checkpoint, and replays the journal after it.
/// The state is marked as stale unless the two files are known to have everything that was sent.
pub fn load(directory: &Directory, user: User, mut journal: &File) -> io::Result<Loaded> {
    let path = directory.file(user, STATE);
    let first = Mark { generation: 0, offset: BLOCKS_OFFSET };
    let (mark, mut state) = match fs::read(&path) {
        // A first logon is saved before its journal begins, so a journal without a checkpoint is of no use.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(Loaded { state: UserState::default(), generation: 0, is_saved: false });
        }
        text => checkpoint::decode(&text?).unwrap_or_else(|| {
            tracing::error!("{} is damaged, or from a later release; its user must reset", path.display());
            (first, UserState::lost())
        }),
    };
    let start = read_journal_start(journal)?;
    let (generation, is_journal_obsolete) = match &start {
        JournalStart::Unused => (mark.generation, true),
        JournalStart::Unreadable => (mark.generation, false),
        JournalStart::Header(header) => (header.generation.max(mark.generation), header.generation < mark.generation),
    };
    // `Store::save` has written the checkpoint, and no journal has begun since.
    let is_saved = mark.offset == BLOCKS_OFFSET && is_journal_obsolete;
    let is_current = match start {
        JournalStart::Header(header) if header.generation == mark.generation => {
            let mut blocks = Vec::new();
            journal.seek(SeekFrom::Start(mark.offset))?;
            journal.read_to_end(&mut blocks)?;
            let (replayed, is_intact) = state.replay(&blocks, &header.client, &header.settings);
            state = replayed;
            let has_same_origin = header.origin == origin(directory, journal)?;
            is_intact && has_same_origin
        }
        _ => is_saved,
    };
    if !is_current {
        state.mark_stale();
    }
    // Generation 0 stands for a damaged checkpoint, which must be replaced before a journal begins.
    Ok(Loaded { state, generation, is_saved: is_saved && mark.generation != 0 })
}

fn read_journal_start(mut journal: &File) -> io::Result<JournalStart> {
    let mut bytes = Vec::new();
    journal.seek(SeekFrom::Start(HEADER_OFFSET))?;
    journal.take(BLOCKS_OFFSET - HEADER_OFFSET).read_to_end(&mut bytes)?;
    if let Ok(header) = serde_json::from_slice(&bytes) {
        return Ok(JournalStart::Header(header));
    }
    let is_complete = bytes.len() as u64 == BLOCKS_OFFSET - HEADER_OFFSET;
    if is_complete && bytes.iter().all(|byte| *byte == 0) {
        Ok(JournalStart::Unused)
    } else {
        Ok(JournalStart::Unreadable)
    }
}

/// Identifies the boot, the file and the release. A journal is complete only in the boot that wrote it, and not in a
/// copy. Another release may replay it to other reports.
fn origin(directory: &Directory, journal: &File) -> io::Result<String> {
    Ok(format!("{} {} {}", directory.boot_id.trim(), journal.metadata()?.ino(), env!("CARGO_PKG_VERSION")))
}

fn takeover_requests(journal: &File) -> u64 {
    let mut bytes = [0; 8];
    journal.read_exact_at(&mut bytes, 0).map_or(0, |()| u64::from_le_bytes(bytes))
}

/// Frees the disk space of the blocks before `end`. On a file system without holes, the space is freed when the
/// connection ends.
fn free_until(journal: &File, end: u64) {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let first = rustix::fs::seek(journal, rustix::fs::SeekFrom::Data(BLOCKS_OFFSET)).unwrap_or(end);
    for start in (first..end).step_by(FREE_STEP_BYTES as usize) {
        let _ = fallocate(journal, flags, start, FREE_STEP_BYTES.min(end - start));
    }
}
