//! The sender of a state sync: lists the files that a new node needs, and reads chunks of them.

use super::{CHUNK_LENGTH, ChunkPosition, FileEntry, Kind, ListHead};
use crate::archive::retention::{Retention, plan};
use crate::directory::{HardStateError, HardStateLoad, JournalMeta, SKIPPED_NAME};
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::{segment_file_length, segment_number};
use crate::snapshot::{self, SnapshotFile};
use crate::storage::{Storage, StorageError, read_tolerant};
use crate::stream::StreamDay;
use crate::{LogBuffer, LogPosition};
use std::sync::Arc;
use zerocopy::IntoBytes;

/// Maximum number of concurrent receivers. A cluster never has more new nodes at once.
const LISTS_MAX: usize = 8;
/// Idle timeout of a receiver, which has then given up or is stalled by its disk. It can request a
/// new list.
const IDLE_NS_MAX: u64 = 600_000_000_000;

/// A chunk of a file or of the file list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Chunk {
    /// Where the chunk begins.
    pub at: ChunkPosition,
    /// Bytes of the whole list; 0 if there is nothing to transfer and the log must be replicated
    /// from its beginning. For a file that is requested by name ([`crate::repair`]), the sender's commit index.
    pub length: u64,
    /// The data: at most [`CHUNK_LENGTH`] bytes.
    pub bytes: Vec<u8>,
}

/// The file list of one receiver.
#[derive(Debug)]
struct List<F> {
    receiver: usize,
    id: u64,
    bytes: Vec<u8>,
    files: Vec<FileEntry>,
    /// Open snapshots, by index in the list. An open file stays readable after it is unlinked.
    /// Otherwise a transfer that takes longer than the snapshot's retention would never complete.
    open: Vec<(u64, F)>,
    /// Time of the receiver's last request.
    last_request_ns: u64,
}

/// Serves state sync requests from this node's files. Reads block.
#[derive(Debug)]
pub struct StateSyncSender<S: Storage> {
    journal: S,
    /// The parent of the trading days' directories.
    streams: Option<S>,
    meta: JournalMeta,
    buffer: Arc<LogBuffer>,
    /// One per receiver, oldest first.
    lists: Vec<List<S::File>>,
    /// Id of the newest list.
    last_id: u64,
    bytes: AlignedBuffer,
}

impl<S: Storage> StateSyncSender<S> {
    /// Creates a sender. `streams` is the parent of the trading days' directories; without it, no
    /// stream files are sent.
    pub fn new(journal: S, streams: Option<S>, meta: JournalMeta, buffer: Arc<LogBuffer>) -> Self {
        Self { journal, streams, meta, buffer, lists: Vec::new(), last_id: 0, bytes: AlignedBuffer::new(CHUNK_LENGTH) }
    }

    /// Returns the chunk at `wanted`, or `None` if it is no longer available and the receiver must
    /// restart. `receiver` is any number that identifies the requesting node. `now_ns` is monotonic
    /// time.
    pub fn read(
        &mut self,
        receiver: usize,
        wanted: ChunkPosition,
        now_ns: u64,
    ) -> Result<Option<Chunk>, HardStateError> {
        if wanted.file == 0 && wanted.offset == 0 {
            let list = self.make_list(receiver)?;
            self.lists.retain(|list| list.receiver != receiver);
            if self.lists.len() == LISTS_MAX {
                self.lists.remove(0);
            }
            self.lists.push(list);
        }
        let is_requested = |list: &&mut List<_>| {
            let is_new = wanted.file == 0 && wanted.offset == 0;
            list.receiver == receiver && (is_new || list.id == wanted.list)
        };
        let Some(list) = self.lists.iter_mut().find(is_requested) else {
            return Ok(None);
        };
        list.last_request_ns = now_ns;
        let length = list.bytes.len() as u64;
        if wanted.file == 0 {
            let rest = usize::try_from(wanted.offset).ok();
            let rest = rest.and_then(|from| list.bytes.get(from..));
            return Ok(rest.map(|rest| Chunk {
                at: ChunkPosition { list: list.id, ..wanted },
                length,
                bytes: rest[..rest.len().min(CHUNK_LENGTH)].to_vec(),
            }));
        }
        let slot = usize::try_from(wanted.file - 1).ok();
        let Some(listed) = slot.and_then(|slot| list.files.get(slot)) else {
            return Ok(None);
        };
        if !wanted.offset.is_multiple_of(BLOCK_LENGTH) || wanted.offset >= listed.length {
            return Ok(None);
        }
        let opened;
        let file = match list.open.iter().find(|(file, _)| *file == wanted.file) {
            Some((_, file)) => file,
            None => match open(&self.journal, self.streams.as_ref(), listed)? {
                Some(file) => {
                    opened = file;
                    &opened
                }
                None => return Ok(None),
            },
        };
        let end = listed.length.min(wanted.offset + CHUNK_LENGTH as u64);
        let needed = (end - wanted.offset) as usize;
        let target = &mut self.bytes.get_mut()[..needed.next_multiple_of(BLOCK_LENGTH as usize)];
        let read = read_tolerant(file, wanted.offset, target)?;
        if end == listed.length {
            list.open.retain(|(file, _)| *file != wanted.file);
        }
        Ok((read >= needed).then(|| Chunk { at: wanted, length, bytes: target[..needed].to_vec() }))
    }

