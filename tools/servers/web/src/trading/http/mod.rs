//! The endpoints of the trading API: signatures, REST routes and the WebSocket channel.
//!
//! A handler reaches a key's orders only through `signed.rs` or a signed subscription.

mod channel;
pub(crate) mod lists;
pub(crate) mod routes;
pub(crate) mod signed;
