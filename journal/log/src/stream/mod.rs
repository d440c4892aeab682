//! Stream files: all messages to each session on one trading day, so that a client can request any
//! of them again.
//!
//! Each file counts its packets from 1. After a roll, message numbers continue: packet *n* of a file is
//! message [`StreamMark::before`] + *n* of the stream.
//!
//! A replay of the log rebuilds them. So they are never synced, and recovery of the journal never
//! needs them. There is one writer, and a reader never sees an incomplete packet. The layout is in
//! docs/reference/journal-format.md, "Stream files".

mod day;
mod ended;
mod mark;
mod prefix;
mod progress;
mod reader;
mod verify;
mod writer;

pub use day::StreamDay;
pub use ended::{DayEnd, SealProgress};
pub use mark::{StreamMark, StreamMarks};
pub(crate) use prefix::Prefix;
pub use prefix::Written;
pub use progress::StreamProgress;
pub use reader::{StreamRead, StreamReader};
pub use verify::{StreamScan, intact_length, matches_mark, truncate_to_mark};
pub(crate) use writer::create_files;
pub use writer::{Appended, Begin, StreamOptions, StreamSlot, StreamWriter};

use crate::storage::{Storage, StorageError, StorageFile, WriteMode, read_tolerant};
use prefix::IndexEntry;
use thiserror::Error;

/// Length of the longest packet in a file: length field, type, payload and checksum.
pub const STREAM_PACKET_LENGTH_MAX: usize = 4096;
/// In the files a checksum follows each packet. It is not sent.
const CHECKSUM_LENGTH: usize = 4;
/// The index has one entry for this number of packets.
pub const STREAM_INDEX_INTERVAL: u64 = 64;
/// Session ids are below this number: they have 24 bits. No table is allocated for all of them.
pub const STREAM_SESSIONS_MAX: usize = 1 << 24;
const INDEX_ENTRY_LENGTH: u64 = 16;
/// Length field and packet type.
const PACKET_OVERHEAD: usize = 3;
const SEQUENCED_DATA: u8 = b'S';

/// An error while writing or reading stream files.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum StreamError {
    /// No trading day has begun, or the slot is not one of this day.
    #[error("no trading session is open for streams")]
    NoDay,
    /// The session has no stream on this day.
    #[error("session {session} has no stream")]
    UnknownSession {
        /// The session id.
        session: u32,
    },
    /// A packet number was skipped.
    #[error("stream of session {session}: packet {number} follows {last}: a gap")]
    Gap {
        /// The session id.
        session: u32,
        /// Number of the stream's last packet.
        last: u64,
        /// Number of the rejected packet.
        number: u64,
    },
    /// The bytes are not one SoupBinTCP Sequenced Data packet within the length limit.
    #[error("stream of session {session}: not a sequenced data packet of at most 4092 bytes")]
    Packet {
        /// The session id.
        session: u32,
    },
    /// The stream or its index fails verification.
    #[error("stream of session {session} is damaged at offset {offset}")]
    Damaged {
        /// The session id.
        session: u32,
        /// Byte offset in the stream file.
        offset: u64,
    },
    /// Another trading day has begun since the reader was created.
    #[error("this reader's trading session has ended")]
    DayOver,
    /// The read buffer is shorter than [`STREAM_PACKET_LENGTH_MAX`].
    #[error("the target of a stream read holds fewer than {STREAM_PACKET_LENGTH_MAX} bytes")]
    TargetTooSmall,
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Name of a session's stream file in the directory of a day.
pub fn stream_name(session: u32) -> String {
    format!("{session}.stream")
}

/// Name of the index of a session's stream file. If it is missing, it is rebuilt from the whole stream.
pub fn index_name(session: u32) -> String {
    format!("{session}.index")
}

/// Checksum of a packet, seeded with its session and number, so that it does not match in another
/// file or at another number.
#[inline]
pub(crate) fn checksum(session: u32, number: u64, packet: &[u8]) -> [u8; CHECKSUM_LENGTH] {
    let seed = session.wrapping_mul(0x9E37_79B9) ^ number as u32;
    crc32c::crc32c_append(seed, packet).to_le_bytes()
}

/// Length of the packet at the start of `bytes`, without its checksum; `None` if the packet is not complete.
#[inline]
fn packet_length(bytes: &[u8]) -> Result<Option<usize>, ()> {
    let Some(prefix) = bytes.get(..PACKET_OVERHEAD) else {
        return Ok(None);
    };
    let length = 2 + usize::from(u16::from_be_bytes([prefix[0], prefix[1]]));
    let legal = (PACKET_OVERHEAD..=STREAM_PACKET_LENGTH_MAX - CHECKSUM_LENGTH).contains(&length);
    if !legal || prefix[2] != SEQUENCED_DATA {
        return Err(());
    }
    Ok((bytes.len() >= length).then_some(length))
}

