//! What a node shares with its operators and tools: the configuration, the admin protocol, and the records that they propose.
//!
//! Tools depend on this crate to talk to a node. It holds no agent and no state of a running node.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod admin;
pub mod config;
pub mod day;
pub mod proposals;
