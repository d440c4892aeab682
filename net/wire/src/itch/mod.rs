//! Nasdaq TotalView-ITCH 5.0: validated views and encoders for every message.
//!
//! ```text
//! message: u8 type | u16 locate | u16 tracking number | u48 ns since midnight | fixed fields
//! ```
//! Integers are big-endian, text is padded right with spaces, and prices are in 1/10,000 unless the Stock
//! Directory states another scale ([`scale_field`]). In a file
//! (BinaryFILE), each message is prefixed with its length as a big-endian u16, and a length of zero
//! ends the file.
//!
//! Field names and letter codes follow the specification. The most common fields are:
//!
//! | field | meaning |
//! |---|---|
//! | `stock` | the symbol |
//! | `order_reference` | the id from Add Order, by which later messages refer to the order |
//! | `shares` | the quantity added, executed or cancelled by this message |
//! | `match_number` | the id of a trade, by which Broken Trade refers to it |
//!
//! A view guarantees a known type and the correct length, but does not validate field values.

mod codes;
mod header;
mod message;
mod messages;
mod snapshot;

pub use codes::{SystemCode, action_state, authenticity};
pub use header::Header;
pub use messages::*;
pub use snapshot::{
    Collars, EndOfSnapshot, ExtendedTerms, InstrumentReference, InstrumentReferenceView, TICK_BANDS, TickBands,
};

use lockstep_record::Scale;
use thiserror::Error;

// The first byte of a scale field.
const SIGNED: u8 = b'S';
const UNSIGNED: u8 = b'U';

/// The value of [`StockDirectory::etp_leverage`], which this venue uses for an instrument's scale. It is 1 for the
/// default scale without negative prices. Otherwise it has these bytes:
///
/// ```text
/// `S` if prices can be negative (two's complement), else `U` | price decimals | i8 quantity exponent | 0
/// ```
pub fn scale_field(scale: Scale, is_signed: bool) -> u32 {
    if scale == Scale::DEFAULT && !is_signed {
        return 1;
    }
    let [price_decimals, quantity_exponent] = scale.to_bytes();
    let sign = if is_signed { SIGNED } else { UNSIGNED };
    u32::from_be_bytes([sign, price_decimals, quantity_exponent, 0])
}

/// The inverse of [`scale_field`]: the scale, and whether prices can be negative. A leverage factor, as in Nasdaq's
/// own feed, means the default scale. `None` if the value is neither.
pub fn parse_scale_field(field: u32) -> Option<(Scale, bool)> {
    match field.to_be_bytes() {
        [0, ..] => Some((Scale::DEFAULT, false)),
        [sign @ (SIGNED | UNSIGNED), price_decimals, quantity_exponent, 0] => {
            Scale::from_bytes([price_decimals, quantity_exponent]).zip(Some(sign == SIGNED))
        }
        _ => None,
    }
}

/// Why bytes are not an ITCH message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ItchError {
    /// The input has no bytes.
    #[error("empty message; an ITCH message has at least its type")]
    Empty,
    /// The first byte is not an ITCH 5.0 message type.
    #[error("unknown ITCH message type {0:#04x}")]
    UnknownType(u8),
    /// The length differs from the fixed length of the message type.
    #[error("ITCH message '{}' of {length} bytes; it must have {expected}", char::from(*.message))]
    Length {
        /// The type byte.
        message: u8,
        /// The actual length in bytes.
        length: usize,
        /// The length in the specification.
        expected: usize,
    },
    /// End of Snapshot has no valid number.
    #[error("End of Snapshot: {0}")]
    Number(crate::soup::NumberError),
}
