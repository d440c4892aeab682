//! Reads the stream files of a finished trading day, and checks that they are complete.
//!
//! The file `ended` beside them records how much each session was sent. Stream files are not
//! synced, so after a reboot they must be verified ([`DayEnd::recover`]), until [`DayEnd::seal`]
//! has synced them and added their checksums. Bytes that do not match are never returned. The
//! layout is in docs/reference/journal-format.md, "Stream files".

use super::{StreamError, StreamMark, StreamMarks, StreamScan, index_name, stream_name, truncate_to_mark};
use crate::BootId;
use crate::primitives::header_block::FORMAT_VERSION;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, exists, read_tolerant, remove_file};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const NAME: &str = "ended";
const MAGIC: &[u8; 8] = b"LKSENDED";
const HEAD_LENGTH: usize = 32;

/// The start of the file. The stream marks follow. `crc` covers the version and everything after it, so that
/// damage is never mistaken for a newer format.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: [u8; 8],
    version: U32,
    crc: U32,
    boot_id: BootId,
}
const _: () = assert!(size_of::<RawHead>() == HEAD_LENGTH);

impl RawHead {
    fn computed_crc(&self, marks: &[u8]) -> u32 {
        let parts = [self.version.as_bytes(), &self.boot_id.0, marks];
        parts.into_iter().fold(0, crc32c::crc32c_append)
    }
}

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

    /// The day, and what each session was sent.
    pub fn marks(&self) -> &StreamMarks {
        &self.marks
    }

    /// The sessions that were sent anything.
    pub fn sessions(&self) -> impl Iterator<Item = u32> {
        self.marks.iter().map(|(session, _)| session)
    }

    /// Whether `marks` has the same counts. Checksums are not compared.
    fn has_same_counts(&self, marks: &StreamMarks) -> bool {
        let counts = |(id, mark): (u32, &StreamMark)| (id, mark.before, mark.packets, mark.bytes);
        self.marks.all().map(counts).eq(marks.all().map(counts))
    }

    /// Writes the file for stream files that were just completed. If a replay has found them sealed, the seal stays.
    pub fn record<S: Storage>(directory: &S, boot_id: BootId, marks: &StreamMarks) -> Result<(), StorageError> {
        if Self::read(directory)?.is_some_and(|known| known.is_sealed() && known.has_same_counts(marks)) {
            return Ok(());
        }
        Self::write_file(directory, NAME, Some(boot_id), marks)
    }

    /// `None` if the file does not exist or is damaged. Another format version is an error.
    pub fn read<S: Storage>(directory: &S) -> Result<Option<Self>, StorageError> {
        Self::read_from(directory, NAME)
    }

    /// Like [`Self::read`], for a file of another name.
    pub fn read_from<S: Storage>(directory: &S, name: &str) -> Result<Option<Self>, StorageError> {
        let file = match directory.open(name, WriteMode::Buffered) {
            Err(StorageError::NotFound { .. }) => return Ok(None),
            other => other?,
        };
        let length = file.length()?;
        if !(HEAD_LENGTH as u64..=LENGTH_MAX).contains(&length) {
            return Ok(None);
        }
        let mut bytes = vec![0; length as usize];
        let read = read_tolerant(&file, 0, &mut bytes)?;
        Self::decode(&bytes[..read])
            .map_err(|version| StorageError::OtherFormat { path: format!("{}/{name}", directory.describe()), version })
    }

    /// The error is the version of another format.
    fn decode(bytes: &[u8]) -> Result<Option<Self>, u32> {
        let Ok((head, marks)) = RawHead::ref_from_prefix(bytes) else {
            return Ok(None);
        };
        if head.magic != *MAGIC || head.crc.get() != head.computed_crc(marks) {
            return Ok(None);
        }
        if head.version.get() != u32::from(FORMAT_VERSION) {
            return Err(head.version.get());
        }
        let boot_id = Some(head.boot_id).filter(|id| *id != BootId::default());
        Ok(StreamMarks::decode(marks).map(|marks| Self { boot_id, marks }))
    }

    /// Writes the file into the day's directory. It appears there only when it is complete.
    pub fn write<S: Storage>(&self, directory: &S) -> Result<(), StorageError> {
        self.write_to(directory, NAME)
    }

    /// Like [`Self::write`], for a file of another name.
    pub fn write_to<S: Storage>(&self, directory: &S, name: &str) -> Result<(), StorageError> {
        Self::write_file(directory, name, self.boot_id, &self.marks)
    }

    fn write_file<S: Storage>(
        directory: &S,
        name: &str,
        boot_id: Option<BootId>,
        marks: &StreamMarks,
    ) -> Result<(), StorageError> {
        let preparing = format!("{name}.preparing");
        let is_sealed = boot_id.is_none();
        let boot_id = boot_id.unwrap_or_default();
        let marks = marks.encode();
        let mut head = RawHead { magic: *MAGIC, version: u32::from(FORMAT_VERSION).into(), crc: U32::ZERO, boot_id };
        head.crc = head.computed_crc(&marks).into();
        remove_file(directory, &preparing)?;
        let file = directory.create(&preparing, WriteMode::Buffered)?;
        file.write_at(0, head.as_bytes())?;
        file.write_at(HEAD_LENGTH as u64, &marks)?;
        // A power loss may keep the new name without the content. That must not destroy a file that was on the disk.
        if is_sealed || exists(directory, name)? {
            file.sync()?;
        }
        directory.rename(&preparing, name)?;
        if is_sealed {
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

    /// Hashes as much of one file as `buffer` holds, and syncs the file at its end. After the last file, it writes the
    /// sealed `ended` and returns true.
    pub fn seal<S: Storage>(
        &mut self,
        directory: &S,
        progress: &mut SealProgress,
        buffer: &mut [u8],
    ) -> Result<bool, StreamError> {
        let scan = match &mut progress.scan {
            Some(scan) => scan,
            None => {
                let Some((session, mark)) = self.marks.after(progress.session) else {
                    self.boot_id = None;
                    self.write(directory)?;
                    return Ok(true);
                };
                progress.session = session;
                progress.scan.insert(StreamScan::new(session, mark, false))
            }
        };
        if scan.advance(directory, buffer)? {
            for name in [stream_name(scan.session), index_name(scan.session)] {
                directory.open(&name, WriteMode::Buffered)?.sync()?;
            }
            if let Some(own) = self.marks.of(scan.session) {
                own.checksum = scan.checksum();
            }
            progress.scan = None;
        }
        Ok(false)
    }
}

/// How far [`DayEnd::seal`] has come.
#[derive(Debug, Default)]
pub struct SealProgress {
    /// The session whose file was read last.
    pub session: u32,
    scan: Option<StreamScan>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryStorage;
    use crate::stream::{STREAM_PACKET_LENGTH_MAX, StreamDay, StreamReader, checksum};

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
        marks.begin_day(StreamDay::first(b"  20261121"));
        let mut all = Vec::new();
        for number in 1..=200 {
            all.extend(stored(7, number));
            marks.of(7).unwrap().append(7, &packet(number));
        }
        marks.of(9).unwrap().append(9, &packet(1));
        for session in [7, 9] {
            marks.of(session).unwrap().checksum = 0;
            directory.put(&index_name(session), b"");
        }
        directory.put("7.stream", &all);
        directory.put("9.stream", &stored(9, 1));
        (directory, DayEnd::unsealed(BOOT, marks), all)
    }

    fn sealed() -> (MemoryStorage, DayEnd, Vec<u8>) {
        let (directory, mut end, all) = day();
        let mut progress = SealProgress::default();
        let mut buffer = [0; 4096];
        while !end.seal(&directory, &mut progress, &mut buffer).unwrap() {}
        (directory, end, all)
    }

    fn scan(directory: &MemoryStorage, end: &DayEnd) -> Result<(), StreamError> {
        let mut scan = StreamScan::new(7, end.of(7), end.is_sealed());
        while !scan.advance(directory, &mut [0; STREAM_PACKET_LENGTH_MAX])? {}
        Ok(())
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
        assert!(sealed.is_valid_in(BootId([6; 16])) && sealed.has_same_counts(end.marks()));
        let bytes = directory.map(NAME).unwrap().to_vec();
        for at in 0..bytes.len() {
            let mut wrong = bytes.clone();
            wrong[at] ^= 1;
            assert_eq!(DayEnd::decode(&wrong), Ok(None), "byte {at}");
            assert_eq!(DayEnd::decode(&bytes[..at]), Ok(None), "{at} bytes");
        }
        DayEnd::remove(&directory).unwrap();
        assert_eq!(DayEnd::read(&directory).unwrap(), None);
    }

    #[test]
    fn every_number_is_found_and_read_to_the_end() {
        let (directory, end, _) = sealed();
        assert!(truncate_to_mark(&directory, 7, &end.of(7)).unwrap());
        let mut target = [0; 2 * STREAM_PACKET_LENGTH_MAX];
        for number in 1..=201 {
            let mut reader = StreamReader::ended(&directory, 7, &end.of(7)).unwrap();
            let read = reader.read(number, &mut target).unwrap();
            let rest: Vec<u8> = (number..=200).flat_map(packet).collect();
            assert_eq!((&target[..read.length], read.count), (&rest[..], 201 - number));
        }
    }

    /// A flipped bit, a truncated file, and zeros after a power cut must never be sent as messages.
    #[test]
    fn scan_detects_corruption() {
        let (directory, end, all) = sealed();
        for at in (0..all.len()).step_by(7) {
            let mut wrong = all.clone();
            wrong[at] ^= 0x10;
            directory.put("7.stream", &wrong);
            assert!(scan(&directory, &end).is_err(), "byte {at}");
        }
        for length in [0, 1, all.len() / 2, all.len() - 1] {
            directory.put("7.stream", &all[..length]);
            assert!(scan(&directory, &end).is_err(), "{length} bytes");
            let mut zeros = all[..length].to_vec();
            zeros.resize(all.len(), 0);
            directory.put("7.stream", &zeros);
            assert!(scan(&directory, &end).is_err(), "zeros from {length}");
        }
        directory.put("7.stream", &all);
        assert!(scan(&directory, &end).is_ok());
    }
}
