//! Reads the stream files of a finished trading day, and checks that they are complete.
//!
//! The file `ended` beside them records how much each session was sent. Stream files are not
//! synced, so after a reboot they must be verified ([`DayEnd::recover`]), until [`DayEnd::seal`]
//! has synced them and added their checksums. Bytes that do not match are never returned. The
//! layout is in docs/journal-format.md, "Stream files".

use super::{
    CHECKSUM_LENGTH, STREAM_PACKET_LENGTH_MAX, StreamError, StreamMark, StreamMarks, StreamRead,
    index_name, remove_checksums, stored_length, stream_name, truncate_to_mark, whole_packets,
};
use crate::BootId;
use crate::header_block::FORMAT_VERSION;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file};
use std::mem::offset_of;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const NAME: &str = "ended";
const PREPARING: &str = "ended.preparing";
const MAGIC: &[u8; 8] = b"LKSENDED";
const HEAD_LENGTH: usize = 32;

/// The start of the file. The stream marks follow. `crc` covers everything after it.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: [u8; 8],
    version: U32,
    crc: U32,
    boot_id: BootId,
}
const _: () = assert!(size_of::<RawHead>() == HEAD_LENGTH);

/// The longest possible file, with all sessions.
const LENGTH_MAX: u64 = (HEAD_LENGTH + StreamMarks::ENCODED_LENGTH_MAX) as u64;

/// How many messages each session was sent on a finished day.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DayEnd {
    /// The boot for which this is valid; `None` once the files are synced and the checksums are set.
    boot_id: Option<BootId>,
    marks: StreamMarks,
}

impl DayEnd {
    /// Describes files that were just written. The marks need no checksums.
    pub fn unsealed(boot_id: BootId, marks: StreamMarks) -> Self {
        let boot_id = Some(boot_id);
        Self { boot_id, marks }
    }

    /// Whether the files are synced and the marks have checksums.
    pub fn is_sealed(&self) -> bool {
        self.boot_id.is_none()
    }

    /// Whether the files are known to have this content without reading them.
    pub fn is_valid_in(&self, boot_id: BootId) -> bool {
        self.boot_id.is_none_or(|own| own == boot_id)
    }

