//! OUCH parse errors.

use thiserror::Error;

/// Why a payload is not an OUCH message. The venue sends the error to the client in a debug packet
/// and closes the connection (`docs/reference/wire-protocol.md`, "Messages").
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum OuchError {
    /// The payload has no bytes.
    #[error("empty message; an OUCH message has at least its type")]
    Empty,
    /// The first byte is not a message type of this direction.
    #[error("unknown OUCH message type {0:#04x}")]
    UnknownType(u8),
    /// The payload is shorter than the fixed part, or has trailing bytes that cannot be an
    /// appendage.
    #[error("OUCH message '{}' of {length} bytes; its fixed part has {fixed}", char::from(*.message))]
    Length {
        /// The type byte.
        message: u8,
        /// The payload's length in bytes.
        length: usize,
        /// Length in the size table. If the appendage's length field is always present, it is included.
        fixed: usize,
    },
    /// The appendage length field does not match the bytes that follow it.
    #[error(
        "OUCH message '{}' announces {announced} bytes of options and has {present}",
        char::from(*.message)
    )]
    AppendageLength {
        /// The type byte.
        message: u8,
        /// The value of the length field.
        announced: usize,
        /// The number of bytes after the length field.
        present: usize,
    },
    /// The appendage exceeds [`APPENDAGE_LENGTH_MAX`](super::APPENDAGE_LENGTH_MAX).
    #[error(
        "OUCH message '{}' has {length} bytes of options; the limit is {length_max}",
        char::from(*.message)
    )]
    AppendageTooLong {
        /// The type byte.
        message: u8,
        /// The appendage's length in bytes.
        length: usize,
        /// The limit in bytes.
        length_max: usize,
    },
    /// An element has length 0 or extends past the appendage.
    #[error(
        "OUCH message '{}': the option at byte {offset} of the options has invalid length {length}",
        char::from(*.message)
    )]
    Element {
        /// The type byte.
        message: u8,
        /// The element's offset within the appendage.
        offset: usize,
        /// The element's length byte.
        length: u8,
    },
}
