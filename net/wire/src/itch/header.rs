//! The header that follows the type byte of every ITCH message.

use crate::Field;

/// The fields that every message has: instrument, tracking number and time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Header {
    /// Stock Locate: the instrument's code for the day; 0 if the message is not about an
    /// instrument.
    pub locate: u16,
    /// Tracking Number, for the sender's internal use.
    pub tracking: u16,
    /// ns since midnight; 48 bits on the wire.
    pub time_ns: u64,
}

const TIME_WIDTH: usize = 6;

impl Field for Header {
    const WIDTH: usize = 4 + TIME_WIDTH;

    #[inline(always)]
    fn read(bytes: &[u8]) -> Self {
        let mut time = [0; 8];
        time[8 - TIME_WIDTH..].copy_from_slice(&bytes[4..Self::WIDTH]);
        Self { locate: u16::read(&bytes[..2]), tracking: u16::read(&bytes[2..4]), time_ns: u64::from_be_bytes(time) }
    }

    #[inline(always)]
    fn write(self, out: &mut [u8]) {
        self.locate.write(&mut out[..2]);
        self.tracking.write(&mut out[2..4]);
        out[4..].copy_from_slice(&self.time_ns.to_be_bytes()[8 - TIME_WIDTH..]);
    }
}
