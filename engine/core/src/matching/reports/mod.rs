//! The events that the state machine sends to clients and to the market data feed.
//!
//! The code here numbers the messages of each session, adds them to the digest, and sets a session's protocol level. It
//! never changes an order.

pub(crate) mod attribution;
mod market_data;
pub(crate) mod outbox;
