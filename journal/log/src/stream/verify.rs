//! Checks that a stream file begins with the packets that its mark describes, and truncates it to them.

use super::prefix::Prefix;
use super::writer::{create_files, repair, verify_end};
use super::{StreamError, StreamMark, stream_name, whole_packets};
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, read_tolerant};

/// Bytes read at a time when a file is checked.
const READ_LENGTH: usize = 1 << 20;

/// Verifies a whole stream file incrementally, and compares it with the day's mark.
#[derive(Debug)]
pub struct StreamScan {
    pub(super) session: u32,
    expected: StreamMark,
    has_checksum: bool,
    done: Prefix,
}

impl StreamScan {
    /// `has_checksum`: whether the checksum of the mark is set.
    pub fn new(session: u32, expected: StreamMark, has_checksum: bool) -> Self {
        Self { session, expected, has_checksum, done: Prefix::default() }
    }

    /// The checksum of the packets that were verified so far.
    pub fn checksum(&self) -> u32 {
        self.done.sum
    }

    /// Reads as much as `buffer` holds, at least one packet. Returns true at the end. Damage is an error.
    pub fn advance<S: Storage>(&mut self, directory: &S, buffer: &mut [u8]) -> Result<bool, StreamError> {
        let session = self.session;
        let offset = self.done.bytes;
        let damaged = StreamError::Damaged { session, offset };
        let end = self.expected.stored_length();
        if offset < end {
            let file = directory.open(&stream_name(session), WriteMode::Buffered)?;
            let limit = (buffer.len() as u64).min(end - offset) as usize;
            let read = read_tolerant(&file, offset, &mut buffer[..limit])?;
            let first = (session, self.done.count + 1);
            match whole_packets(first, offset, &buffer[..read], u64::MAX) {
                Ok((1.., length)) => self.done.extend(&buffer[..length]),
                _ => return Err(damaged),
            }
        }
        if self.done.bytes < end {
            return Ok(false);
        }
        let is_same = !self.has_checksum || self.done.sum == self.expected.checksum;
        if self.done.count != self.expected.packets || !is_same {
            return Err(damaged);
        }
        Ok(true)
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
    let mut scan = StreamScan::new(session, *mark, true);
    loop {
        match scan.advance(directory, &mut buffer) {
            Ok(false) => {}
            Ok(true) => return Ok(true),
            Err(StreamError::Damaged { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
}

/// Truncates the stream of a session to what the mark describes, and rebuilds its index from it. After a power loss,
/// later bytes and any index entry may have any value. Returns whether all packets of the mark are there and intact.
/// Call it before there is any reader.
pub fn truncate_to_mark<S: Storage>(directory: &S, session: u32, mark: &StreamMark) -> Result<bool, StreamError> {
    let files = create_files(directory, session)?;
    if files.stream.length()? > mark.stored_length() {
        files.stream.set_length(mark.stored_length())?;
    }
    files.index.set_length(0)?;
    let written = repair(&files, session)?;
    Ok((written.count, written.bytes) == (mark.packets, mark.stored_length()))
}

/// The offset at which the last intact packet of a session's stream ends. Unlike the file's length, no damage raises
/// it. It reads only the end of the stream, unless its index is missing or wrong.
pub fn intact_length<S: Storage>(directory: &S, session: u32) -> Result<u64, StreamError> {
    let end = verify_end(&create_files(directory, session)?, session)?;
    Ok(end.verified.bytes)
}
