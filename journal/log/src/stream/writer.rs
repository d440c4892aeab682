//! The only writer of stream files. It uses limited memory and a limited number of open files, and commits never wait
//! for it.

use super::prefix::{Prefix, summand};
use super::{
    CHECKSUM_LENGTH, INDEX_ENTRY_LENGTH, STREAM_INDEX_INTERVAL, STREAM_PACKET_LENGTH_MAX, STREAM_SESSIONS_MAX,
    StreamDay, StreamError, StreamFiles, StreamMark, StreamMarks, StreamProgress, Written, checksum, index_name,
    packet_length, stream_name,
};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, write_tolerant};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A long chunk has the length of this many ordinary ones. Per byte, a buffered write of 128 KiB costs half as much as
/// one of 16 KiB.
const LONG_CHUNK_FACTOR: usize = 8;

/// Limits of a [`StreamWriter`]. All memory is allocated when it is created or a session is added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamOptions {
    /// Bytes buffered per session before they are written; at least a packet.
    pub chunk_length: usize,
    /// The number of long chunks. A stream whose own chunk is full borrows one until its next write, so busy streams
    /// make fewer writes, and the memory per session stays small.
    pub long_chunks: usize,
    /// The number of sessions whose files stay open (two descriptors each).
    pub open_sessions_max: usize,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self { chunk_length: 16 << 10, long_chunks: 0, open_sessions_max: 128 }
    }
}

/// What to do with existing files in a trading session's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Begin {
    /// Remove them. The replay writes everything again.
    Fresh,
    /// Keep complete packets, and skip those that the replay appends again. Only the part after the
    /// last index entry is checked; earlier damage is detected when it is read.
    Resume,
}

/// The result of [`StreamWriter::append`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Appended {
    /// The packet was appended.
    New,
    /// The file has this packet already. This happens in a replay after [`Begin::Resume`].
    Known,
}

/// Identifies a stream of this writer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct StreamSlot(usize);

/// Whole packets that are not yet in the file, and their index entries. Neither grows beyond its first capacity.
#[derive(Debug)]
struct Chunk {
    packets: Vec<u8>,
    entries: Vec<u8>,
}

impl Chunk {
    fn new(length: usize) -> Self {
        let entries = length / (3 * STREAM_INDEX_INTERVAL as usize) + 1;
        Self { packets: Vec::with_capacity(length), entries: Vec::with_capacity(entries * INDEX_ENTRY_LENGTH as usize) }
    }

    #[inline]
    fn fits(&self, packet: &[u8]) -> bool {
        self.packets.len() + packet.len() + CHECKSUM_LENGTH <= self.packets.capacity()
    }

    fn clear(&mut self) {
        self.packets.clear();
        self.entries.clear();
    }
}

#[derive(Debug)]
struct Stream<F> {
    session: u32,
    /// See [`StreamMark::before`].
    before: u64,
    /// How much is in the file.
    written: Written,
    /// The number of appended packets, including those in `chunk`.
    count: u64,
    /// The checksum of these packets.
    sum: u32,
    chunk: Chunk,
    /// The stream's own chunk, empty, while `chunk` is a borrowed one.
    own_chunk: Option<Chunk>,
    files: Option<StreamFiles<F>>,
    /// Whether the stream is in the writer's `unwritten`.
    is_queued: bool,
}

impl<F> Stream<F> {
    #[inline]
    fn is_index_entry_due(&self) -> bool {
        self.count.is_multiple_of(STREAM_INDEX_INTERVAL)
    }

    fn update_mark(&self, marks: &mut StreamMarks) {
        let mark = marks.of(self.session).expect("the id was checked when the session was added");
        *mark = StreamMark::of_file(self.before, self.written);
    }
}

