//! A client's own name for an order, of up to 64 bytes.

use crate::{PartTag, Parts};
use core::fmt;

/// The value of the OUCH option LongClOrdID: any 1 to [`Self::LENGTH_MAX`] bytes, or [`Self::NONE`]. The venue stores
/// and repeats it, and never compares it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClientOrderId {
    length: u8,
    /// Zeros after `length`.
    bytes: [u8; Self::LENGTH_MAX],
}

impl ClientOrderId {
    /// In bytes.
    pub const LENGTH_MAX: usize = 64;
    /// No id. It has no bytes.
    pub const NONE: Self = Self { length: 0, bytes: [0; Self::LENGTH_MAX] };

    /// `None` unless `id` has 1 to [`Self::LENGTH_MAX`] bytes.
    pub fn new(id: impl AsRef<[u8]>) -> Option<Self> {
        let id = id.as_ref();
        if id.is_empty() || id.len() > Self::LENGTH_MAX {
            return None;
        }
        let mut bytes = [0; Self::LENGTH_MAX];
        bytes[..id.len()].copy_from_slice(id);
        Some(Self { length: id.len() as u8, bytes })
    }

    /// The id among the options of a request or an event, or [`Self::NONE`].
    #[inline]
    pub fn of_parts(parts: Parts<'_>) -> Self {
        parts.find(PartTag::LONG_CLIENT_ORDER_ID).and_then(|part| Self::new(part.value)).unwrap_or(Self::NONE)
    }

    /// Empty for [`Self::NONE`].
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    /// Whether it is [`Self::NONE`].
    #[inline]
    pub fn is_none(&self) -> bool {
        self.length == 0
    }

    /// The name of an order: this id, or else its OUCH ClOrdID without the padding.
    pub fn or<'a>(&'a self, short: &'a [u8; 14]) -> &'a [u8] {
        if self.is_none() { short.trim_ascii_end() } else { self.as_bytes() }
    }
}

impl Default for ClientOrderId {
    fn default() -> Self {
        Self::NONE
    }
}

impl fmt::Debug for ClientOrderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}
