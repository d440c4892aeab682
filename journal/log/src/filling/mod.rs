//! Fills the empty journal of a new node with files of another one, so that the time to join a group does not grow with the
//! age of its log.
//!
//! The new node gets what every node keeps at least ([`super::archive::retention`]): the newest snapshot, the one from before
//! the trading day opened, and all segments from that one on. A replay makes the day's streams from these. The stream files of
//! earlier days come as they are.
//!
//! [`Offer`] is the sender's side and [`Filling`] the receiver's. The receiver asks for each piece, some of them ahead, so that the
//! distance does not slow it down. Of each receiver the sender remembers only the list. Neither side knows how the pieces travel. The
//! layout of the list is normative in `docs/cluster-protocol.md`.

mod offer;
mod taking;

pub use offer::{Offer, Piece};
pub use taking::{Copied, Filling, FillingError, is_begun};

use crate::folder::{RawClusterFlags, RawHistory, RawNodeSets, SKIPPED_NAME, StoredMembership};
use crate::position::BLOCK_LENGTH;
use crate::segment::segment_name;
use crate::snapshot::snapshot_name;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Bytes of a piece, unless less is left. Pieces of a file begin at multiples of a block.
pub const PIECE_LENGTH: usize = 64 << 10;
const HEAD_LENGTH: usize = 200;
const ENTRY_LENGTH: usize = 40;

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
        Self {
            node_sets,
            flags,
            _reserved: [0; 5],
            history,
        }
    }

    fn membership(&self) -> StoredMembership {
        StoredMembership::decode(&self.node_sets, &self.flags, &self.history)
    }
}

/// The transmitted form of [`Listed`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawEntry {
    kind: U64,
    number: U64,
    length: U64,
    day: [u8; 16],
}
const _: () = assert!(size_of::<RawEntry>() == ENTRY_LENGTH);

/// A place in the files of the sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PieceAt {
    /// The list that names the file. The sender makes a new one when it is asked for the list's beginning.
    pub list: u64,
    /// Place of the file in that list, from 1; 0 = the list itself.
    pub file: u64,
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
    /// Records that a replay leaves out.
    Skipped = 6,
}

/// One file in a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Listed {
    kind: Kind,
    /// The number in the file's name: of a batch, a segment or a session.
    number: u64,
    /// Bytes of the file. Of the last segment only what is committed.
    length: u64,
    /// The folder of a trading day, then zeros.
    day: [u8; 16],
}

impl Listed {
    fn name(&self) -> String {
        match self.kind {
            Kind::Snapshot => snapshot_name(self.number),
            Kind::Segment => segment_name(self.number),
            Kind::Stream => format!("{}.stream", self.number),
            Kind::StreamIndex => format!("{}.index", self.number),
            Kind::DayEnd => "ended".to_owned(),
            Kind::Skipped => SKIPPED_NAME.to_owned(),
        }
    }

    /// The file of a trading day with this name; `None` for other files.
    fn of_day(day: [u8; 16], name: &str, length: u64) -> Option<Self> {
        let (kind, number) = match name.split_once('.') {
            Some((session, "stream")) => (Kind::Stream, session.parse().ok()?),
            Some((session, "index")) => (Kind::StreamIndex, session.parse().ok()?),
            None if name == "ended" => (Kind::DayEnd, 0),
            _ => return None,
        };
        Some(Self {
            kind,
            number,
            length,
            day,
        })
    }

    /// Where the first piece begins. Each node writes the header blocks of its own segments.
    fn begin(&self) -> u64 {
        match self.kind {
            Kind::Segment => BLOCK_LENGTH,
            _ => 0,
        }
    }

    /// The folder of a trading day; `None`: the file is in the journal.
    fn folder(&self) -> Option<&str> {
        let end = self.day.iter().position(|byte| *byte == 0);
        let day = self.day.get(..end?).filter(|day| !day.is_empty())?;
        std::str::from_utf8(day).ok()
    }

    fn encode(&self) -> [u8; ENTRY_LENGTH] {
        zerocopy::transmute!(RawEntry {
            kind: (self.kind as u64).into(),
            number: self.number.into(),
            length: self.length.into(),
            day: self.day
        })
    }

    /// `None`: no node lists such a file. So a list can name no file outside the folders of journal and streams.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let raw = RawEntry::ref_from_bytes(bytes).ok()?;
        let kinds = [
            Kind::Snapshot,
            Kind::Segment,
            Kind::Stream,
            Kind::StreamIndex,
            Kind::DayEnd,
            Kind::Skipped,
        ];
        let kind = kinds
            .into_iter()
            .find(|kind| *kind as u64 == raw.kind.get())?;
        let listed = Self {
            kind,
            number: raw.number.get(),
            length: raw.length.get(),
            day: raw.day,
        };
        let is_of_day = !matches!(kind, Kind::Snapshot | Kind::Segment | Kind::Skipped);
        let is_possible = match listed.folder() {
            Some(day) => is_of_day && is_day(day),
            None => !is_of_day && listed.day == [0; 16],
        };
        (is_possible && listed.length > 0).then_some(listed)
    }
}

/// Whether a folder has this name because of a trading session: a date, with a letter if the date was opened again, or ten digits
/// and capital letters on a later timeline.
fn is_day(name: &str) -> bool {
    let name = name.as_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    let has_form = match name.len() {
        8 | 9 => {
            name[..8].iter().all(u8::is_ascii_digit) && name[8..].iter().all(u8::is_ascii_uppercase)
        }
        10 => name[0].is_ascii_uppercase(),
        _ => false,
    };
    has_form && name.iter().all(is_plain)
}

#[cfg(test)]
mod tests;
