//! SoupBinTCP 3.00, MoldUDP64, OUCH 5.0 and ITCH 5.0: codecs and session state machines.
//!
//! They convert valid messages to command records and events to messages, and report invalid input
//! as typed errors. The crate is sans-I/O: the caller supplies bytes and time, and it never opens a
//! socket, reads a clock, allocates or makes a trading decision. `docs/reference/wire-protocol.md` specifies
//! the response to each input, with a test for each row.
//!
//! Each decoder is one function, which accepts any bytes: [`soup::split_client`], [`soup::split_server`],
//! [`ouch::Inbound::parse`], [`ouch::Outbound::parse`], [`itch::Message::parse`], [`drop_copy::Message::parse`],
//! [`itch::EndOfSnapshot::parse`], [`itch::InstrumentReference::parse`], [`proxy::ProxyHeader::parse`],
//! [`mold::Packet::parse`], [`mold::Request::parse`].
//!
//! **Invariant:** every length is checked before a byte is read.
//!
//! This is how order entry handles the bytes of a connection:
//!
//! ```
//! use lockstep_record::{ConnectionEpoch, Gateway, RECORD_LENGTH_MAX, SessionId, Source, StreamNumber};
//! use lockstep_wire::ouch::{INBOUND_LENGTH_MAX, inbound::CancelOrder, Appendage, write_command};
//! use lockstep_wire::soup::{self, ClientSession, Input, Login, ServerSession, Timing};
//!
//! // The client sends a login and a cancel.
//! let mut client = ClientSession::new(0, Default::default());
//! let mut bytes = [0; 128];
//! let mut length = client.log_in(&Login::new("alice", "secret", 1)?, 0, &mut bytes).unwrap();
//! let mut message = [0; INBOUND_LENGTH_MAX];
//! let cancel = CancelOrder { user_ref_num: 7, quantity: 0 };
//! let message_length = cancel.encode(Appendage::ABSENT, &mut message);
//! length += soup::encode_unsequenced(&message[..message_length], &mut bytes[length..]);
//!
//! // The venue decodes them.
//! let mut session = ServerSession::new(0, Timing::default());
//! let mut record = [0; RECORD_LENGTH_MAX];
//! let mut record_length = 0;
//! let mut at = 0;
//! while at < length {
//!     let decoded = session.handle_bytes(&bytes[at..length], 0)?;
//!     at += decoded.consumed;
//!     match decoded.input {
//!         // Verify the password, sequence the login, then respond.
//!         Some(Input::Login(_)) => {
//!             let mut response = [0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
//!             session.login_accepted(b"     SESS1", StreamNumber(1), 0, &mut response);
//!         }
//!         Some(Input::Data(payload)) => {
//!             let source = Source { session: SessionId(3), epoch: ConnectionEpoch(1), gateway: Gateway(1) };
//!             record_length = write_command(payload, source, &mut record)?;
//!         }
//!         Some(Input::Logout) | None => {}
//!     }
//! }
//! assert_eq!(record_length, 32);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![no_std]
#![warn(missing_docs)]
#![forbid(unsafe_code)]

#[cfg(test)]
extern crate std;

pub mod drop_copy;
mod fee;
mod field;
pub mod itch;
pub mod link;
pub mod mold;
pub mod ouch;
pub mod proxy;
pub mod soup;
mod table;

pub use fee::Fee;
pub use field::Field;
