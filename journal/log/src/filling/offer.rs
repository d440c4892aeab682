//! The sender's side: lists what a new node needs, and reads pieces of it.

use super::{Kind, ListHead, Listed, PIECE_LENGTH, PieceAt, is_day};
use crate::archive::retention::{Retention, plan};
use crate::folder::{HardStateError, HardStateLoad, JournalMeta, SKIPPED_NAME};
use crate::position::BLOCK_LENGTH;
use crate::segment::{segment_file_length, segment_number};
use crate::snapshot::{self, SnapshotFile};
use crate::storage::{AlignedBuffer, Storage, StorageError, StorageFile};
use crate::{LogBuffer, LogPosition};
use std::sync::Arc;
use zerocopy::IntoBytes;

/// A group has no more new nodes at one time.
const LISTS_MAX: usize = 8;
/// A receiver that is silent for longer has given up, or its disk needs too long for a file. It can ask for a new list.
const IDLE_NS_MAX: u64 = 600_000_000_000;

/// Part of a file, or of the list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Piece {
    pub at: PieceAt,
    /// Bytes of the whole list; 0: there is nothing to offer, and the log must be sent from its beginning.
    pub length: u64,
    pub bytes: Vec<u8>,
}

/// What one receiver was offered.
#[derive(Debug)]
struct List<F> {
    receiver: usize,
    id: u64,
    bytes: Vec<u8>,
    files: Vec<Listed>,
    /// Snapshots, with their numbers in the list. An open file can be read after its name was removed. Otherwise a snapshot that takes
    /// longer to send than the next ones take to come would never arrive.
    open: Vec<(u64, F)>,
    /// When the receiver asked for the last time.
    asked_ns: u64,
}

/// See the module. Its reads block.
#[derive(Debug)]
pub struct Offer<S: Storage> {
    journal: S,
    /// The folder with the folders of trading days.
    streams: Option<S>,
    meta: JournalMeta,
    buffer: Arc<LogBuffer>,
    /// One for each receiver, the newest at the end.
    lists: Vec<List<S::File>>,
    /// Of the newest list.
    last_id: u64,
    bytes: AlignedBuffer,
}

impl<S: Storage> Offer<S> {
    pub fn new(journal: S, streams: Option<S>, meta: JournalMeta, buffer: Arc<LogBuffer>) -> Self {
        Self {
            journal,
            streams,
            meta,
            buffer,
            lists: Vec::new(),
            last_id: 0,
            bytes: AlignedBuffer::new(PIECE_LENGTH),
        }
    }

