//! Copies packets for tcpdump and Wireshark, which cannot see them on the NIC. Records have the format of a
//! pcap file:
//!
//! ```text
//! file:   u32 0xa1b2c3d4 · u16 2 · u16 4 · u32 0 · u32 0 · u32 longest packet · u32 1 (Ethernet), then records
//! record: u32 seconds since 1970 · u32 microseconds · u32 length · u32 length · the packet
//! ```
//! All numbers are little-endian.

use std::time::SystemTime;

use crate::kernel::queue;

/// Memory for the packets between two requests.
pub(crate) const CAPTURE_BYTES: usize = 1024 * 1024;
/// A capture stops if its packets are not fetched for this long.
const TIMEOUT_US: u64 = 5_000_000;

/// The first bytes of a pcap file, before its records.
#[must_use]
pub fn pcap_header() -> [u8; 24] {
    const ETHERNET: u32 = 1;
    let mut header = [0; 24];
    header[0..4].copy_from_slice(&0xa1b2_c3d4u32.to_le_bytes());
    header[4..6].copy_from_slice(&2u16.to_le_bytes());
    header[6..8].copy_from_slice(&4u16.to_le_bytes());
    header[16..20].copy_from_slice(&(queue::FRAME_BYTES as u32).to_le_bytes());
    header[20..24].copy_from_slice(&ETHERNET.to_le_bytes());
    header
}

/// The packets that user space received and sent since the last request. Without a capture this costs one comparison
/// for each packet.
#[derive(Debug)]
pub(crate) struct Capture {
    /// Time of the driver's start, in microseconds since 1970.
    started_at: u64,
    records: Vec<u8>,
    missed: u64,
    /// The capture ends at this time. 0 if there is none.
    until: u64,
}

impl Capture {
    pub(crate) fn new() -> Self {
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        Self {
            started_at: since_1970.map_or(0, |time| time.as_micros() as u64),
            records: Vec::new(),
            missed: 0,
            until: 0,
        }
    }

    /// Copies a packet, if there is a capture. `now` is in microseconds since the start.
    #[inline]
    pub(crate) fn add(&mut self, packet: &[u8], now: u64) {
        if now < self.until {
            self.copy(packet, now);
        }
    }

    #[cold]
    fn copy(&mut self, packet: &[u8], now: u64) {
        const RECORD_BYTES: usize = 16;
        if self.records.capacity() - self.records.len() < RECORD_BYTES + packet.len() {
            self.missed += 1;
            return;
        }
        let at = self.started_at + now;
        let seconds = at / 1_000_000;
        let rest = at % 1_000_000;
        let length = packet.len() as u32;
        for number in [seconds as u32, rest as u32, length, length] {
            self.records.extend_from_slice(&number.to_le_bytes());
        }
        self.records.extend_from_slice(packet);
    }

    /// Continues for some seconds with the memory of `records`, which must be empty. Leaves the packets since the last
    /// request there, and returns how many were dropped because the buffer was full.
    pub(crate) fn exchange(&mut self, records: &mut Vec<u8>, now: u64) -> u64 {
        if now >= self.until {
            self.records.clear();
            self.missed = 0;
        }
        self.until = now + TIMEOUT_US;
        std::mem::swap(&mut self.records, records);
        std::mem::take(&mut self.missed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn captures_until_timeout_and_counts_dropped_packets() {
        let mut capture = Capture::new();
        capture.started_at = 7_000_000;
        capture.add(b"before", 1);
        let mut records = Vec::with_capacity(40);
        assert_eq!(capture.exchange(&mut records, 2), 0);
        assert!(records.is_empty());
        capture.add(b"first", 3);
        capture.add(b"exceeds a buffer", 4);
        let mut next = Vec::with_capacity(40);
        assert_eq!(capture.exchange(&mut next, 5), 1);
        let header = [7, 0, 0, 0, 3, 0, 0, 0, 5, 0, 0, 0, 5, 0, 0, 0];
        assert_eq!(next, [&header[..], b"first"].concat());
        capture.add(b"old", 6);
        let much_later = 6 + TIMEOUT_US;
        capture.add(b"not fetched", much_later);
        let mut new = Vec::with_capacity(40);
        assert_eq!(capture.exchange(&mut new, much_later), 0);
        assert!(new.is_empty(), "a new capture starts empty");
    }
}