/// Buffers the outbound packets of all sessions and writes them to their stream files.
#[derive(Debug)]
pub struct StreamWriter<S: Storage> {
    options: StreamOptions,
    day: Option<S>,
    begin: Begin,
    /// The marks with which the day was begun, and the final ones of the streams that have ended.
    marks: StreamMarks,
    streams: Vec<Stream<S::File>>,
    slots: BTreeMap<u32, StreamSlot>,
    progress: Arc<StreamProgress>,
    /// The sum of the checksums of all streams.
    sum: u32,
    open_count: usize,
    /// The [`StreamProgress::files_version`] of the open files.
    files_version: u64,
    /// The next stream whose files are closed if too many are open.
    close_hand: usize,
    /// Streams that have unwritten packets, each once, so that a flush need not search all streams.
    unwritten: VecDeque<usize>,
    /// The long chunks that no stream has borrowed.
    long_chunks: Vec<Chunk>,
    /// The empty chunks of earlier days' streams. Freeing them all, and faulting new ones in, would pause each roll.
    spare_chunks: Vec<Chunk>,
}

impl<S: Storage> StreamWriter<S> {
    /// Creates a writer without a trading day; call [`Self::begin_day`] next. Options out of range
    /// are clamped.
    pub fn new(options: StreamOptions) -> Self {
        let options = StreamOptions {
            chunk_length: options.chunk_length.max(STREAM_PACKET_LENGTH_MAX),
            open_sessions_max: options.open_sessions_max.max(1),
            ..options
        };
        let long_length = options.chunk_length * LONG_CHUNK_FACTOR;
        Self {
            options,
            day: None,
            begin: Begin::Fresh,
            marks: StreamMarks::default(),
            streams: Vec::new(),
            slots: BTreeMap::new(),
            progress: StreamProgress::new(),
            sum: 0,
            open_count: 0,
            files_version: 0,
            close_hand: 0,
            unwritten: VecDeque::new(),
            long_chunks: (0..options.long_chunks).map(|_| Chunk::new(long_length)).collect(),
            spare_chunks: Vec::new(),
        }
    }

    /// Changes [`StreamOptions::open_sessions_max`].
    pub fn keep_open(&mut self, sessions_max: usize) {
        self.options.open_sessions_max = sessions_max.max(1);
    }

    /// Flushes all streams, and closes at most `count_max` of them. Returns the day's marks once all are closed. It
    /// lets a caller spread the end of a day over several calls. Append nothing until the next day has begun. Readers
    /// and the checksum are not affected.
    pub fn end_streams(&mut self, count_max: usize) -> Result<Option<&StreamMarks>, StreamError> {
        self.flush_all()?;
        self.day = None;
        let first = self.streams.len().saturating_sub(count_max);
        // Unlike `drain`, this allocates a large block, at which glibc merges the small ones that the previous call has
        // freed. Merging those of 10,000 streams at once takes a millisecond.
        for stream in self.streams.split_off(first) {
            assert!(stream.chunk.packets.is_empty(), "all streams were flushed");
            stream.update_mark(&mut self.marks);
            self.slots.remove(&stream.session);
            self.open_count -= usize::from(stream.files.is_some());
            self.spare_chunks.push(stream.chunk);
        }
        Ok(self.streams.is_empty().then_some(&self.marks))
    }

    /// The written extents, to share with live readers.
    pub fn progress(&self) -> &Arc<StreamProgress> {
        &self.progress
    }

    /// Like [`Self::begin_day_at`], for a day whose streams begin at number 1.
    pub fn begin_day(&mut self, directory: S, begin: Begin) -> Result<(), StreamError> {
        self.begin_day_at(directory, begin, &StreamMarks::default())
    }

    /// Begins a trading day in its own directory, with the first numbers of `marks`. The streams of the previous day
    /// are flushed and closed.
    pub fn begin_day_at(&mut self, directory: S, begin: Begin, marks: &StreamMarks) -> Result<(), StreamError> {
        for (session, _) in marks.all() {
            self.progress.allocate(session);
        }
        self.change_day(directory, begin, |own| own.clone_from(marks))
    }