/// Length of packet `number` of a file with its checksum, which must match; `None` if the packet is not complete.
pub(crate) fn stored_length(session: u32, number: u64, bytes: &[u8]) -> Result<Option<usize>, ()> {
    let Some(length) = packet_length(bytes)? else {
        return Ok(None);
    };
    let Some(stored) = bytes[length..].first_chunk::<CHECKSUM_LENGTH>() else {
        return Ok(None);
    };
    if *stored == checksum(session, number, &bytes[..length]) { Ok(Some(length + CHECKSUM_LENGTH)) } else { Err(()) }
}

/// Removes the checksums from whole packets, which [`whole_packets`] has checked. Returns the length of the rest.
fn remove_checksums(bytes: &mut [u8]) -> usize {
    let mut from = 0;
    let mut to = 0;
    while let Ok(Some(length)) = packet_length(&bytes[from..]) {
        bytes.copy_within(from..from + length, to);
        from += length + CHECKSUM_LENGTH;
        to += length;
    }
    to
}

/// A session's two open files.
#[derive(Debug)]
pub(crate) struct StreamFiles<F> {
    pub stream: F,
    pub index: F,
}

impl<F: StorageFile> StreamFiles<F> {
    fn open<S: Storage<File = F>>(storage: &S, session: u32) -> Result<Self, StorageError> {
        Ok(Self {
            stream: storage.open(&stream_name(session), WriteMode::Buffered)?,
            index: storage.open(&index_name(session), WriteMode::Buffered)?,
        })
    }

    /// Reads an entry of the index. `None` if it is missing or damaged.
    fn index_entry(&self, session: u32, number: u64) -> Result<Option<Prefix>, StorageError> {
        let mut entry = IndexEntry::default();
        let found = read_tolerant(&self.index, number.saturating_mul(INDEX_ENTRY_LENGTH), &mut entry)?;
        Ok(Prefix::of_index_entry(session, number, &entry).filter(|_| found == entry.len()))
    }

    /// Finds what lies before packet `number`, which begins before `end`, with the index and at most 63 further
    /// steps. `scratch` must be large enough for a packet.
    fn locate(&self, session: u32, number: u64, end: u64, scratch: &mut [u8]) -> Result<Prefix, StreamError> {
        let damaged = |offset| StreamError::Damaged { session, offset };
        let indexed = self.index_entry(session, (number - 1) / STREAM_INDEX_INTERVAL)?;
        let indexed = indexed.filter(|it| it.bytes <= end).ok_or(damaged(end))?;
        let before = self.pass(session, indexed, end, number - 1, scratch)?;
        if before.count == number - 1 { Ok(before) } else { Err(damaged(before.bytes)) }
    }

    /// Extends `prefix` over verified, whole packets before the offset `end`, until it has `count`.
    fn pass(
        &self,
        session: u32,
        mut prefix: Prefix,
        end: u64,
        count: u64,
        scratch: &mut [u8],
    ) -> Result<Prefix, StreamError> {
        while prefix.count < count && prefix.bytes < end {
            let limit = scratch.len().min((end - prefix.bytes) as usize);
            let read = read_tolerant(&self.stream, prefix.bytes, &mut scratch[..limit])?;
            let first = (session, prefix.count + 1);
            let most = count - prefix.count;
            let (packets, length) = whole_packets(first, prefix.bytes, &scratch[..read], most)?;
            if packets == 0 {
                break;
            }
            prefix.extend(&scratch[..length]);
        }
        Ok(prefix)
    }
}

/// Checks the packets at the start of `bytes`, of which the first has the number `first`. Returns how many whole
/// packets there are, at most `count`, and their length in the file.
fn whole_packets(
    (session, first): (u32, u64),
    offset: u64,
    bytes: &[u8],
    count: u64,
) -> Result<(u64, usize), StreamError> {
    let mut packets = 0;
    let mut length = 0;
    while packets < count {
        match stored_length(session, first + packets, &bytes[length..]) {
            Ok(Some(packet)) => {
                packets += 1;
                length += packet;
            }
            Ok(None) => break,
            Err(()) => {
                return Err(StreamError::Damaged { session, offset: offset + length as u64 });
            }
        }
    }
    Ok((packets, length))
}

#[cfg(test)]
mod tests;
