//! The directory of the day that is being written: its stream files, and the checksums that tie them to a log.

use super::StoreError;
use super::catalog::StoredDay;
use lockstep_feed::{Checkpoint, FeedDay, Mark, StreamId};
use lockstep_journal::BootId;
use lockstep_journal::storage::{Storage, StorageError, remove_file};
use lockstep_journal::stream::{
    Appended, Begin, DayEnd, STREAM_PACKET_LENGTH_MAX, STREAM_SESSIONS_MAX, StreamDay, StreamError, StreamMark,
    StreamMarks, StreamOptions, StreamReader, StreamSlot, StreamWriter, index_name,
};
use lockstep_wire::soup::encode_sequenced_header;
use std::sync::Arc;

/// The number of streams whose files the writer keeps open.
pub(super) const OPEN_STREAMS_MAX: usize = 64;
/// The file with the number of each stream's messages before the day, and the boot in which the day was last written.
const BEGUN: &str = "begun";
/// A stream of the store's own. Its packet *n* + 1 is the checksum of the ITCH stream after *n* intervals of this day,
/// so a checkpoint can be compared with the store by reading less than one interval.
const CHECKSUMS: u32 = STREAM_SESSIONS_MAX as u32 - 1;
/// In ITCH messages.
pub(super) const CHECKSUM_INTERVAL: u64 = 4096;
/// Length field and packet type.
pub(super) const PACKET_HEADER_LENGTH: usize = 3;

pub(super) fn stream_day(day: &FeedDay) -> StreamDay {
    let first = StreamDay::first(&day.session_name);
    if day.is_rolled { first.rolled(day.date) } else { first }
}

#[derive(Debug)]
pub(super) struct OpenDay<S: Storage> {
    directory: S,
    /// The number of each stream's messages before this directory.
    begun: StreamMarks,
    files: StreamWriter<S>,
    itch_slot: StreamSlot,
    /// The ITCH stream up to its last appended message.
    itch: Mark,
    /// The ITCH count at which the next checksum is stored.
    checksum_due: u64,
}

impl<S: Storage> OpenDay<S> {
    /// Begins an empty directory. Its streams continue after `counts`, and ITCH after `itch`.
    pub fn create(
        root: &S,
        day: StreamDay,
        boot_id: BootId,
        itch: Mark,
        counts: impl Iterator<Item = (u32, u64)>,
    ) -> Result<Self, StoreError> {
        let mut begun = StreamMarks::default();
        begun.begin_day(day);
        for (session, before) in counts.filter(|(stream, _)| *stream != CHECKSUMS) {
            let mark = begun.of(session);
            mark.ok_or(StreamError::UnknownSession { session })?.before = before;
        }
        let directory = root.create_directory_unsynced(&day.directory())?;
        DayEnd::remove(&directory)?;
        let mut open = Self::new(directory, begun, Begin::Fresh)?;
        open.write_begun(boot_id)?;
        open.itch = itch;
        open.checksum_due = itch.count;
        open.append_checksum()?;
        open.flush()?;
        Ok(open)
    }

    /// Opens an existing directory, if there is one, and truncates each stream after its last intact message. After a
    /// reboot it verifies the whole files, otherwise their ends. Call [`Self::cut`] before appending.
    pub fn open(root: &S, day: StreamDay, boot_id: BootId) -> Result<Option<Self>, StoreError> {
        let Some(directory) = open_directory(root, day)? else {
            return Ok(None);
        };
        let begun = DayEnd::read_from(&directory, BEGUN)?;
        let Some(begun) = begun.filter(|begun| begun.marks().day() == day) else {
            return Ok(None);
        };
        let names = directory.list()?;
        let streams = names.iter().filter_map(|name| name.strip_suffix(".stream")?.parse().ok());
        if !begun.is_valid_in(boot_id) {
            // Without its index, a stream is verified from its beginning.
            for stream in streams.clone() {
                remove_file(&directory, &index_name(stream))?;
            }
        }
        let mut open = Self::new(directory, begun.marks().clone(), Begin::Resume)?;
        for stream in streams {
            open.files.add_session(stream)?;
        }
        open.write_begun(boot_id)?;
        Ok(Some(open))
    }

