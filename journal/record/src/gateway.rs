//! The parts and reasons of connections through a gateway process (`lockstep gateway`).
//!
//! The gateway keeps a client's connection open while its link to the leader is replaced. The state machine decides
//! whether it may continue, and with which request: `docs/reference/matching.md`, "Connections through a gateway".

use crate::record::{PART_HEADER_LENGTH, PartTag, Policy, RECORD_LENGTH_MAX, Record, write_part};

/// The state machine confirms every this many requests of a connection through a gateway.
pub const CONFIRM_INTERVAL: u64 = 32;

/// Bytes that [`mark_stale`] adds to a record.
pub const STALE_PART_LENGTH: usize = PART_HEADER_LENGTH;

/// Appends the part [`PartTag::STALE`] to the complete record in `out[..length]`. Returns the record's new length.
///
/// Panics unless `out` has [`STALE_PART_LENGTH`] more bytes.
pub fn mark_stale(out: &mut [u8], length: usize) -> usize {
    let length = length + write_part(&mut out[length..], PartTag::STALE, Policy::Halt, &[]);
    assert!(length <= RECORD_LENGTH_MAX);
    out[0..4].copy_from_slice(&(length as u32).to_le_bytes());
    length
}

/// The value of the part [`PartTag::GATEWAY_LOGIN`]: u64 token, u64 grace period. Readers ignore later bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GatewayLogin {
    /// Identifies the client's connection to the gateway. Random, not 0, and new for each login.
    pub token: u64,
    /// How long the connection can be resumed after its link has ended, in ns of log time.
    pub grace_ns: u64,
}

impl GatewayLogin {
    /// The part's value. Write it with [`Policy::Halt`].
    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.grace_ns) << 64 | u128::from(self.token)).to_le_bytes()
    }

    /// Decodes the part's value; `None` if it is too short or the token is 0.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let value = u128::from_le_bytes(*value.first_chunk()?);
        let token = value as u64;
        let grace_ns = (value >> 64) as u64;
        (token != 0).then_some(Self { token, grace_ns })
    }

    /// The part of a `Login` record; `None` for a direct login.
    pub fn of(record: &Record<'_>) -> Option<Self> {
        Self::decode(record.parts().find(PartTag::GATEWAY_LOGIN)?.value)
    }
}

/// Declares each refusal with its number and its message.
macro_rules! resume_refusals {
    ($($name:ident = $number:literal: $text:literal,)*) => {
        /// Why a [`Resume`](crate::command::Resume) was refused. Numbers are never reused, and 0 is none. `Display`
        /// gives the text for the client, in ASCII.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub enum ResumeRefusal {
            $(#[doc = concat!("\"", $text, "\"")] $name = $number,)*
        }

        impl ResumeRefusal {
            /// Every refusal, in ascending order of number.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The text for the client.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

resume_refusals! {
    NewerLogin = 1: "the session has logged in again on another connection",
    GraceOver = 2: "the grace period has ended, and cancel-on-disconnect has been applied if the session uses it",
    TimelineChanged = 3: "the venue was recovered with possible data loss, and the trading session has ended",
    RecordSkipped = 4: "an operator has removed a record from the venue's log",
    DayClosed = 5: "the trading day has closed",
    Operator = 6: "an operator disconnected the session, or changed its user or firm",
    LoggedOut = 7: "the session has logged out",
    Violation = 8: "the venue closed the connection after a protocol violation",
    Disconnected = 9: "the venue has recorded the end of the connection",
    SequenceNumber = 10: "the next sequence number is not in the session's stream",
    UnknownSession = 11: "the venue has no session with this id; check that the gateway's nodes belong to one venue",
}

impl ResumeRefusal {
    /// Decodes a refusal's number; `None` if this build does not know it.
    pub fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| *it as u8 == number)
    }
}

impl core::fmt::Display for ResumeRefusal {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CancelOrder;
    use crate::{RecordWriter, Source};

    #[repr(align(8))]
    struct Aligned([u8; 64]);

    #[test]
    fn a_marked_record_keeps_its_body_and_options() {
        let mut buffer = Aligned([0xEE; 64]);
        let body = CancelOrder { user_ref_num: 7, quantity: 0 };
        let length = RecordWriter::new(&mut buffer.0, Source::default(), &body)
            .part(PartTag::USER_REF_IDX, Policy::Reject, &[4])
            .finish();
        let marked = mark_stale(&mut buffer.0, length);
        assert_eq!(marked, length + STALE_PART_LENGTH);
        let (record, rest) = Record::parse(&buffer.0[..marked]).unwrap();
        assert!(rest.is_empty());
        assert_eq!(record.user_ref_num(), Some(7));
        let tags = record.parts().map(|part| part.tag);
        assert!(tags.eq([PartTag::USER_REF_IDX, PartTag::STALE]));
    }

    #[test]
    fn the_login_part_has_the_documented_bytes() {
        let login = GatewayLogin { token: 1, grace_ns: 2 };
        let mut longer = [0; 24];
        longer[0] = 1;
        longer[8] = 2;
        longer[16] = 3;
        assert_eq!(login.encode(), longer[..16]);
        assert_eq!(GatewayLogin::decode(&longer), Some(login));
        assert_eq!(GatewayLogin::decode(&longer[..15]), None);
        assert_eq!(GatewayLogin::decode(&[0; 16]), None);
    }
}