    /// Returns the piece that begins at `wanted`. `receiver`: the number of the node that asks, as the caller counts. `None`: the
    /// piece is not there any more, so that node must begin again. `now_ns`: on a clock that nobody sets.
    pub fn read(
        &mut self,
        receiver: usize,
        wanted: PieceAt,
        now_ns: u64,
    ) -> Result<Option<Piece>, HardStateError> {
        if wanted.file == 0 && wanted.offset == 0 {
            let list = self.make_list(receiver)?;
            self.lists.retain(|list| list.receiver != receiver);
            if self.lists.len() == LISTS_MAX {
                self.lists.remove(0);
            }
            self.lists.push(list);
        }
        let is_asked = |list: &&mut List<_>| {
            let is_new = wanted.file == 0 && wanted.offset == 0;
            list.receiver == receiver && (is_new || list.id == wanted.list)
        };
        let Some(list) = self.lists.iter_mut().find(is_asked) else {
            return Ok(None);
        };
        list.asked_ns = now_ns;
        let length = list.bytes.len() as u64;
        if wanted.file == 0 {
            let rest = usize::try_from(wanted.offset).ok();
            let rest = rest.and_then(|from| list.bytes.get(from..));
            return Ok(rest.map(|rest| Piece {
                at: PieceAt {
                    list: list.id,
                    ..wanted
                },
                length,
                bytes: rest[..rest.len().min(PIECE_LENGTH)].to_vec(),
            }));
        }
        let place = usize::try_from(wanted.file - 1).ok();
        let Some(listed) = place.and_then(|place| list.files.get(place)) else {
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
        let end = listed.length.min(wanted.offset + PIECE_LENGTH as u64);
        let needed = (end - wanted.offset) as usize;
        let target = &mut self.bytes.get_mut()[..needed.next_multiple_of(BLOCK_LENGTH as usize)];
        let read = file.read_at(wanted.offset, target)?;
        if end == listed.length {
            list.open.retain(|(file, _)| *file != wanted.file);
        }
        Ok((read >= needed).then(|| Piece {
            at: wanted,
            length,
            bytes: target[..needed].to_vec(),
        }))
    }

    /// Forgets receivers that have given up. Returns whether files are still open, which may need room on the disk. Then call it again
    /// some time later.
    pub fn close_idle(&mut self, now_ns: u64) -> bool {
        let is_idle = |list: &List<_>| now_ns.saturating_sub(list.asked_ns) > IDLE_NS_MAX;
        self.lists.retain(|list| !is_idle(list));
        self.lists.iter().any(|list| !list.open.is_empty())
    }

    /// Lists the files that a node needs at this moment, up to the last batch that is committed and on this disk.
    fn make_list(&mut self, receiver: usize) -> Result<List<S::File>, HardStateError> {
        // The members are stored before a batch after their change is published as committed. So the log that is sent may end
        // before that change, which then comes again.
        let group = HardStateLoad::read(&self.journal, &self.meta)?.state.group;
        let end = self.buffer.commit_position();
        let end = end.min(self.buffer.durable_position());
        let files = self.needed(end)?;
        let mut bytes = Vec::new();
        if !files.is_empty() {
            bytes.extend_from_slice(ListHead::new(&group).as_bytes());
            bytes.extend(files.iter().flat_map(Listed::encode));
        }
        let mut snapshots = Vec::new();
        for (at, listed) in files.iter().enumerate() {
            if listed.kind == Kind::Snapshot {
                let file = open(&self.journal, None, listed)?;
                snapshots.extend(file.map(|file| (at as u64 + 1, file)));
            }
        }
        self.last_id += 1;
        Ok(List {
            receiver,
            id: self.last_id,
            bytes,
            files,
            open: snapshots,
            asked_ns: 0,
        })
    }

    /// Empty: the log is so short that it is sent from its beginning.
    fn needed(&self, end: LogPosition) -> Result<Vec<Listed>, StorageError> {
        let data_length = self.meta.segment_data_length;
        let listed = |kind, number, length| Listed {
            kind,
            number,
            length,
            day: [0; 16],
        };
        let (mut snapshots, mut files) = (Vec::new(), Vec::new());
        for index in snapshot::list(&self.journal)? {
            // A damaged one is found by its reader, here as after a restart.
            if let Ok(file) = SnapshotFile::open(&self.journal, index, self.meta.cluster_id)
                && file.header().facts.tail.position <= end
            {
                files.push(listed(Kind::Snapshot, index, file.header().file_length));
                snapshots.push(file.header().facts.clone());
            }
        }
        let least = Retention {
            keep: 1,
            keep_ns: 0,
        };
        let plan = plan(&snapshots, least, 0, data_length);
        if plan.segments_before == 0 {
            return Ok(Vec::new());
        }
        files.retain(|file| !plan.snapshots.contains(&file.number));
        let names = self.journal.list()?;
        let last = end.segment(data_length);
        let segments = names.iter().filter_map(|name| segment_number(name));
        for number in segments.filter(|number| (plan.segments_before..=last).contains(number)) {
            let length = match number == last {
                true => BLOCK_LENGTH + end.offset_in_segment(data_length),
                false => segment_file_length(data_length),
            };
            files.push(listed(Kind::Segment, number, length));
        }
        let skipped = self.journal.examine(SKIPPED_NAME);
        if let Some(facts) = skipped.ok().filter(|facts| facts.length > 0) {
            files.push(listed(Kind::Skipped, 0, facts.length));
        }
        self.list_earlier_days(&mut files)?;
        Ok(files)
    }

    /// The newest day is not listed: the new node makes its streams again.
    fn list_earlier_days(&self, files: &mut Vec<Listed>) -> Result<(), StorageError> {
        let Some(streams) = &self.streams else {
            return Ok(());
        };
        let mut days = streams.list()?;
        days.retain(|name| is_day(name));
        days.pop();
        for name in days {
            let mut day = [0; 16];
            day[..name.len()].copy_from_slice(name.as_bytes());
            // Old days are removed from time to time, perhaps at this moment.
            let folder = streams.open_folder(&name);
            let names = folder.as_ref().map(Storage::list);
            let (Ok(folder), Ok(Ok(names))) = (&folder, names) else {
                continue;
            };
            for name in names {
                let length = folder.examine(&name).map_or(0, |facts| facts.length);
                let listed = Listed::of_day(day, &name, length);
                files.extend(listed.filter(|file| file.length > 0));
            }
        }
        Ok(())
    }
}

/// `None`: the file is not there any more.
fn open<S: Storage>(
    journal: &S,
    streams: Option<&S>,
    listed: &Listed,
) -> Result<Option<S::File>, StorageError> {
    let folder = match (listed.folder(), streams) {
        (None, _) => Ok(journal.clone()),
        (Some(day), Some(streams)) => streams.open_folder(day),
        (Some(_), None) => return Ok(None),
    };
    match folder.and_then(|folder| folder.open_to_read(&listed.name())) {
        Err(StorageError::NotFound { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}