    /// Like [`Self::begin_day_at`], for the day that follows this writer's last one. After a roll the numbers continue.
    pub fn begin_next_day(&mut self, directory: S, begin: Begin, day: StreamDay) -> Result<(), StreamError> {
        self.change_day(directory, begin, |own| own.begin_day(day))
    }

    /// The marks change only after the last step that can fail, so a failed call can be repeated.
    fn change_day(
        &mut self,
        directory: S,
        begin: Begin,
        change_marks: impl FnOnce(&mut StreamMarks),
    ) -> Result<(), StreamError> {
        self.end_streams(usize::MAX)?;
        if begin == Begin::Fresh {
            for name in directory.list()? {
                if name.ends_with(".stream") || name.ends_with(".index") {
                    directory.delete(&name)?;
                }
            }
        }
        change_marks(&mut self.marks);
        self.progress.begin_day(&self.marks);
        self.begin = begin;
        self.sum = 0;
        self.day = Some(directory);
        Ok(())
    }

    /// Returns the stream of `session`, and creates it if necessary. This allocates memory: call it once per
    /// session and day. In a fresh directory, the files are created by the first flush.
    pub fn add_session(&mut self, session: u32) -> Result<StreamSlot, StreamError> {
        let entry = match self.slots.entry(session) {
            Entry::Occupied(slot) => return Ok(*slot.get()),
            Entry::Vacant(entry) => entry,
        };
        if session as usize >= STREAM_SESSIONS_MAX {
            return Err(StreamError::UnknownSession { session });
        }
        let directory = self.day.as_ref().ok_or(StreamError::NoDay)?;
        let stored = match self.begin {
            Begin::Fresh => Prefix::default(),
            Begin::Resume => repair(&create_files(directory, session)?, session)?,
        };
        let slot = StreamSlot(self.streams.len());
        let written = stored.written();
        self.sum = self.sum.wrapping_add(stored.sum);
        self.streams.push(Stream {
            session,
            before: self.progress.before(session),
            written,
            count: stored.count,
            sum: stored.sum,
            chunk: self.spare_chunks.pop().unwrap_or_else(|| Chunk::new(self.options.chunk_length)),
            own_chunk: None,
            files: None,
            is_queued: false,
        });
        self.unwritten.reserve(self.streams.len() - self.unwritten.len());
        self.progress.publish(session, written);
        entry.insert(slot);
        Ok(slot)
    }

    /// Returns the slot of a session, if it was added.
    pub fn slot(&self, session: u32) -> Option<StreamSlot> {
        self.slots.get(&session).copied()
    }

    /// Number of the next packet of a stream.
    pub fn next_number(&self, slot: StreamSlot) -> u64 {
        self.streams.get(slot.0).map_or(1, |stream| stream.before + stream.count + 1)
    }

    /// What is in each session's file, in any order.
    pub fn written(&self) -> impl Iterator<Item = (u32, Written)> {
        let all = self.streams.iter();
        all.map(|stream| (stream.session, stream.written))
    }

    /// The day's marks, for what is in the files. They have no checksums.
    pub fn marks(&self) -> StreamMarks {
        let mut marks = self.marks.clone();
        for stream in &self.streams {
            stream.update_mark(&mut marks);
        }
        marks
    }

    /// As [`StreamMarks::checksum`], for all packets of the added sessions, whether they were appended or found in the
    /// files.
    #[inline]
    pub fn checksum(&self) -> u32 {
        self.sum
    }

    /// The number of streams that may have buffered packets. So many calls of [`Self::do_work`] write them all.
    pub fn unwritten_count(&self) -> usize {
        self.unwritten.len()
    }

