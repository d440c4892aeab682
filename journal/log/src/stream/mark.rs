//! Records the length of each stream at a snapshot.
//!
//! The layout is in docs/reference/journal-format.md, "Snapshot", section 16.

use super::prefix::summand;
use super::{CHECKSUM_LENGTH, STREAM_SESSIONS_MAX, StreamDay, Written, checksum};
use std::collections::BTreeMap;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const HEAD_LENGTH: usize = 16;
const ENTRY_LENGTH: usize = 32;

/// The start of the stored form of [`StreamMarks`]. One [`RawMark`] for each session follows.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHead {
    session_name: [u8; 10],
    reserved: [u8; 2],
    roll_date: U32,
}
const _: () = assert!(size_of::<RawHead>() == HEAD_LENGTH);

/// The stored form of [`StreamMark`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawMark {
    session: U32,
    checksum: U32,
    packets: U64,
    bytes: U64,
    before: U64,
}
const _: () = assert!(size_of::<RawMark>() == ENTRY_LENGTH);

/// How much a session was sent on one trading day.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StreamMark {
    /// The number of messages on the earlier days of the trading session. The day's first message has the next number.
    pub before: u64,
    /// The number of packets.
    pub packets: u64,
    /// Bytes of all packets, without their checksums in the file.
    pub bytes: u64,
    /// A sum over the checksums that the packets have in the file.
    pub checksum: u32,
}

impl StreamMark {
    /// Describes what is in a file, without the checksum.
    pub fn of_file(before: u64, written: Written) -> Self {
        Self {
            before,
            packets: written.count,
            bytes: written.bytes - written.count * CHECKSUM_LENGTH as u64,
            checksum: 0,
        }
    }

    /// Number of the stream's last message; 0 = none.
    pub fn last(&self) -> u64 {
        self.before + self.packets
    }

    /// Accounts for one more packet to `session`.
    #[inline]
    pub fn append(&mut self, session: u32, packet: &[u8]) {
        self.packets += 1;
        self.bytes += packet.len() as u64;
        let stored = checksum(session, self.packets, packet);
        self.checksum = self.checksum.wrapping_add(summand(stored));
    }

    /// Length of these packets in the file, where each has a checksum of its own.
    pub fn stored_length(&self) -> u64 {
        self.bytes + self.packets * CHECKSUM_LENGTH as u64
    }
}

/// The marks of all sessions that were sent anything in this trading session.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StreamMarks {
    /// The open trading day, or the last one.
    day: StreamDay,
    /// Marks by session id.
    marks: BTreeMap<u32, StreamMark>,
}

impl StreamMarks {
    /// Length of [`Self::encode`] if every possible session has a mark.
    pub(super) const ENCODED_LENGTH_MAX: usize = HEAD_LENGTH + STREAM_SESSIONS_MAX * ENTRY_LENGTH;

    /// Returns the mark of `session`, and creates it if necessary. `None` if the id is too high.
    #[inline]
    pub fn of(&mut self, session: u32) -> Option<&mut StreamMark> {
        ((session as usize) < STREAM_SESSIONS_MAX).then(|| self.marks.entry(session).or_default())
    }

    /// Returns what a session was sent. A session without a mark was sent nothing.
    pub fn get(&self, session: u32) -> StreamMark {
        self.marks.get(&session).copied().unwrap_or_default()
    }

    /// The first session above `session` that was sent anything, with its mark.
    pub(super) fn after(&self, session: u32) -> Option<(u32, StreamMark)> {
        let later = self.marks.range(session.checked_add(1)?..);
        let mut later = later.map(|(session, mark)| (*session, *mark));
        later.find(|(_, mark)| mark.packets != 0)
    }

    /// Begins a new day. After a roll the numbers continue; otherwise they begin at 1.
    pub fn begin_day(&mut self, day: StreamDay) {
        self.day = day;
        if !day.is_rolled() {
            self.marks.clear();
        }
        self.marks.retain(|_, mark| {
            *mark = StreamMark::of_file(mark.last(), Written::default());
            mark.before != 0
        });
    }

    /// The open trading day, or the last one.
    pub fn day(&self) -> StreamDay {
        self.day
    }

