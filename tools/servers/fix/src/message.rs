//! Inbound messages: framing, access to fields, and session-level rejects. Every function accepts any bytes.
//!
//! ```text
//! 8=FIX.4.4 | 9=length of the body | body: 35=type | ... | 10=checksum, three digits |        (| is the byte 0x01)
//! ```

use crate::integer::parse_uint;
use crate::time::parse_timestamp;
use crate::values::boolean;
use ironfix_tagvalue::checksum::{calculate_checksum, parse_checksum};
use ironfix_tagvalue::{Decoder, SOH};

/// The longest body that is accepted. An order has about 200 bytes.
pub const BODY_LENGTH_MAX: usize = 4096;
/// Covers BeginString and BodyLength, also one that is padded with zeros.
const PREFIX_LENGTH_MAX: usize = 40;
const TRAILER_LENGTH: usize = b"10=000\x01".len();
pub const MESSAGE_LENGTH_MAX: usize = PREFIX_LENGTH_MAX + BODY_LENGTH_MAX + TRAILER_LENGTH;
const START: &[u8] = b"8=FIX";

/// The tags of the session layer.
pub mod tag {
    /// Stands for a field that cannot be decoded, and everything after it.
    pub const INVALID: u32 = 0;
    pub const BEGIN_SEQ_NO: u32 = 7;
    pub const BEGIN_STRING: u32 = 8;
    pub const END_SEQ_NO: u32 = 16;
    pub const LINES_OF_TEXT: u32 = 33;
    pub const MSG_SEQ_NUM: u32 = 34;
    pub const MSG_TYPE: u32 = 35;
    pub const NEW_SEQ_NO: u32 = 36;
    pub const POSS_DUP_FLAG: u32 = 43;
    pub const REF_SEQ_NUM: u32 = 45;
    pub const SENDER_COMP_ID: u32 = 49;
    pub const SENDING_TIME: u32 = 52;
    pub const TARGET_COMP_ID: u32 = 56;
    pub const TEXT: u32 = 58;
    pub const POSS_RESEND: u32 = 97;
    pub const ENCRYPT_METHOD: u32 = 98;
    pub const HEART_BT_INT: u32 = 108;
    pub const TEST_REQ_ID: u32 = 112;
    pub const ORIG_SENDING_TIME: u32 = 122;
    pub const GAP_FILL_FLAG: u32 = 123;
    pub const RESET_SEQ_NUM_FLAG: u32 = 141;
    pub const HEADLINE: u32 = 148;
    pub const EXEC_TYPE: u32 = 150;
    pub const REF_TAG_ID: u32 = 371;
    pub const REF_MSG_TYPE: u32 = 372;
    pub const SESSION_REJECT_REASON: u32 = 373;
    pub const PASSWORD: u32 = 554;
    pub const NEXT_EXPECTED_MSG_SEQ_NUM: u32 = 789;
}

/// What the front of a byte stream holds.
#[derive(Debug)]
pub enum Frame<'a> {
    /// More bytes are needed, at most [`MESSAGE_LENGTH_MAX`] in total.
    Incomplete,
    /// Bytes to skip, at least one. FIX ignores garbled messages; the sequence gap then causes a resend.
    Garbled(usize),
    /// BodyLength exceeds [`BODY_LENGTH_MAX`]. A resend would not help.
    TooLong,
    Message(Message<'a>),
}

impl<'a> Frame<'a> {
    pub fn split(bytes: &'a [u8]) -> Self {
        let garbled = || {
            let may_start = |at: &usize| bytes[*at..].iter().zip(START).all(|(byte, start)| byte == start);
            Self::Garbled((1..bytes.len()).find(may_start).unwrap_or(bytes.len()))
        };
        if !bytes.iter().zip(START).all(|(byte, start)| byte == start) {
            return garbled();
        }
        let mut prefix = bytes[..bytes.len().min(PREFIX_LENGTH_MAX)].splitn(3, |byte| *byte == SOH);
        let (Some(version), Some(length), Some(_)) = (prefix.next(), prefix.next(), prefix.next()) else {
            return if bytes.len() < PREFIX_LENGTH_MAX { Self::Incomplete } else { garbled() };
        };
        // The start of a truncated message must not become part of the next one's BeginString.
        if version[START.len()..].contains(&b'=') {
            return garbled();
        }
        let body_end = match length.strip_prefix(b"9=").and_then(parse_uint) {
            None => return garbled(),
            Some(body_length) if body_length > BODY_LENGTH_MAX as u64 => return Self::TooLong,
            Some(body_length) => version.len() + length.len() + 2 + body_length as usize,
        };
        let Some(frame) = bytes.get(..body_end + TRAILER_LENGTH) else {
            return Self::Incomplete;
        };
        let [b'1', b'0', b'=', checksum @ .., SOH] = &frame[body_end..] else {
            return garbled();
        };
        if parse_checksum(checksum) != Some(calculate_checksum(&frame[..body_end])) {
            return Self::Garbled(frame.len());
        }
        Message::decode(frame).map_or(Self::Garbled(frame.len()), Self::Message)
    }
}