    /// Returns the offset after packet `count` in the file; `None` if the file has fewer packets.
    pub fn end_of(&mut self, slot: StreamSlot, count: u64) -> Result<Option<u64>, StreamError> {
        let Some(stream) = self.streams.get(slot.0) else {
            return Err(StreamError::NoDay);
        };
        let session = stream.session;
        let written = stream.written;
        if count >= written.count {
            return Ok((count == written.count).then_some(written.bytes));
        }
        self.open_files(slot.0)?;
        let Some(files) = &self.streams[slot.0].files else {
            return Err(StreamError::NoDay);
        };
        let mut scratch = vec![0; 4 * STREAM_PACKET_LENGTH_MAX];
        files.locate(session, count + 1, written.bytes, &mut scratch).map(|before| Some(before.bytes))
    }

    /// Appends message `number` in the form in which it is sent: length, `S`, payload. It writes to the file only if
    /// the chunk is full.
    #[inline(always)]
    pub fn append(&mut self, slot: StreamSlot, number: u64, packet: &[u8]) -> Result<Appended, StreamError> {
        let Some(mut stream) = self.streams.get_mut(slot.0) else {
            return Err(StreamError::NoDay);
        };
        if packet_length(packet) != Ok(Some(packet.len())) {
            return Err(StreamError::Packet { session: stream.session });
        }
        let last = stream.before + stream.count;
        if number != last + 1 {
            if number <= last {
                return Ok(Appended::Known);
            }
            return Err(StreamError::Gap { session: stream.session, last, number });
        }
        if !stream.is_queued || stream.is_index_entry_due() || !stream.chunk.fits(packet) {
            self.prepare_append(slot, packet)?;
            stream = &mut self.streams[slot.0];
        }
        stream.count += 1;
        stream.chunk.packets.extend_from_slice(packet);
        let checksum = checksum(stream.session, stream.count, packet);
        stream.chunk.packets.extend_from_slice(&checksum);
        stream.sum = stream.sum.wrapping_add(summand(checksum));
        self.sum = self.sum.wrapping_add(summand(checksum));
        Ok(Appended::New)
    }

    /// The steps of [`Self::append`] that few packets of a busy stream need.
    #[cold]
    fn prepare_append(&mut self, slot: StreamSlot, packet: &[u8]) -> Result<(), StreamError> {
        if !self.streams[slot.0].chunk.fits(packet) {
            self.handle_full_chunk(slot)?;
        }
        let stream = &mut self.streams[slot.0];
        if stream.is_index_entry_due() {
            let before = Prefix {
                count: stream.count,
                bytes: stream.written.bytes + stream.chunk.packets.len() as u64,
                sum: stream.sum,
            };
            stream.chunk.entries.extend(before.index_entry(stream.session));
        }
        if !stream.is_queued {
            stream.is_queued = true;
            self.unwritten.push_back(slot.0);
        }
        Ok(())
    }

    /// Makes space for a packet: moves the buffered ones to a long chunk if possible, and otherwise writes them.
    #[cold]
    fn handle_full_chunk(&mut self, slot: StreamSlot) -> Result<(), StreamError> {
        let stream = &mut self.streams[slot.0];
        if stream.own_chunk.is_none()
            && let Some(mut long) = self.long_chunks.pop()
        {
            long.packets.extend_from_slice(&stream.chunk.packets);
            long.entries.extend_from_slice(&stream.chunk.entries);
            stream.chunk.clear();
            stream.own_chunk = Some(std::mem::replace(&mut stream.chunk, long));
            return Ok(());
        }
        self.flush(slot)
    }

    /// Writes the buffered packets of one stream.
    pub fn flush(&mut self, slot: StreamSlot) -> Result<(), StreamError> {
        let Some(stream) = self.streams.get(slot.0) else {
            return Err(StreamError::NoDay);
        };
        if stream.chunk.packets.is_empty() {
            return Ok(());
        }
        self.open_files(slot.0)?;
        let stream = &mut self.streams[slot.0];
        let Some(files) = &stream.files else {
            return Err(StreamError::NoDay);
        };
        files.stream.write_at(stream.written.bytes, &stream.chunk.packets)?;
        if !stream.chunk.entries.is_empty() {
            let entry = stream.written.count.div_ceil(STREAM_INDEX_INTERVAL);
            files.index.write_at(entry * INDEX_ENTRY_LENGTH, &stream.chunk.entries)?;
        }
        let bytes = stream.written.bytes + stream.chunk.packets.len() as u64;
        stream.written = Written { count: stream.count, bytes };
        stream.chunk.clear();
        if let Some(own) = stream.own_chunk.take() {
            self.long_chunks.push(std::mem::replace(&mut stream.chunk, own));
        }
        self.progress.publish(stream.session, stream.written);
        Ok(())
    }

