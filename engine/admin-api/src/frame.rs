//! Frames of the admin protocol: `u32 length, little-endian · that many bytes of JSON`.
//!
//! The reader does no I/O and accepts input split at any point. An oversized length is rejected
//! before its payload is buffered.

use thiserror::Error;

/// Maximum request length, in bytes of JSON.
pub const REQUEST_LENGTH_MAX: usize = 64 << 10;
/// Maximum response length, in bytes of JSON.
pub const RESPONSE_LENGTH_MAX: usize = 4 << 20;
const LENGTH_BYTES: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("frame of {length} bytes exceeds the limit of {max}")]
pub struct FrameTooLong {
    pub length: usize,
    pub max: usize,
}

/// Reassembles frames from a byte stream.
#[derive(Debug)]
pub struct FrameReader {
    bytes: Vec<u8>,
    length_max: usize,
}

impl FrameReader {
    pub fn new(length_max: usize) -> Self {
        Self { bytes: Vec::new(), length_max }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Number of buffered bytes: at most one frame plus one read.
    pub fn buffered_len(&self) -> usize {
        self.bytes.len()
    }

    /// The content of the next complete frame.
    pub fn next_frame(&mut self) -> Result<Option<Vec<u8>>, FrameTooLong> {
        let Some((prefix, rest)) = self.bytes.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*prefix) as usize;
        if length > self.length_max {
            return Err(FrameTooLong { length, max: self.length_max });
        }
        if rest.len() < length {
            return Ok(None);
        }
        let frame = rest[..length].to_vec();
        self.bytes.drain(..LENGTH_BYTES + length);
        Ok(Some(frame))
    }
}

/// Appends a frame.
pub fn write_frame(out: &mut Vec<u8>, content: &[u8]) {
    out.extend_from_slice(&(content.len() as u32).to_le_bytes());
    out.extend_from_slice(content);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// The same frames come out however the bytes are split.
        #[test]
        fn splits_do_not_matter(
            contents in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..50), 0..8),
            cuts in prop::collection::vec(1usize..20, 1..200),
        ) {
            let mut bytes = Vec::new();
            contents.iter().for_each(|content| write_frame(&mut bytes, content));
            let mut reader = FrameReader::new(64);
            let mut found = Vec::new();
            let mut rest = &bytes[..];
            for cut in cuts.iter().cycle() {
                let (now, later) = rest.split_at((*cut).min(rest.len()));
                reader.push(now);
                while let Some(frame) = reader.next_frame().unwrap() {
                    found.push(frame);
                }
                rest = later;
                if rest.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(found, contents);
            prop_assert_eq!(reader.buffered_len(), 0);
        }

        #[test]
        fn any_bytes_are_frames_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..500)) {
            let mut reader = FrameReader::new(100);
            reader.push(&bytes);
            while let Ok(Some(frame)) = reader.next_frame() {
                prop_assert!(frame.len() <= 100);
            }
        }
    }

    #[test]
    fn rejects_oversized_length_before_payload() {
        let mut reader = FrameReader::new(10);
        reader.push(&11u32.to_le_bytes());
        let refused = FrameTooLong { length: 11, max: 10 };
        assert_eq!(reader.next_frame(), Err(refused));
    }
}