    /// Returns whether the files of a finished day are complete. Those that were unsynced at a
    /// reboot are verified, and their indexes rebuilt. Call it before there is any reader.
    pub fn recover<S: Storage>(directory: &S, boot_id: BootId) -> Result<bool, StreamError> {
        let Some(end) = Self::read(directory)? else {
            return Ok(false);
        };
        if !end.is_valid_in(boot_id) {
            for (session, mark) in end.marks.iter() {
                if !truncate_to_mark(directory, session, mark)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns what a session was sent. A session without an entry was sent nothing.
    pub fn of(&self, session: u32) -> StreamMark {
        self.marks.get(session)
    }

    /// The sessions that were sent anything.
    pub fn sessions(&self) -> impl Iterator<Item = u32> {
        self.marks.iter().map(|(session, _)| session)
    }

    /// Whether both have the same counts. Checksums are not compared.
    pub fn has_same_counts(&self, other: &Self) -> bool {
        let counts = |end: &Self| -> Vec<_> {
            let all = end.marks.iter();
            all.map(|(id, mark)| (id, mark.packets, mark.bytes))
                .collect()
        };
        counts(self) == counts(other)
    }

    /// `None` if the file does not exist or is damaged.
    pub fn read<S: Storage>(directory: &S) -> Result<Option<Self>, StorageError> {
        let file = match directory.open(NAME, WriteMode::Buffered) {
            Err(StorageError::NotFound { .. }) => return Ok(None),
            other => other?,
        };
        let length = file.length()?;
        if !(HEAD_LENGTH as u64..=LENGTH_MAX).contains(&length) {
            return Ok(None);
        }
        let mut bytes = vec![0; length as usize];
        let read = file.read_at(0, &mut bytes)?;
        Ok(Self::decode(&bytes[..read]))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, marks) = RawHead::ref_from_prefix(bytes).ok()?;
        let right = head.magic == *MAGIC
            && head.version.get() == u32::from(FORMAT_VERSION)
            && head.crc.get() == crc32c::crc32c(&bytes[offset_of!(RawHead, boot_id)..]);
        if !right {
            return None;
        }
        let boot_id = head.boot_id;
        Some(Self {
            boot_id: (boot_id != BootId::default()).then_some(boot_id),
            marks: StreamMarks::decode(marks)?,
        })
    }

    /// Writes the file into the day's directory. It appears there only when it is complete.
    pub fn write<S: Storage>(&self, directory: &S) -> Result<(), StorageError> {
        let (boot_id, marks) = (self.boot_id.unwrap_or_default(), self.marks.encode());
        let head = RawHead {
            magic: *MAGIC,
            version: u32::from(FORMAT_VERSION).into(),
            crc: crc32c::crc32c_append(crc32c::crc32c(&boot_id.0), &marks).into(),
            boot_id,
        };
        let bytes = [head.as_bytes(), &marks].concat();
        remove_file(directory, PREPARING)?;
        let file = directory.create(PREPARING, WriteMode::Buffered)?;
        file.write_at(0, &bytes)?;
        if self.is_sealed() {
            file.sync()?;
        }
        directory.rename(PREPARING, NAME)?;
        if self.is_sealed() {
            directory.sync_directory()?;
        }
        Ok(())
    }

    /// Removes the file. Call it before a day's files are written again.
    pub fn remove<S: Storage>(directory: &S) -> Result<(), StorageError> {
        match directory.delete(NAME) {
            Err(StorageError::NotFound { .. }) => Ok(()),
            // Otherwise a power loss could bring the seal back, beside files that are half rewritten.
            deleted => deleted.and_then(|()| directory.sync_directory()),
        }
    }

    /// Syncs the files of the next session after `after`, calculates their checksum, and returns
    /// that session. When none is left, it writes the sealed file and returns `None`.
    pub fn seal<S: Storage>(
        &mut self,
        directory: &S,
        after: u32,
        buffer: &mut [u8],
    ) -> Result<Option<u32>, StreamError> {
        let Some((session, mark)) = self.marks.after(after) else {
            self.boot_id = None;
            self.write(directory)?;
            return Ok(None);
        };
        let mut scan = StreamScan::new(session, mark, 1, false);
        while !scan.advance(directory, buffer)? {}
        for name in [stream_name(session), index_name(session)] {
            directory.open(&name, WriteMode::Buffered)?.sync()?;
        }
        if let Some(own) = self.marks.of(session) {
            own.crc = scan.done.crc;
        }
        Ok(Some(session))
    }
}

/// Verifies a whole stream file incrementally before any of it is sent. It compares the file with
/// the day's mark, and finds the offset of one packet.
#[derive(Debug)]
pub struct StreamScan {
    session: u32,
    expected: StreamMark,
    has_checksum: bool,
    /// The number of packets before the wanted one.
    before: u64,
    offset: u64,
    done: StreamMark,
}

impl StreamScan {
    /// Searches for packet `number`, which may be one more than the last.
    pub fn new(session: u32, expected: StreamMark, number: u64, has_checksum: bool) -> Self {
        Self {
            session,
            expected,
            has_checksum,
            before: number.saturating_sub(1),
            offset: 0,
            done: StreamMark::default(),
        }
    }

    /// Offset of the wanted packet. It is valid after [`Self::advance`] has returned true.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads as much as `buffer` holds, at least one packet. Returns true at the end. Damage is an error.
    pub fn advance<S: Storage>(
        &mut self,
        directory: &S,
        buffer: &mut [u8],
    ) -> Result<bool, StreamError> {
        let (session, offset) = (self.session, self.done.stored_length());
        let (damaged, end) = (
            StreamError::Damaged { session, offset },
            self.expected.stored_length(),
        );
        if offset < end {
            let file = directory.open(&stream_name(session), WriteMode::Buffered)?;
            let limit = (buffer.len() as u64).min(end - offset) as usize;
            let read = file.read_at(offset, &mut buffer[..limit])?;
            let bytes = &buffer[..read];
            let mut at = 0;
            while let Some(length) = stored_length(session, self.done.packets + 1, &bytes[at..])
                .map_err(|()| damaged.clone())?
            {
                self.done.append(&bytes[at..at + length - CHECKSUM_LENGTH]);
                at += length;
                if self.done.packets == self.before {
                    self.offset = self.done.stored_length();
                }
            }
            if at == 0 {
                return Err(damaged);
            }
        }
        if self.done.stored_length() < end {
            return Ok(false);
        }
        let same_crc = !self.has_checksum || self.done.crc == self.expected.crc;
        if self.done.packets != self.expected.packets || !same_crc {
            return Err(damaged);
        }
        Ok(true)
    }
}

/// Copies whole packets of a session's file from `offset`, where packet `first` begins; only the
/// first `end` bytes of the file are valid. Returns at least one packet, unless `offset` is the
/// end. `target` must have at least [`STREAM_PACKET_LENGTH_MAX`] bytes.
pub fn read_packets<S: Storage>(
    directory: &S,
    (session, first): (u32, u64),
    (offset, end): (u64, u64),
    target: &mut [u8],
) -> Result<StreamRead, StreamError> {
    if target.len() < STREAM_PACKET_LENGTH_MAX {
        return Err(StreamError::TargetTooSmall);
    }
    let limit = (target.len() as u64).min(end.saturating_sub(offset)) as usize;
    if limit == 0 {
        return Ok(StreamRead {
            first,
            count: 0,
            length: 0,
        });
    }
    let file = directory.open(&stream_name(session), WriteMode::Buffered)?;
    let read = file.read_at(offset, &mut target[..limit])?;
    let (count, length) = whole_packets((session, first), offset, &target[..read], u64::MAX)?;
    if count == 0 {
        return Err(StreamError::Damaged { session, offset });
    }
    Ok(StreamRead {
        first,
        count,
        length: remove_checksums(&mut target[..length]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryStorage;
    use crate::stream::checksum;

    const BOOT: BootId = BootId([5; 16]);

    fn packet(number: u64) -> Vec<u8> {
        let length = 3 + (number % 40) as usize;
        let mut packet = vec![number as u8; length];
        packet[..2].copy_from_slice(&(length as u16 - 2).to_be_bytes());
        packet[2] = b'S';
        packet
    }

    /// A packet as it is in the file.
    fn stored(session: u32, number: u64) -> Vec<u8> {
        let packet = packet(number);
        [&packet[..], &checksum(session, number, &packet)].concat()
    }

    /// Session 7 was sent 200 packets, session 9 one.
    fn day() -> (MemoryStorage, DayEnd, Vec<u8>) {
        let directory = MemoryStorage::new();
        let mut marks = StreamMarks::default();
        marks.begin_day(b"  20261121");
        let mut all = Vec::new();
        for number in 1..=200 {
            all.extend(stored(7, number));
            marks.of(7).unwrap().append(&packet(number));
        }
        marks.of(9).unwrap().append(&packet(1));
        for session in [7, 9] {
            marks.of(session).unwrap().crc = 0;
            directory.put(&index_name(session), b"");
        }
        directory.put("7.stream", &all);
        directory.put("9.stream", &stored(9, 1));
        (directory, DayEnd::unsealed(BOOT, marks), all)
    }

    fn sealed() -> (MemoryStorage, DayEnd, Vec<u8>) {
        let (directory, mut end, all) = day();
        let mut after = 0;
        while let Some(done) = end.seal(&directory, after, &mut [0; 8192]).unwrap() {
            after = done;
        }
        (directory, end, all)
    }

    fn scan(directory: &MemoryStorage, end: &DayEnd, number: u64) -> Result<u64, StreamError> {
        let mut scan = StreamScan::new(7, end.of(7), number, end.is_sealed());
        while !scan.advance(directory, &mut [0; STREAM_PACKET_LENGTH_MAX])? {}
        Ok(scan.offset())
    }

    #[test]
    fn day_end_round_trips_and_detects_damage() {
        let (directory, end, _) = day();
        assert_eq!(DayEnd::read(&directory).unwrap(), None);
        end.write(&directory).unwrap();
        assert_eq!(DayEnd::read(&directory).unwrap().as_ref(), Some(&end));
        assert!(end.is_valid_in(BOOT) && !end.is_valid_in(BootId([6; 16])));
        let (directory, sealed, _) = sealed();
        assert_eq!(DayEnd::read(&directory).unwrap().as_ref(), Some(&sealed));
        assert!(sealed.is_valid_in(BootId([6; 16])) && sealed.has_same_counts(&end));
        let bytes = directory.map(NAME).unwrap().to_vec();
        for at in 0..bytes.len() {
            let mut wrong = bytes.clone();
            wrong[at] ^= 1;
            assert_eq!(DayEnd::decode(&wrong), None, "byte {at}");
            assert_eq!(DayEnd::decode(&bytes[..at]), None, "{at} bytes");
        }
        DayEnd::remove(&directory).unwrap();
        assert_eq!(DayEnd::read(&directory).unwrap(), None);
    }

    #[test]
    fn every_number_is_found_and_read_to_the_end() {
        let (directory, end, _) = sealed();
        let mut begin = 0;
        for number in 1..=201 {
            let offset = scan(&directory, &end, number).unwrap();
            assert_eq!(offset, begin as u64, "packet {number}");
            begin += stored(7, number).len();
        }
        let (mut sent, mut next, mut offset) = (Vec::new(), 1, 0);
        let mut target = [0; STREAM_PACKET_LENGTH_MAX];
        let length = end.of(7).stored_length();
        while offset < length {
            let range = (offset, length);
            let read = read_packets(&directory, (7, next), range, &mut target).unwrap();
            sent.extend_from_slice(&target[..read.length]);
            next += read.count;
            offset += read.stored_length();
        }
        let all: Vec<u8> = (1..=200).flat_map(packet).collect();
        assert_eq!((sent, next), (all, 201));
    }

    /// A flipped bit, a truncated file, and zeros after a power cut must never be sent as messages.
    #[test]
    fn scan_detects_corruption() {
        let (directory, end, all) = sealed();
        for at in (0..all.len()).step_by(7) {
            let mut wrong = all.clone();
            wrong[at] ^= 0x10;
            directory.put("7.stream", &wrong);
            assert!(scan(&directory, &end, 3).is_err(), "byte {at}");
        }
        for length in [0, 1, all.len() / 2, all.len() - 1] {
            directory.put("7.stream", &all[..length]);
            assert!(scan(&directory, &end, 3).is_err(), "{length} bytes");
            let mut zeros = all[..length].to_vec();
            zeros.resize(all.len(), 0);
            directory.put("7.stream", &zeros);
            assert!(scan(&directory, &end, 3).is_err(), "zeros from {length}");
        }
        directory.put("7.stream", &all);
        assert!(scan(&directory, &end, 3).is_ok());
    }
}