    /// One idle cycle: writes the buffered packets of the next stream. Returns 0 if no stream has
    /// any.
    pub fn do_work(&mut self) -> Result<usize, StreamError> {
        while let Some(&slot) = self.unwritten.front() {
            let holds_packets = !self.streams[slot].chunk.packets.is_empty();
            if holds_packets {
                // After an error the stream stays in the queue, so that the next flush writes it.
                self.flush(StreamSlot(slot))?;
            }
            self.unwritten.pop_front();
            self.streams[slot].is_queued = false;
            if holds_packets {
                return Ok(1);
            }
        }
        Ok(0)
    }

    /// Writes the buffered packets of all streams, without syncing. After an error, the next call
    /// retries the rest.
    pub fn flush_all(&mut self) -> Result<(), StreamError> {
        while self.do_work()? > 0 {}
        Ok(())
    }

    /// Truncates a stream after message `last`. Recovery does so to match a snapshot,
    /// before there is any reader.
    pub fn cut(&mut self, slot: StreamSlot, last: u64) -> Result<(), StreamError> {
        self.flush(slot)?;
        self.open_files(slot.0)?;
        let stream = &mut self.streams[slot.0];
        let count = last.saturating_sub(stream.before);
        if count >= stream.written.count {
            return Ok(());
        }
        let Some(files) = &stream.files else {
            return Err(StreamError::NoDay);
        };
        let mut scratch = vec![0; 4 * STREAM_PACKET_LENGTH_MAX];
        let kept = files.locate(stream.session, count + 1, stream.written.bytes, &mut scratch)?;
        files.stream.set_length(kept.bytes)?;
        files.index.set_length(count.div_ceil(STREAM_INDEX_INTERVAL) * INDEX_ENTRY_LENGTH)?;
        self.sum = self.sum.wrapping_sub(stream.sum).wrapping_add(kept.sum);
        stream.written = kept.written();
        stream.count = count;
        stream.sum = kept.sum;
        self.progress.publish(stream.session, stream.written);
        Ok(())
    }

    /// The bytes that were written to the stream files of the open day, whatever the disk has made of them.
    pub fn written_bytes(&self) -> u64 {
        self.streams.iter().map(|stream| stream.written.bytes).sum()
    }

    #[cfg(test)]
    pub(super) fn capacity(&self, slot: StreamSlot) -> (usize, usize) {
        let stream = &self.streams[slot.0];
        (stream.chunk.packets.capacity(), stream.chunk.entries.capacity())
    }

    fn open_files(&mut self, slot: usize) -> Result<(), StreamError> {
        let version = self.progress.files_version();
        if std::mem::replace(&mut self.files_version, version) != version {
            self.streams.iter_mut().for_each(|stream| stream.files = None);
            self.open_count = 0;
        }
        if self.streams[slot].files.is_some() {
            return Ok(());
        }
        while self.open_count >= self.options.open_sessions_max {
            self.close_one();
        }
        let session = self.streams[slot].session;
        let files = loop {
            let directory = self.day.as_ref().ok_or(StreamError::NoDay)?;
            match StreamFiles::open(directory, session) {
                // Another process has taken the last descriptors. Closing one stream frees enough for this one.
                Err(error) if error.is_out_of_descriptors() && self.open_count > 0 => {
                    self.close_one();
                }
                // This is its first flush. Or the file was deleted, and a repair restores its beginning.
                Err(StorageError::NotFound { .. }) => break create_files(directory, session)?,
                opened => break opened?,
            }
        };
        self.streams[slot].files = Some(files);
        self.open_count += 1;
        Ok(())
    }

