//! State sync: bootstraps the empty journal of a new node from a peer's files, so that the time to
//! join a cluster does not grow with the age of its log.
//!
//! The new node receives the minimum that every node retains ([`super::archive::retention`]): the
//! newest snapshot, the last one before the trading day opened, and all segments from that one on.
//! A replay rebuilds the current day's streams from these. Stream files of earlier days are copied
//! unchanged. If the [replay floor](crate::snapshot::floor) is within the current day, its snapshot takes the place of
//! the one before that day, and the day's stream files are copied too.
//!
//! [`StateSyncReceiver`] requests each chunk from a [`StateSyncSender`], and pipelines its requests to hide
//! the round-trip time. The sender's only state per receiver is the file list. Both are independent
//! of the transport. `docs/reference/cluster-protocol.md` specifies the layout of the list.

mod receiver;
mod sender;

pub use receiver::{StateSyncError, StateSyncReceiver, TransferProgress, is_unfinished};
pub use sender::{Chunk, StateSyncSender};

use crate::directory::{RawClusterFlags, RawHistory, RawNodeSets, SKIPPED_NAME, StoredMembership};
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::segment_name;
use crate::snapshot::{floor_name, snapshot_name};
use crate::stream::StreamDay;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Bytes of a chunk, except the last of a file. Chunks begin at block boundaries.
pub const CHUNK_LENGTH: usize = 64 << 10;
const HEAD_LENGTH: usize = 200;
const ENTRY_LENGTH: usize = 40;
/// An unknown entry of this kind or a higher one begins the optional part of a list, which is for later releases.
const FIRST_IGNORABLE_KIND: u64 = 192;

/// The start of the file list: the membership of the cluster, as in the hard state.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct ListHead {
    node_sets: RawNodeSets,
    flags: RawClusterFlags,
    _reserved: [u8; 5],
    history: RawHistory,
}
const _: () = assert!(size_of::<ListHead>() == HEAD_LENGTH);

impl ListHead {
    fn new(membership: &StoredMembership) -> Self {
        let (node_sets, flags, history) = membership.encode();
        Self { node_sets, flags, _reserved: [0; 5], history }
    }

    fn membership(&self) -> StoredMembership {
        StoredMembership::decode(&self.node_sets, &self.flags, &self.history)
    }
}

/// The transmitted form of [`FileEntry`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawEntry {
    kind: U64,
    number: U64,
    length: U64,
    /// Padded with zeros; all zeros for a file in the journal.
    session_name: [u8; 12],
    roll_date: U32,
}
const _: () = assert!(size_of::<RawEntry>() == ENTRY_LENGTH);

/// The position of a chunk in the sender's files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChunkPosition {
    /// Id of the file list. The sender creates a new list when offset 0 of the list is requested.
    pub list: u64,
    /// Index of the file in that list, from 1; 0 = the list itself.
    pub file: u64,
    /// Byte offset in the file.
    pub offset: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Snapshot = 1,
    Segment = 2,
    /// Files of an earlier trading day.
    Stream = 3,
    StreamIndex = 4,
    DayEnd = 5,
    /// Records that a replay skips.
    Skipped = 6,
    /// The replay floor. It is the last entry, because release 0.3.0 ignores the list from here on.
    Floor = 200,
}

/// One file in a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FileEntry {
    kind: Kind,
    /// The number in the file's name: of a batch, a segment or a session.
    number: u64,
    /// Bytes of the file; for the last segment, only the committed prefix.
    length: u64,
    /// `None`: the file is in the journal.
    day: Option<StreamDay>,
}

impl FileEntry {
    fn name(&self) -> String {
        match self.kind {
            Kind::Snapshot => snapshot_name(self.number),
            Kind::Segment => segment_name(self.number),
            Kind::Stream => format!("{}.stream", self.number),
            Kind::StreamIndex => format!("{}.index", self.number),
            Kind::DayEnd => "ended".to_owned(),
            Kind::Skipped => SKIPPED_NAME.to_owned(),
            Kind::Floor => floor_name(self.number),
        }
    }

    /// The file of a trading day with this name; `None` for other files.
    fn of_day(day: StreamDay, name: &str, length: u64) -> Option<Self> {
        let (kind, number) = match name.split_once('.') {
            Some((session, "stream")) => (Kind::Stream, session.parse().ok()?),
            Some((session, "index")) => (Kind::StreamIndex, session.parse().ok()?),
            None if name == "ended" => (Kind::DayEnd, 0),
            _ => return None,
        };
        Some(Self { kind, number, length, day: Some(day) })
    }

    /// Offset of the first chunk. Each node writes the header blocks of its own segments.
    fn begin(&self) -> u64 {
        match self.kind {
            Kind::Segment => BLOCK_LENGTH,
            _ => 0,
        }
    }

    /// The directory of a trading day; `None`: the file is in the journal.
    fn directory(&self) -> Option<String> {
        self.day.map(|day| day.directory())
    }

    fn encode(&self) -> [u8; ENTRY_LENGTH] {
        let day = self.day.unwrap_or_default();
        let mut session_name = [0; 12];
        let name = day.session_name.trim_ascii();
        session_name[..name.len()].copy_from_slice(name);
        zerocopy::transmute!(RawEntry {
            kind: (self.kind as u64).into(),
            number: self.number.into(),
            length: self.length.into(),
            session_name,
            roll_date: day.roll_date.into()
        })
    }

    /// Returns `None` for an invalid entry, so that a list cannot name a file outside the journal
    /// and stream directories.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let raw = RawEntry::ref_from_bytes(bytes).ok()?;
        let kinds =
            [Kind::Snapshot, Kind::Segment, Kind::Stream, Kind::StreamIndex, Kind::DayEnd, Kind::Skipped, Kind::Floor];
        let kind = kinds.into_iter().find(|kind| *kind as u64 == raw.kind.get())?;
        let day = match kind {
            Kind::Snapshot | Kind::Segment | Kind::Skipped | Kind::Floor => None,
            Kind::Stream | Kind::StreamIndex | Kind::DayEnd => {
                let name = str::from_utf8(&raw.session_name).ok()?;
                let first = StreamDay::parse(name.trim_end_matches('\0'))?;
                Some(StreamDay::parse(&first.rolled(raw.roll_date.get()).directory())?)
            }
        };
        let listed = Self { kind, number: raw.number.get(), length: raw.length.get(), day };
        (listed.encode()[..] == *bytes && listed.length > 0).then_some(listed)
    }
}

/// The files of a list, up to its optional part. `None` if an entry is invalid.
fn decode_entries(list: &[u8]) -> Option<Vec<FileEntry>> {
    let is_optional = |entry: &[u8]| {
        let Some(kind) = entry.first_chunk().copied().map(u64::from_le_bytes) else {
            return false;
        };
        kind >= FIRST_IGNORABLE_KIND && kind != Kind::Floor as u64
    };
    let entries = list.get(HEAD_LENGTH..).unwrap_or_default().chunks(ENTRY_LENGTH);
    entries.take_while(|entry| !is_optional(entry)).map(FileEntry::decode).collect()
}

#[cfg(test)]
mod tests;
