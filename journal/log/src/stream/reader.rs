//! Reads whole packets of one stream from any packet of its file, for retransmission to a client.

use super::{
    STREAM_PACKET_LENGTH_MAX, StreamError, StreamFiles, StreamMark, StreamProgress, Written, remove_checksums,
    whole_packets,
};
use crate::storage::{Storage, StorageFile, read_tolerant};
use std::sync::Arc;

/// The result of a read: whole packets at the start of the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamRead {
    /// Number of the first packet.
    pub first: u64,
    /// The number of packets.
    pub count: u64,
    /// Length in bytes, without checksums.
    pub length: usize,
}

#[derive(Debug)]
enum Extent {
    /// The writer in this process publishes the extent.
    Live { progress: Arc<StreamProgress>, day: u64 },
    /// The day is over, and this much was written.
    Ended(Written),
    /// There is no writer: all complete packets in the files count.
    Files,
}

/// Reads one session's stream. It keeps two descriptors open: create one for each client that needs
/// a replay, and drop it when the client has caught up.
#[derive(Debug)]
pub struct StreamReader<S: Storage> {
    session: u32,
    files: StreamFiles<S::File>,
    extent: Extent,
    /// The number after the last packet read, and its offset.
    next: (u64, u64),
}

impl<S: Storage> StreamReader<S> {
    /// Reads what the writer has written so far.
    pub fn live(directory: &S, session: u32, progress: Arc<StreamProgress>) -> Result<Self, StreamError> {
        let day = progress.day();
        let extent = Extent::Live { progress, day };
        Ok(Self { session, files: StreamFiles::open(directory, session)?, extent, next: (1, 0) })
    }

    /// Reads the file of a day that is over.
    pub fn ended(directory: &S, session: u32, mark: &StreamMark) -> Result<Self, StreamError> {
        let count = mark.packets;
        let bytes = mark.stored_length();
        Ok(Self { extent: Extent::Ended(Written { count, bytes }), ..Self::of_files(directory, session)? })
    }

    /// Reads files without a writer.
    pub fn of_files(directory: &S, session: u32) -> Result<Self, StreamError> {
        let files = StreamFiles::open(directory, session)?;
        Ok(Self { session, files, extent: Extent::Files, next: (1, 0) })
    }

    /// What can be read. Without a writer the count is unknown, and the highest value is returned.
    pub fn written(&self) -> Result<Written, StreamError> {
        match &self.extent {
            Extent::Live { progress, day } => progress.written(self.session, *day).ok_or(StreamError::DayOver),
            Extent::Ended(written) => Ok(*written),
            Extent::Files => Ok(Written { count: u64::MAX, bytes: self.files.stream.length()? }),
        }
    }

    /// Fills `target` with whole packets from `number` on (from 1), as many as exist and fit. Every packet is checked,
    /// so damage is an error and is never returned.
    ///
    /// If there is no such packet yet, `count` is 0. `target` must have at least [`STREAM_PACKET_LENGTH_MAX`] bytes.
    ///
    /// A reader from [`Self::of_files`] cannot tell damage on the way to packet `number` from the end of the stream,
    /// and returns a `count` of 0 for both.
    pub fn read(&mut self, number: u64, target: &mut [u8]) -> Result<StreamRead, StreamError> {
        if target.len() < STREAM_PACKET_LENGTH_MAX {
            return Err(StreamError::TargetTooSmall);
        }
        let written = self.written()?;
        let number = number.max(1);
        let nothing = StreamRead { first: number, count: 0, length: 0 };
        if number > written.count || written.bytes == 0 {
            return Ok(nothing);
        }
        let offset = if number == self.next.0 {
            self.next.1
        } else {
            match (self.files.locate(self.session, number, written.bytes, target), &self.extent) {
                // Without a writer, the number of packets in the file is unknown.
                (Err(StreamError::Damaged { .. }), Extent::Files) => return Ok(nothing),
                (located, _) => located?.bytes,
            }
        };
        let limit = target.len().min(written.bytes.saturating_sub(offset) as usize);
        let read = read_tolerant(&self.files.stream, offset, &mut target[..limit])?;
        let most = written.count - number + 1;
        let first = (self.session, number);
        let (count, length) = whole_packets(first, offset, &target[..read], most)?;
        if count == 0 && !matches!(self.extent, Extent::Files) {
            // The writer has written this packet, but the file ends before it does.
            let session = self.session;
            return Err(StreamError::Damaged { session, offset });
        }
        self.next = (number + count, offset + length as u64);
        Ok(StreamRead { first: number, count, length: remove_checksums(&mut target[..length]) })
    }
}