    /// The sessions that have a file on this day, with their marks.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &StreamMark)> {
        self.all().filter(|(_, mark)| mark.packets != 0)
    }

    /// Like [`Self::iter`], but includes sessions that were sent messages only on earlier days.
    pub fn all(&self) -> impl Iterator<Item = (u32, &StreamMark)> {
        let all = self.marks.iter().map(|(session, mark)| (*session, mark));
        all.filter(|(_, mark)| mark.last() != 0)
    }

    /// One number for all bytes of the day. It is equal on nodes that have applied the same batches.
    pub fn checksum(&self) -> u32 {
        let checksums = self.marks.values().map(|mark| mark.checksum);
        checksums.fold(0, u32::wrapping_add)
    }

    /// Encodes the section.
    pub fn encode(&self) -> Vec<u8> {
        let head =
            RawHead { session_name: self.day.session_name, reserved: [0; 2], roll_date: self.day.roll_date.into() };
        let mut bytes = Vec::with_capacity(HEAD_LENGTH + self.marks.len() * ENTRY_LENGTH);
        bytes.extend_from_slice(head.as_bytes());
        for (session, mark) in self.all() {
            let entry = RawMark {
                session: session.into(),
                checksum: mark.checksum.into(),
                packets: mark.packets.into(),
                bytes: mark.bytes.into(),
                before: mark.before.into(),
            };
            bytes.extend_from_slice(entry.as_bytes());
        }
        bytes
    }

    /// Decodes the section. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, entries) = RawHead::ref_from_prefix(bytes).ok()?;
        let entries = <[RawMark]>::ref_from_bytes(entries).ok()?;
        if head.reserved != [0; 2] {
            return None;
        }
        let mut marks = Self::default();
        marks.begin_day(StreamDay::first(&head.session_name).rolled(head.roll_date.get()));
        let mut least = 0;
        for entry in entries {
            let session = entry.session.get();
            let mark = StreamMark {
                before: entry.before.get(),
                checksum: entry.checksum.get(),
                packets: entry.packets.get(),
                bytes: entry.bytes.get(),
            };
            // The limit keeps all sums of lengths and numbers from overflowing.
            let is_possible =
                mark.before.max(mark.bytes) < 1 << 62 && mark.packets <= mark.bytes / 3 && mark.last() != 0;
            if session < least || !is_possible {
                return None;
            }
            *marks.of(session)? = mark;
            least = session + 1;
        }
        Some(marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryStorage;
    use crate::stream::matches_mark;

    #[test]
    fn numbers_continue_across_rolls_and_restart_with_a_session() {
        let mut marks = StreamMarks::default();
        let day = StreamDay::first(b"  20261121");
        marks.begin_day(day);
        for (session, date) in [(7, 20_261_122), (7, 20_261_123), (9, 20_261_124)] {
            marks.of(session).unwrap().append(session, b"\x00\x02Sc");
            marks.begin_day(day.rolled(date));
        }
        marks.of(9).unwrap().append(9, b"\x00\x02Sc");
        let read = StreamMarks::decode(&marks.encode()).unwrap();
        assert_eq!(read, marks);
        assert_eq!((read.get(7).before, read.get(9).last()), (2, 2));
        assert_eq!(read.iter().count(), 1, "only session 9 has a file");
        marks.begin_day(StreamDay::first(b"  20261125"));
        assert_eq!(marks.get(7).last(), 0);
    }

    #[test]
    fn marks_read_back_and_files_are_compared() {
        let mut marks = StreamMarks::default();
        marks.begin_day(StreamDay::first(b"20261121  "));
        let packets = [&b"\x00\x03Sab"[..], b"\x00\x02Sc"];
        for packet in packets {
            marks.of(7).unwrap().append(7, packet);
        }
        marks.of(9).unwrap().append(9, packets[0]);
        assert!(marks.of(STREAM_SESSIONS_MAX as u32).is_none());
        let bytes = marks.encode();
        assert_eq!(bytes.len(), HEAD_LENGTH + 2 * ENTRY_LENGTH);
        let read = StreamMarks::decode(&bytes).unwrap();
        assert_eq!(read.day().session_name, *b"20261121  ");
        assert!(read.iter().eq(marks.iter()));
        for length in 0..bytes.len() {
            let whole = length >= HEAD_LENGTH && (length - HEAD_LENGTH).is_multiple_of(ENTRY_LENGTH);
            assert_eq!(StreamMarks::decode(&bytes[..length]).is_some(), whole);
        }
        let (head, entries) = bytes.split_at(HEAD_LENGTH);
        let swapped = [head, &entries[ENTRY_LENGTH..], &entries[..ENTRY_LENGTH]].concat();
        assert_eq!(StreamMarks::decode(&swapped), None);

        let directory = MemoryStorage::new();
        let mark = *marks.of(7).unwrap();
        let has = |packets: &[&[u8]], content| {
            let stored = (1..).zip(packets);
            let stored = stored.map(|(n, packet)| [*packet, &checksum(7, n, packet)].concat());
            directory.put("7.stream", &stored.collect::<Vec<_>>().concat());
            matches_mark(&directory, 7, &mark, content).unwrap()
        };
        assert!(has(&packets, true));
        assert!(has(&[packets[0], packets[1], b" and more"], true));
        assert!(!has(&[packets[0], b"\x00\x02Sd"], true));
        assert!(has(&[packets[0], b"\x00\x02Sd"], false));
        assert!(!has(&packets[..1], false));
        assert!(!matches_mark(&directory, 8, &mark, false).unwrap());
    }
}