    fn new(directory: S, begun: StreamMarks, begin: Begin) -> Result<Self, StoreError> {
        let mut files =
            StreamWriter::new(StreamOptions { open_sessions_max: OPEN_STREAMS_MAX, ..StreamOptions::default() });
        files.begin_day_at(directory.clone(), begin, &begun)?;
        Ok(Self {
            itch_slot: files.add_session(StreamId::ITCH.0)?,
            directory,
            begun,
            files,
            itch: Mark::default(),
            checksum_due: 0,
        })
    }

    fn write_begun(&self, boot_id: BootId) -> Result<(), StorageError> {
        DayEnd::unsealed(boot_id, self.begun.clone()).write_to(&self.directory, BEGUN)
    }

    /// The day's entry in the catalog while it is written.
    pub fn stored(&self) -> Arc<StoredDay> {
        let progress = Arc::clone(self.files.progress());
        StoredDay::new(self.begun.clone(), Some(progress))
    }

    /// The ITCH stream up to its last appended message.
    pub fn itch(&self) -> Mark {
        self.itch
    }

    /// Appends a [framed](frame) message. `mark` is that of its stream after it.
    #[inline]
    pub fn append(&mut self, stream: StreamId, mark: Mark, packet: &[u8]) -> Result<(), StoreError> {
        if stream != StreamId::ITCH {
            let slot = self.files.add_session(stream.0)?;
            return self.append_packet(stream.0, slot, mark.count, packet);
        }
        self.append_packet(stream.0, self.itch_slot, mark.count, packet)?;
        self.itch = mark;
        if mark.count == self.checksum_due {
            self.append_checksum()?;
        }
        Ok(())
    }

    #[cold]
    fn append_checksum(&mut self) -> Result<(), StoreError> {
        let slot = self.files.add_session(CHECKSUMS)?;
        let number = self.checksums_up_to(self.itch.count);
        self.checksum_due += CHECKSUM_INTERVAL;
        let mut packet = [0; PACKET_HEADER_LENGTH + size_of::<u64>()];
        frame(&self.itch.checksum.to_le_bytes(), &mut packet);
        self.append_packet(CHECKSUMS, slot, number, &packet)
    }

    #[inline(always)]
    fn append_packet(&mut self, stream: u32, slot: StreamSlot, number: u64, packet: &[u8]) -> Result<(), StoreError> {
        match self.files.append(slot, number, packet)? {
            Appended::New => Ok(()),
            Appended::Known => Err(StoreError::OutOfOrder { stream, number }),
        }
    }

    pub fn flush(&mut self) -> Result<(), StoreError> {
        Ok(self.files.flush_all()?)
    }

    /// Records the final length of each stream, and returns them.
    pub fn end(mut self, boot_id: BootId) -> Result<StreamMarks, StoreError> {
        self.flush()?;
        let marks = self.files.marks();
        DayEnd::unsealed(boot_id, marks.clone()).write(&self.directory)?;
        Ok(marks)
    }

    /// The number of checksums that are stored when the ITCH stream has `count` messages.
    fn checksums_up_to(&self, count: u64) -> u64 {
        (count - self.begun.get(StreamId::ITCH.0).before) / CHECKSUM_INTERVAL + 1
    }

    /// Whether the files have all messages up to a checkpoint of this day, and come from the same log.
    pub fn reaches(&self, checkpoint: &Checkpoint) -> Result<bool, StoreError> {
        let stored = self.files.marks();
        let has = |stream: u32| {
            let own = stored.get(stream);
            let count = checkpoint.mark(StreamId(stream)).count;
            stream == CHECKSUMS || (own.before..=own.last()).contains(&count)
        };
        if !stored.all().all(|(stream, _)| has(stream)) || !checkpoint.marks().all(|(stream, _)| has(stream.0)) {
            return Ok(false);
        }
        let wanted = checkpoint.mark(StreamId::ITCH);
        match self.itch_at(wanted.count, &stored) {
            Err(StreamError::Damaged { .. }) => Ok(false),
            found => Ok(found? == Some(wanted)),
        }
    }

