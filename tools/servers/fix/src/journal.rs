//! The records from which a user's state is rebuilt after a crash: the inputs that have changed it since its
//! checkpoint.
//!
//! ```text
//! block    length u32 | CRC-32C u32 | records                                      (integers are little-endian)
//! record   kind u8 | last outbound MsgSeqNum u64 | time u64 | value u64 | length u32 | payload
//! ```
//! A block is complete or ignored, and is written before any byte that its records have caused.

const BLOCK_HEADER_LENGTH: usize = 8;

/// What a record's value and payload are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A FIX request. The value is the time for which it has waited, in ns.
    Request,
    /// An OUCH message. The value is its sequence number.
    Response,
    /// Any other input of the orders, as JSON.
    Event,
    /// An outbound message that no other record causes.
    Stored,
    /// The sequence numbers have restarted; the value is the Logon's SendingTime.
    Restart,
    /// Unconfirmed fills were sent again under new numbers.
    Repeat,
    /// The next inbound number, and the rest of [`Numbers`](crate::session::Numbers).
    Numbers,
}

#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pub kind: Kind,
    /// The last outbound MsgSeqNum before the record takes effect. Session-level messages consume numbers without a
    /// record.
    pub last_outbound: u64,
    pub unix_ns: u64,
    pub value: u64,
    pub payload: &'a [u8],
}

/// The block that is being filled.
#[derive(Debug, Default)]
pub struct Block(Vec<u8>);

impl Block {
    pub fn push(&mut self, record: &Record) {
        if self.0.is_empty() {
            self.0.resize(BLOCK_HEADER_LENGTH, 0);
        }
        self.0.push(record.kind as u8);
        for word in [record.last_outbound, record.unix_ns, record.value] {
            self.0.extend_from_slice(&word.to_le_bytes());
        }
        self.0.extend_from_slice(&(record.payload.len() as u32).to_le_bytes());
        self.0.extend_from_slice(record.payload);
    }

    /// Passes the block to `write` unless it is empty, and begins the next one.
    pub fn flush(&mut self, write: impl FnOnce(&[u8])) {
        if let Some((header, records)) = self.0.split_first_chunk_mut::<BLOCK_HEADER_LENGTH>() {
            header[..4].copy_from_slice(&(records.len() as u32).to_le_bytes());
            header[4..].copy_from_slice(&crc32c::crc32c(records).to_le_bytes());
            write(&self.0);
            self.0.clear();
        }
    }
}

/// Passes on the records of all complete blocks. Returns false at a damaged block; a crash can only truncate the last.
pub fn read(mut bytes: &[u8], mut handle: impl FnMut(&Record)) -> bool {
    while let Some(length) = take(&mut bytes).map(u32::from_le_bytes)
        && let Some(checksum) = take(&mut bytes).map(u32::from_le_bytes)
        && let Some(mut records) = bytes.split_off(..length as usize)
    {
        if records.is_empty() || crc32c::crc32c(records) != checksum {
            return false;
        }
        while !records.is_empty() {
            let Some(record) = take_record(&mut records) else { return false };
            handle(&record);
        }
    }
    true
}

fn take_record<'a>(bytes: &mut &'a [u8]) -> Option<Record<'a>> {
    use Kind::*;
    let [code] = take(bytes)?;
    let kind = [Request, Response, Event, Stored, Restart, Repeat, Numbers].into_iter().find(|it| *it as u8 == code)?;
    let last_outbound = u64::from_le_bytes(take(bytes)?);
    let unix_ns = u64::from_le_bytes(take(bytes)?);
    let value = u64::from_le_bytes(take(bytes)?);
    let length = u32::from_le_bytes(take(bytes)?);
    Some(Record { kind, last_outbound, unix_ns, value, payload: bytes.split_off(..length as usize)? })
}

/// Removes `N` bytes from the front.
pub fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
