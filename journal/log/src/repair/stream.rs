//! Verifies a stream file and its index, and rewrites the damaged packets in place, from a peer's copy or from a
//! replay.
//!
//! It writes only below the end that it was given, so the writer may append meanwhile.

use super::{Check, FileName, NO_COPY, Remote, RepairError, Step, Window, if_exists};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, read_tolerant, write_tolerant};
use crate::stream::{
    Prefix, STREAM_INDEX_INTERVAL, STREAM_PACKET_LENGTH_MAX, StreamDay, Written, checksum, create_files, index_name,
    stored_length, stream_name,
};

/// Verifies and repairs the files of one session.
#[derive(Debug)]
pub struct StreamCheck<S: Storage> {
    directory: S,
    day: StreamDay,
    session: u32,
    end: Written,
    verified: Prefix,
    /// The index of the verified packets.
    index: Vec<u8>,
    /// The last verified bytes, which are not in the file yet.
    unwritten: Vec<u8>,
    has_written: bool,
}

impl<S: Storage> StreamCheck<S> {
    /// Begins the check of the first `end` packets in the `directory` of `day`. Only a synced file is read from the
    /// disk: a direct read of another would force out its dirty pages, and delay its writer.
    pub fn new(
        directory: S,
        (day, session): (StreamDay, u32),
        end: Written,
        is_synced: bool,
        window: &mut Window<S::File>,
    ) -> Result<Self, StorageError> {
        window.open(if_exists(if is_synced {
            directory.open_to_read(&stream_name(session))
        } else {
            directory.open(&stream_name(session), WriteMode::Buffered)
        })?);
        Ok(Self {
            directory,
            day,
            session,
            end,
            verified: Prefix::default(),
            index: Vec::new(),
            unwritten: Vec::new(),
            has_written: false,
        })
    }

    /// Takes the intact packets at the start of `bytes` that continue the stream. Returns their length.
    fn take(&mut self, bytes: &[u8]) -> usize {
        let mut taken = 0;
        while self.verified.count < self.end.count
            && let Ok(Some(length)) = stored_length(self.session, self.verified.count + 1, &bytes[taken..])
            && self.verified.bytes + length as u64 <= self.end.bytes
        {
            if self.verified.count.is_multiple_of(STREAM_INDEX_INTERVAL) {
                self.index.extend(self.verified.index_entry(self.session));
            }
            self.verified.extend(&bytes[taken..taken + length]);
            taken += length;
        }
        taken
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        if !self.unwritten.is_empty() {
            let offset = self.verified.bytes - self.unwritten.len() as u64;
            let files = create_files(&self.directory, self.session)?;
            write_tolerant(&files.stream, offset, &self.unwritten)?;
            self.unwritten.clear();
            self.has_written = true;
        }
        Ok(())
    }

    fn finish(&self) -> Result<Step, StorageError> {
        let index = self.directory.open(&index_name(self.session), WriteMode::Buffered);
        let mut found = vec![0; self.index.len()];
        let length = if_exists(index)?.map_or(Ok(0), |file| read_tolerant(&file, 0, &mut found))?;
        if !self.has_written && found[..length] == self.index {
            return Ok(Step::Intact);
        }
        let files = create_files(&self.directory, self.session)?;
        write_tolerant(&files.index, 0, &self.index)?;
        files.stream.sync()?;
        files.index.sync()?;
        self.directory.sync_directory()?;
        Ok(Step::Repaired)
    }
}

impl<S: Storage> Check<S> for StreamCheck<S> {
    fn step(&mut self, window: &mut Window<S::File>, remote: &mut Remote) -> Result<Step, RepairError> {
        self.flush()?;
        let taken = self.take(window.get(self.verified.bytes, STREAM_PACKET_LENGTH_MAX)?);
        if self.verified.count == self.end.count {
            return Ok(self.finish()?);
        }
        if taken != 0 {
            return Ok(Step::Continue);
        }
        let day = self.day;
        let session = self.session;
        let name = FileName::Stream { day, session };
        let bytes = match remote.get(name, self.verified.bytes, STREAM_PACKET_LENGTH_MAX) {
            Ok(bytes) => bytes,
            Err(chunk) => return Ok(Step::Fetch(chunk)),
        };
        let taken = self.take(bytes);
        self.unwritten.extend_from_slice(&bytes[..taken]);
        Ok(match taken {
            0 => Step::SourceFailed(NO_COPY),
            _ => Step::Continue,
        })
    }

    fn progress(&self) -> u64 {
        self.verified.bytes
    }

    fn missing(&mut self, _: &mut Window<S::File>) -> String {
        let first = self.verified.count + 1;
        let last = self.end.count;
        let of_day = if self.day.is_rolled() { " of that day" } else { "" };
        format!("messages {first} to {last}{of_day} cannot be replayed to the session")
    }

    fn handle_packet(&mut self, number: u64, packet: &[u8]) {
        if number == self.verified.count + 1 {
            let stored = [packet, &checksum(self.session, number, packet)].concat();
            let taken = self.take(&stored);
            self.unwritten.extend_from_slice(&stored[..taken]);
        }
    }
}
