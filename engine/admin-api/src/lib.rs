//! The admin protocol: commands and replies, their framing, and a blocking client. See
//! `docs/reference/admin-protocol.md`.
//!
//! Tools use this crate to communicate with a node, whose side is in `engine/control`. Only its unit tests derive JSON
//! schemas. They generate the reference page, and check compatibility with earlier releases.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod client;
pub mod frame;
#[cfg(test)]
mod golden_tests;
pub mod protocol;
mod retry;