/// A message with a correct length and checksum. It has no `Debug` output of its fields, because a Logon has a
/// password.
pub struct Message<'a> {
    frame: &'a [u8],
    /// Without CheckSum. The third is MsgType.
    fields: Vec<(u32, &'a [u8])>,
}

impl<'a> Message<'a> {
    fn decode(frame: &'a [u8]) -> Option<Self> {
        let mut decoder = Decoder::new(&frame[..frame.len() - TRAILER_LENGTH]);
        let mut fields = Vec::with_capacity(32);
        while let Some(field) = decoder.next_field().transpose() {
            fields.push(field.as_ref().map_or((tag::INVALID, &[][..]), |field| (field.tag, field.value)));
            if field.is_err() {
                break;
            }
        }
        let this = Self { frame, fields };
        // Without its number, a message with a malformed field cannot be rejected.
        let is_anonymous = this.get(tag::INVALID).is_some() && this.get(tag::MSG_SEQ_NUM).is_none();
        (this.fields.get(2)?.0 == tag::MSG_TYPE && !is_anonymous).then_some(this)
    }

    /// The whole message as it was received.
    pub fn frame(&self) -> &'a [u8] {
        self.frame
    }

    /// Every tag and value in order, from BeginString up to but excluding CheckSum.
    pub fn fields(&self) -> &[(u32, &'a [u8])] {
        &self.fields
    }

    pub fn msg_type(&self) -> &'a [u8] {
        self.fields[2].1
    }

    /// MsgSeqNum. The session delivers no message without a valid one.
    pub fn seq_num(&self) -> u64 {
        self.get(tag::MSG_SEQ_NUM).and_then(parse_uint).unwrap_or(0)
    }

    /// In a message that the session delivers, no value is empty, and only the tags of repeating groups occur twice.
    pub fn get(&self, tag: u32) -> Option<&'a [u8]> {
        self.fields.iter().find(|field| field.0 == tag).map(|field| field.1)
    }

    pub fn required(&self, tag: u32) -> Result<&'a [u8], Reject> {
        self.get(tag).ok_or(Reject::missing(tag))
    }

    /// Parses an optional field. A value for which `parse` returns `None` has an incorrect data format.
    pub fn parse<T>(&self, tag: u32, parse: impl FnOnce(&'a [u8]) -> Option<T>) -> Result<Option<T>, Reject> {
        self.get(tag).map(|value| parse(value).ok_or(Reject::format(tag))).transpose()
    }

    pub fn required_uint(&self, tag: u32) -> Result<u64, Reject> {
        parse_uint(self.required(tag)?).ok_or(Reject::format(tag))
    }

    /// A UTCTimestamp in ns since 1970.
    pub fn required_timestamp(&self, tag: u32) -> Result<u64, Reject> {
        parse_timestamp(self.required(tag)?).ok_or(Reject::format(tag))
    }

    /// Whether a Boolean field is present and `Y`.
    pub fn flag(&self, tag: u32) -> bool {
        self.get(tag) == Some(&[boolean::YES])
    }
}

impl std::fmt::Debug for Message<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Message(35={} 34={})", self.msg_type().escape_ascii(), self.seq_num())
    }
}

/// A session-level Reject (35=3): the message breaks a rule of FIX itself. It still consumes its sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reject {
    pub reason: RejectReason,
    pub tag: Option<u32>,
}

impl Reject {
    pub fn new(reason: RejectReason, tag: u32) -> Self {
        Self { reason, tag: Some(tag) }
    }

    pub fn missing(tag: u32) -> Self {
        Self::new(RejectReason::RequiredTagMissing, tag)
    }

    pub fn format(tag: u32) -> Self {
        Self::new(RejectReason::IncorrectDataFormat, tag)
    }

    pub fn value(tag: u32) -> Self {
        Self::new(RejectReason::ValueIncorrect, tag)
    }
}

/// SessionRejectReason (373).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RejectReason {
    #[error("Invalid tag number")]
    InvalidTag = 0,
    #[error("Required tag missing")]
    RequiredTagMissing = 1,
    #[error("Tag specified without a value")]
    TagWithoutValue = 4,
    #[error("Value is incorrect (out of range) for this tag")]
    ValueIncorrect = 5,
    #[error("Incorrect data format for value")]
    IncorrectDataFormat = 6,
    #[error("CompID problem")]
    CompId = 9,
    #[error("SendingTime accuracy problem")]
    SendingTimeAccuracy = 10,
    #[error("Invalid MsgType")]
    InvalidMsgType = 11,
    #[error("Tag appears more than once")]
    RepeatedTag = 13,
    #[error("Tag specified out of required order")]
    TagOutOfOrder = 14,
}