    /// Drops the lists of idle receivers. Returns whether files are still open and may be holding
    /// disk space; if so, call it again later.
    pub fn close_idle(&mut self, now_ns: u64) -> bool {
        let is_idle = |list: &List<_>| now_ns.saturating_sub(list.last_request_ns) > IDLE_NS_MAX;
        self.lists.retain(|list| !is_idle(list));
        self.lists.iter().any(|list| !list.open.is_empty())
    }

    /// Lists the files that a new node needs, up to the last batch that is both committed and
    /// durable here.
    fn make_list(&mut self, receiver: usize) -> Result<List<S::File>, HardStateError> {
        // The membership is stored before any later batch is published as committed. So the
        // transferred log may end before the membership change, which is then replicated again.
        let membership = HardStateLoad::read(&self.journal, &self.meta)?.state.membership;
        let end = self.buffer.commit_position();
        let end = end.min(self.buffer.durable_position());
        let files = self.needed(end)?;
        let mut bytes = Vec::new();
        if !files.is_empty() {
            bytes.extend_from_slice(ListHead::new(&membership).as_bytes());
            bytes.extend(files.iter().flat_map(FileEntry::encode));
        }
        let mut snapshots = Vec::new();
        for (at, listed) in files.iter().enumerate() {
            if listed.kind == Kind::Snapshot {
                let file = open(&self.journal, None, listed)?;
                snapshots.extend(file.map(|file| (at as u64 + 1, file)));
            }
        }
        self.last_id += 1;
        Ok(List { receiver, id: self.last_id, bytes, files, open: snapshots, last_request_ns: 0 })
    }

    /// Returns no files if the log is short enough to be replicated from its beginning.
    fn needed(&self, end: LogPosition) -> Result<Vec<FileEntry>, StorageError> {
        let data_length = self.meta.segment_data_length;
        let listed = |kind, number, length| FileEntry { kind, number, length, day: None };
        let mut snapshots = Vec::new();
        let mut files = Vec::new();
        let floor = snapshot::floor(&self.journal)?;
        for index in snapshot::list_from_floor(&self.journal)? {
            // The receiver detects a damaged snapshot when it reads it, as after a restart.
            if let Ok(file) = SnapshotFile::open(&self.journal, index, self.meta.cluster_id)
                && file.header().info.tail.position <= end
            {
                files.push(listed(Kind::Snapshot, index, file.header().file_length));
                snapshots.push(file.header().info.clone());
            }
        }
        let least = Retention { keep: 1, keep_ns: 0 };
        let plan = plan(&snapshots, floor, &[], least, 0, data_length);
        if plan.segments_before == 0 && floor == 0 {
            return Ok(Vec::new());
        }
        files.retain(|file| !plan.snapshots.contains(&file.number));
        let oldest = snapshots.iter().find(|info| !plan.snapshots.contains(&info.tail.index));
        let first = oldest.map_or(0, |info| info.tail.position.segment(data_length));
        let names = self.journal.list()?;
        let last = end.segment(data_length);
        let segments = names.iter().filter_map(|name| segment_number(name));
        for number in segments.filter(|number| (first..=last).contains(number)) {
            let length = if number == last {
                BLOCK_LENGTH + end.offset_in_segment(data_length)
            } else {
                segment_file_length(data_length)
            };
            files.push(listed(Kind::Segment, number, length));
        }
        let skipped = self.journal.stat(SKIPPED_NAME);
        if let Some(info) = skipped.ok().filter(|info| info.length > 0) {
            files.push(listed(Kind::Skipped, 0, info.length));
        }
        let is_floor_in_day = floor != 0 && snapshots.last().is_some_and(|newest| newest.stream_index <= floor);
        self.list_days(is_floor_in_day, &mut files)?;
        if floor != 0 {
            files.push(listed(Kind::Floor, floor, self.journal.stat(&snapshot::floor_name(floor))?.length.max(1)));
        }
        Ok(files)
    }

    /// The newest day is listed only if `lists_newest`. Otherwise the new node rebuilds its streams.
    fn list_days(&self, lists_newest: bool, files: &mut Vec<FileEntry>) -> Result<(), StorageError> {
        let Some(streams) = &self.streams else {
            return Ok(());
        };
        let names = streams.list()?;
        let mut days: Vec<_> = names.iter().filter_map(|name| StreamDay::parse(name)).collect();
        if !lists_newest {
            days.pop();
        }
        for day in days {
            // Retention may be removing an old day concurrently.
            let directory = streams.open_directory(&day.directory());
            let names = directory.as_ref().map(Storage::list);
            let (Ok(directory), Ok(Ok(names))) = (&directory, names) else {
                continue;
            };
            for name in names {
                let length = directory.stat(&name).map_or(0, |info| info.length);
                let listed = FileEntry::of_day(day, &name, length);
                files.extend(listed.filter(|file| file.length > 0));
            }
        }
        Ok(())
    }
}

/// Returns `None` if the file has been removed.
fn open<S: Storage>(journal: &S, streams: Option<&S>, listed: &FileEntry) -> Result<Option<S::File>, StorageError> {
    let directory = match (listed.directory(), streams) {
        (None, _) => Ok(journal.clone()),
        (Some(day), Some(streams)) => streams.open_directory(&day),
        (Some(_), None) => return Ok(None),
    };
    match directory.and_then(|directory| directory.open_to_read(&listed.name())) {
        Err(StorageError::NotFound { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}
