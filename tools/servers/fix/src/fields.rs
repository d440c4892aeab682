//! Writes the fields of an outbound message. No value can break the framing, and nothing allocates per field.

use crate::time::format_timestamp;
use ironfix_tagvalue::{Encoder, SOH};
use std::fmt::Display;
use std::io::Write;

/// The message that is being encoded. Fields appear in the order of the calls.
#[derive(Debug, Default)]
pub struct Fields {
    encoder: Encoder,
    scratch: Vec<u8>,
}

impl Fields {
    /// Omits the field if `value` is empty, which FIX does not allow. The delimiter 0x01 becomes `?`.
    pub fn bytes(&mut self, tag: u32, value: impl AsRef<[u8]>) -> &mut Self {
        put(&mut self.encoder, tag, value.as_ref());
        self
    }

    /// For decimals and `format_args!`. Otherwise like [`Self::bytes`].
    pub fn display(&mut self, tag: u32, value: impl Display) -> &mut Self {
        self.scratch.clear();
        write!(self.scratch, "{value}").expect("a vector accepts every write");
        put(&mut self.encoder, tag, &self.scratch);
        self
    }

    pub fn uint(&mut self, tag: u32, value: impl Into<u64>) -> &mut Self {
        self.encoder.put_uint(tag, value.into());
        self
    }

    /// A field of one character.
    pub fn char(&mut self, tag: u32, value: u8) -> &mut Self {
        self.bytes(tag, [value])
    }

    pub fn timestamp(&mut self, tag: u32, unix_ns: u64) -> &mut Self {
        self.bytes(tag, format_timestamp(unix_ns))
    }

    pub(crate) fn clear(&mut self) -> &mut Self {
        self.encoder.clear();
        self
    }

    /// Adds BeginString, BodyLength and CheckSum.
    pub(crate) fn finish(&mut self) -> &[u8] {
        self.encoder.finish().expect("MsgType is first, values are sanitised, and no tag is a framing or data tag")
    }
}

fn put(encoder: &mut Encoder, tag: u32, value: &[u8]) {
    if value.contains(&SOH) {
        let clean: Vec<u8> = value.iter().map(|&byte| if byte == SOH { b'?' } else { byte }).collect();
        encoder.put_raw(tag, &clean);
    } else if !value.is_empty() {
        encoder.put_raw(tag, value);
    }
}