    /// The mark of the stored ITCH stream after `count` messages. `None` if the checksum before them is missing.
    fn itch_at(&self, count: u64, stored: &StreamMarks) -> Result<Option<Mark>, StreamError> {
        let number = self.checksums_up_to(count);
        let checksums = stored.get(CHECKSUMS);
        let itch = stored.get(StreamId::ITCH.0);
        if number > checksums.packets {
            return Ok(None);
        }
        let mut mark = Mark { count: itch.before + (number - 1) * CHECKSUM_INTERVAL, checksum: 0 };
        self.read(CHECKSUMS, checksums, number, number, |bytes| {
            mark.checksum = bytes.try_into().map_or(0, u64::from_le_bytes);
        })?;
        let first = mark.count + 1;
        self.read(StreamId::ITCH.0, itch, first, count, |message| mark.add(message))?;
        Ok(Some(mark))
    }

    /// Passes the stored messages from `first` to `last` to `visit`.
    fn read(
        &self,
        stream: u32,
        mark: StreamMark,
        mut first: u64,
        last: u64,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), StreamError> {
        let mut reader = StreamReader::ended(&self.directory, stream, &mark)?;
        let mut buffer = vec![0; 16 * STREAM_PACKET_LENGTH_MAX];
        while first <= last {
            let read = reader.read(first - mark.before, &mut buffer)?;
            assert!(read.count != 0, "message {first} is within the mark");
            let wanted = (last - first + 1) as usize;
            messages(&buffer[..read.length]).take(wanted).for_each(&mut visit);
            first += read.count;
        }
        Ok(())
    }

    /// Truncates all streams to a checkpoint that the day [reaches](Self::reaches).
    pub fn cut(&mut self, checkpoint: &Checkpoint) -> Result<(), StoreError> {
        DayEnd::remove(&self.directory)?;
        self.itch = checkpoint.mark(StreamId::ITCH);
        let checksums = self.checksums_up_to(self.itch.count);
        let before = self.begun.get(StreamId::ITCH.0).before;
        self.checksum_due = before + checksums * CHECKSUM_INTERVAL;
        let streams: Vec<u32> = self.files.written().map(|(stream, _)| stream).collect();
        for stream in streams {
            let last = match stream {
                CHECKSUMS => checksums,
                _ => checkpoint.mark(StreamId(stream)).count,
            };
            let slot = self.files.add_session(stream)?;
            match self.files.cut(slot, last) {
                Err(error @ StreamError::Damaged { .. }) => {
                    // The next attempt verifies the whole file.
                    remove_file(&self.directory, &index_name(stream))?;
                    return Err(error.into());
                }
                cut => cut?,
            }
        }
        Ok(())
    }
}

/// `None` if the day has no directory.
pub(super) fn open_directory<S: Storage>(root: &S, day: StreamDay) -> Result<Option<S>, StorageError> {
    match root.open_directory(&day.directory()) {
        Err(StorageError::NotFound { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Writes a message to the start of `out` as a SoupBinTCP Sequenced Data packet, and returns the packet's length.
#[inline(always)]
pub(super) fn frame(message: &[u8], out: &mut [u8]) -> usize {
    let length = encode_sequenced_header(message.len(), out);
    out[PACKET_HEADER_LENGTH..length].copy_from_slice(message);
    length
}

/// The payloads of whole SoupBinTCP packets.
pub(super) fn messages(mut packets: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    std::iter::from_fn(move || {
        let length = 2 + usize::from(u16::from_be_bytes(*packets.first_chunk()?));
        let (packet, rest) = packets.split_at_checked(length)?;
        packets = rest;
        packet.get(PACKET_HEADER_LENGTH..)
    })
}
