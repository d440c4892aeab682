//! Records the length of each stream at a snapshot, and checks that its file still has that prefix.
//!
//! The layout is in docs/journal-format.md, "Snapshot", section 16.

use super::writer::{create_files, repair};
use super::{CHECKSUM_LENGTH, STREAM_SESSIONS_MAX, StreamError, StreamScan, Written, stream_name};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode};
use std::collections::BTreeMap;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const HEAD_LENGTH: usize = 16;
const ENTRY_LENGTH: usize = 24;
/// Bytes read at a time when a file is checked.
const READ_LENGTH: usize = 1 << 20;

/// The start of the stored form of [`StreamMarks`]. One [`RawMark`] for each session follows.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHead {
    session_name: [u8; 10],
    reserved: [u8; 6],
}
const _: () = assert!(size_of::<RawHead>() == HEAD_LENGTH);

/// The stored form of [`StreamMark`].
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawMark {
    session: U32,
    crc: U32,
    packets: U64,
    bytes: U64,
}
const _: () = assert!(size_of::<RawMark>() == ENTRY_LENGTH);

/// How much a session was sent since the day opened.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StreamMark {
    /// The number of packets.
    pub packets: u64,
    /// Bytes of all packets, without their checksums in the file.
    pub bytes: u64,
    /// CRC-32C of all packets.
    pub crc: u32,
}

impl StreamMark {
    /// Describes what is in a file, without the checksum.
    pub fn of_file(written: Written) -> Self {
        Self {
            packets: written.count,
            bytes: written.bytes - written.count * CHECKSUM_LENGTH as u64,
            crc: 0,
        }
    }

    /// Accounts for one more packet.
    #[inline]
    pub fn append(&mut self, packet: &[u8]) {
        self.packets += 1;
        self.bytes += packet.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, packet);
    }

    /// Length of these packets in the file, where each has a checksum of its own.
    pub fn stored_length(&self) -> u64 {
        self.bytes + self.packets * CHECKSUM_LENGTH as u64
    }
}

/// The marks of all sessions that were sent anything on this day.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StreamMarks {
    /// Name of the open trading session, or of the last one; zeros before the first.
    session_name: [u8; 10],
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

    /// Begins a new day.
    pub fn begin_day(&mut self, session_name: &[u8; 10]) {
        self.marks.clear();
        self.session_name = *session_name;
    }

    /// Name of the open trading session, or of the last one; zeros before the first.
    pub fn session_name(&self) -> &[u8; 10] {
        &self.session_name
    }

    /// Session ids with their marks.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &StreamMark)> {
        let all = self.marks.iter().map(|(session, mark)| (*session, mark));
        all.filter(|(_, mark)| mark.packets != 0)
    }

    /// Encodes the section.
    pub fn encode(&self) -> Vec<u8> {
        let head = RawHead {
            session_name: self.session_name,
            reserved: [0; 6],
        };
        let mut bytes = head.as_bytes().to_vec();
        for (session, mark) in self.iter() {
            let entry = RawMark {
                session: session.into(),
                crc: mark.crc.into(),
                packets: mark.packets.into(),
                bytes: mark.bytes.into(),
            };
            bytes.extend_from_slice(entry.as_bytes());
        }
        bytes
    }

    /// Decodes the section. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, entries) = RawHead::ref_from_prefix(bytes).ok()?;
        let entries = <[RawMark]>::ref_from_bytes(entries).ok()?;
        if head.reserved != [0; 6] {
            return None;
        }
        let mut marks = Self::default();
        marks.begin_day(&head.session_name);
        let mut least = 0;
        for entry in entries {
            let session = entry.session.get();
            let mark = StreamMark {
                crc: entry.crc.get(),
                packets: entry.packets.get(),
                bytes: entry.bytes.get(),
            };
            if session < least || mark.packets == 0 || mark.bytes < 3 * mark.packets {
                return None;
            }
            *marks.of(session)? = mark;
            least = session + 1;
        }
        Some(marks)
    }
}

/// Whether the file of `session` begins with exactly what the mark describes. Without `content` only its length is
/// checked, which is enough if the machine has not been restarted since the file was written.
pub fn matches_mark<S: Storage>(
    directory: &S,
    session: u32,
    mark: &StreamMark,
    content: bool,
) -> Result<bool, StreamError> {
    let file = match directory.open(&stream_name(session), WriteMode::Buffered) {
        Err(StorageError::NotFound { .. }) => return Ok(false),
        other => other?,
    };
    if file.length()? < mark.stored_length() {
        return Ok(false);
    }
    if !content {
        return Ok(true);
    }
    let mut buffer = vec![0; READ_LENGTH.min(mark.stored_length() as usize)];
    let mut scan = StreamScan::new(session, *mark, 1, true);
    loop {
        match scan.advance(directory, &mut buffer) {
            Ok(false) => {}
            Ok(true) => return Ok(true),
            Err(StreamError::Damaged { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
}

/// Truncates the stream of a session to what the mark describes, and rebuilds its index from it. After a power loss, later bytes and
/// any index entry may have any value. Returns whether all packets of the mark are there and intact. Call it before there is any reader.
pub fn truncate_to_mark<S: Storage>(
    directory: &S,
    session: u32,
    mark: &StreamMark,
) -> Result<bool, StreamError> {
    let files = create_files(directory, session)?;
    if files.stream.length()? > mark.stored_length() {
        files.stream.set_length(mark.stored_length())?;
    }
    files.index.set_length(0)?;
    let written = repair(&files, session)?;
    Ok((written.count, written.bytes) == (mark.packets, mark.stored_length()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryStorage;
    use crate::stream::checksum;

    #[test]
    fn marks_read_back_and_files_are_compared() {
        let mut marks = StreamMarks::default();
        marks.begin_day(b"20261121  ");
        let packets = [&b"\x00\x03Sab"[..], b"\x00\x02Sc"];
        for packet in packets {
            marks.of(7).unwrap().append(packet);
        }
        marks.of(9).unwrap().append(packets[0]);
        assert!(marks.of(STREAM_SESSIONS_MAX as u32).is_none());
        let bytes = marks.encode();
        assert_eq!(bytes.len(), HEAD_LENGTH + 2 * ENTRY_LENGTH);
        let read = StreamMarks::decode(&bytes).unwrap();
        assert_eq!(read.session_name(), b"20261121  ");
        assert!(read.iter().eq(marks.iter()));
        for length in 0..bytes.len() {
            let whole =
                length >= HEAD_LENGTH && (length - HEAD_LENGTH).is_multiple_of(ENTRY_LENGTH);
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