    /// Closes the files of the next stream that has open files. There must be one.
    fn close_one(&mut self) {
        loop {
            let hand = self.close_hand % self.streams.len();
            self.close_hand = hand + 1;
            if self.streams[hand].files.take().is_some() {
                self.open_count -= 1;
                return;
            }
        }
    }
}

/// Opens the files of a session, and creates those that are missing.
pub(crate) fn create_files<S: Storage>(directory: &S, session: u32) -> Result<StreamFiles<S::File>, StorageError> {
    for name in [stream_name(session), index_name(session)] {
        match directory.create(&name, WriteMode::Buffered) {
            Ok(_) | Err(StorageError::Exists { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    StreamFiles::open(directory, session)
}

/// Repairs the files after a crash, and returns what they hold. It verifies the packets after the
/// last index entry, truncates the stream where they end, and makes the index match. The stream is
/// written first, so the index may be missing any number of entries.
pub(super) fn repair<F: StorageFile>(files: &StreamFiles<F>, session: u32) -> Result<Prefix, StreamError> {
    let VerifiedEnd { start, verified, entries } = verify_end(files, session)?;
    files.stream.set_length(verified.bytes)?;
    let kept = start.count / STREAM_INDEX_INTERVAL * INDEX_ENTRY_LENGTH;
    if !entries.is_empty() {
        write_tolerant(&files.index, kept, &entries)?;
    }
    files.index.set_length(kept + entries.len() as u64)?;
    Ok(verified)
}

/// The intact end of a stream file.
pub(super) struct VerifiedEnd {
    /// The packets before the last confirmed index entry.
    start: Prefix,
    /// The packets up to and including the last intact one after `start`.
    pub verified: Prefix,
    /// The encoded index entries from `start` to `verified`.
    entries: Vec<u8>,
}

/// Verifies the packets after the last confirmed index entry, and changes nothing.
pub(super) fn verify_end<F: StorageFile>(files: &StreamFiles<F>, session: u32) -> Result<VerifiedEnd, StreamError> {
    let length = files.stream.length()?;
    let mut end = length;
    let mut start = last_indexed(files, session, end)?;
    let mut verified = start;
    let mut entries = Vec::new();
    let mut scratch = vec![0; 2 * STREAM_PACKET_LENGTH_MAX];
    while verified.count.is_multiple_of(STREAM_INDEX_INTERVAL) {
        let count = verified.count + STREAM_INDEX_INTERVAL;
        let longer = match files.pass(session, verified, end, count, &mut scratch) {
            // The packets before the damage may be synced, and older than any batch that can be replayed.
            Err(StreamError::Damaged { offset, .. }) => {
                assert!(offset < end, "damage at {offset} is outside the {end} bytes that were read");
                end = offset;
                continue;
            }
            passed => passed?,
        };
        if longer != verified {
            entries.extend(verified.index_entry(session));
            verified = longer;
        } else if verified == start && start.count != 0 {
            // The entry may have outlived its stream. Only an intact packet at its offset confirms it.
            (start, verified) = Default::default();
            end = length;
        } else {
            break;
        }
    }
    Ok(VerifiedEnd { start, verified, entries })
}

/// What lies before the last intact index entry that points into the first `end` bytes of the stream.
fn last_indexed<F: StorageFile>(files: &StreamFiles<F>, session: u32, end: u64) -> Result<Prefix, StorageError> {
    for number in (1..files.index.length()? / INDEX_ENTRY_LENGTH).rev() {
        let entry = files.index_entry(session, number)?;
        if let Some(prefix) = entry.filter(|prefix| prefix.bytes <= end) {
            return Ok(prefix);
        }
    }
    Ok(Prefix::default())
}
