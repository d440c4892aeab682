//! All the state of the feed that the state machine does not have: the day, and how far each stream has come.
//!
//! ```text
//! checkpoint: u8 flags | session name 10 | u32 date | u64 midnight | u32 number of marks | marks, by stream id
//! mark:       u32 stream id | u64 message count | u64 checksum
//! flags:      1 a day has begun | 2 it began with a roll | 4 its session is open
//! ```
//! Integers are little-endian. Only streams that have a message have a mark.

use std::collections::BTreeMap;
use thiserror::Error;

const HAS_DAY: u8 = 1;
const IS_ROLLED: u8 = 2;
const IS_OPEN: u8 = 4;

/// A numbered stream of a trading session: [`Self::ITCH`], or the id of a drop copy session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u32);

impl StreamId {
    /// The public market data.
    pub const ITCH: Self = Self(0);
}

/// A trading day of a trading session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FeedDay {
    /// Padded left with spaces, as in SoupBinTCP.
    pub session_name: [u8; 10],
    /// YYYYMMDD.
    pub date: u32,
    /// The origin of timestamps, in ns since the Unix epoch.
    pub midnight: u64,
    /// True if the day began with a roll, so that the session and its numbers continue.
    pub is_rolled: bool,
}

impl FeedDay {
    /// The session name without padding; empty if it is not UTF-8.
    pub fn session(&self) -> &str {
        str::from_utf8(self.session_name.trim_ascii()).unwrap_or_default()
    }
}

/// How far a stream has come in its session. The default is a stream without messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mark {
    /// The number of the last message.
    pub count: u64,
    /// Of all messages so far. It detects faults, not forgery.
    pub checksum: u64,
}

impl Mark {
    /// Advances the mark over the next message.
    #[inline(always)]
    pub fn add(&mut self, message: &[u8]) {
        let (words, rest) = message.as_chunks::<8>();
        let mut checksum = self.checksum;
        for word in words {
            checksum = mix(checksum, u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        last[7] = message.len() as u8;
        self.checksum = mix(checksum, u64::from_le_bytes(last));
        self.count += 1;
    }
}

/// A bijection in each argument, so a single wrong word always changes the result, and the difference persists.
#[inline(always)]
fn mix(checksum: u64, word: u64) -> u64 {
    let product = (checksum ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    product.rotate_left(29)
}

/// Bytes that [`Checkpoint::encode`] cannot have written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("invalid feed checkpoint: {0}")]
pub struct CheckpointError(&'static str);

/// The feed's position between two batches. The default is that of an empty log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The current day, or the last one if the session has ended. `None` before the first.
    pub day: Option<FeedDay>,
    /// False once the session has ended. Its marks stay until the next one begins.
    pub is_open: bool,
    itch: Mark,
    drop_copies: BTreeMap<StreamId, Mark>,
}

impl Checkpoint {
    pub fn mark(&self, stream: StreamId) -> Mark {
        match stream {
            StreamId::ITCH => self.itch,
            _ => self.drop_copies.get(&stream).copied().unwrap_or_default(),
        }
    }

    /// The streams that have messages, by id.
    pub fn marks(&self) -> impl Iterator<Item = (StreamId, Mark)> + '_ {
        let drop_copies = self.drop_copies.iter().map(|(id, mark)| (*id, *mark));
        let itch = (self.itch.count != 0).then_some((StreamId::ITCH, self.itch));
        itch.into_iter().chain(drop_copies)
    }

    /// Advances a stream's mark over its next message, and returns the new mark.
    #[inline(always)]
    pub fn add(&mut self, stream: StreamId, message: &[u8]) -> Mark {
        let mark = match stream {
            StreamId::ITCH => &mut self.itch,
            _ => self.drop_copies.entry(stream).or_default(),
        };
        mark.add(message);
        *mark
    }

    /// Begins a day. Unless it has rolled, all streams begin again.
    pub fn begin_day(&mut self, day: &FeedDay) {
        if !day.is_rolled {
            *self = Self::default();
        }
        self.day = Some(*day);
        self.is_open = true;
    }

    /// One number for the session name and all marks. It is equal on nodes that have applied the same batches.
    pub fn checksum(&self) -> u64 {
        let mut name = Mark::default();
        name.add(&self.day.unwrap_or_default().session_name);
        let words = self.marks().flat_map(|(id, mark)| [id.0.into(), mark.count, mark.checksum]);
        words.fold(name.checksum, mix)
    }

    pub fn encode(&self) -> Vec<u8> {
        let day = self.day.unwrap_or_default();
        let flags = (u8::from(self.day.is_some()) * HAS_DAY)
            | (u8::from(day.is_rolled) * IS_ROLLED)
            | (u8::from(self.is_open) * IS_OPEN);
        let mut out = vec![flags];
        out.extend(day.session_name);
        out.extend(day.date.to_le_bytes());
        out.extend(day.midnight.to_le_bytes());
        out.extend((self.marks().count() as u32).to_le_bytes());
        for (stream, mark) in self.marks() {
            out.extend(stream.0.to_le_bytes());
            out.extend(mark.count.to_le_bytes());
            out.extend(mark.checksum.to_le_bytes());
        }
        out
    }

    /// The inverse of [`Self::encode`]. Accepts any bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, CheckpointError> {
        let rest = &mut &*bytes;
        let [flags] = take(rest)?;
        let day = FeedDay {
            session_name: take(rest)?,
            date: u32::from_le_bytes(take(rest)?),
            midnight: u64::from_le_bytes(take(rest)?),
            is_rolled: flags & IS_ROLLED != 0,
        };
        let mut checkpoint =
            Self { day: (flags & HAS_DAY != 0).then_some(day), is_open: flags & IS_OPEN != 0, ..Self::default() };
        for _ in 0..u32::from_le_bytes(take(rest)?) {
            let stream = StreamId(u32::from_le_bytes(take(rest)?));
            let mark = Mark { count: u64::from_le_bytes(take(rest)?), checksum: u64::from_le_bytes(take(rest)?) };
            if !(1..=i64::MAX as u64).contains(&mark.count) {
                return Err(CheckpointError("a message count is out of range"));
            }
            match stream {
                StreamId::ITCH => checkpoint.itch = mark,
                _ => drop(checkpoint.drop_copies.insert(stream, mark)),
            }
        }
        if checkpoint.encode() != bytes {
            return Err(CheckpointError("it has unknown flags, unordered marks or trailing bytes"));
        }
        Ok(checkpoint)
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], CheckpointError> {
    let (taken, rest) = bytes.split_first_chunk().ok_or(CheckpointError("it is truncated"))?;
    *bytes = rest;
    Ok(*taken)
}
