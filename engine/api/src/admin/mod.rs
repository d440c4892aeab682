//! The admin protocol: commands and replies, their framing, and a blocking client. See
//! `docs/reference/admin-protocol.md`.

pub mod client;
pub mod frame;
pub mod protocol;
mod retry;
