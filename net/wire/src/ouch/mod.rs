//! OUCH 5.0: validated views of all messages in both directions, and their conversion to commands
//! and from events.
//!
//! ```text
//! message:   u8 type | fixed fields | u16 appendage length | appendage
//! appendage: elements of  u8 length (of tag and value) | u8 tag | value
//! ```
//! Integers are big-endian, text is padded with spaces on the right, prices are in their instrument's units. The
//! requests `X`, `M`, `Q` and most responses may omit the length field together with the appendage.
//!
//! A view guarantees a known type and a valid length. Only the state machine validates field
//! values.
//!
//! Field names follow the specification. These fields occur in many messages:
//!
//! | field | meaning |
//! |---|---|
//! | `timestamp` | ns since the trading day's midnight |
//! | `user_ref_num` | the client's id of an order or request; increasing within a UserRefIdx |
//! | `original_user_ref_num` | the id of the order being replaced |
//! | `client_order_id` | ClOrdID: free text that the venue echoes |
//! | `order_reference` | the venue's id of an order |
//! | `match_number` | the venue's id of a trade, identical for both sides |
//! | `side` | `B` buy, `S` sell, `T` sell short, `E` sell short exempt |
//! | `symbol`, `firm` | the instrument and the firm code |
//! | `time_in_force` | `0` day, `1` GTC (as in FIX), `3` IOC (FOK if MinQty is the quantity), `6` GTT or GTD |
//! | `display` | `Y` or `A` displayed, `N` hidden |
//! | `capacity` | `A` agency, `P` principal, `R` riskless principal, `O` other |
//! | `intermarket_sweep` | must be `N` at this venue |
//! | `cross_type` | `N` continuous, or auction only: `O` opening, `C` closing, `H` volatility |
//! | `liquidity` | `A` added, `J` added (hidden), `R` removed; the cross type in an auction |

mod appendage;
mod command;
mod error;
mod event;
mod message;
mod option;

pub mod inbound;
pub mod outbound;

pub use appendage::{APPENDAGE_LENGTH_MAX, Appendage, AppendageBuffer, AppendageFull, Element, Elements};
pub use command::{COMMAND_RECORD_LENGTH_MAX, write_command};
pub use error::OuchError;
pub use event::{OUTBOUND_LENGTH_MAX, SEQUENCED_LENGTH_MAX, encode_event, encode_sequenced};
pub use inbound::{INBOUND_LENGTH_MAX, Inbound};
pub use option::{Encoding, OPTIONS, OptionSpec, OptionTag};
pub use outbound::Outbound;
