//! What a node shares with its operators and tools: the configuration, the admin protocol, and the records that they
//! propose.
//!
//! Tools use this crate to communicate with a node. It contains no agents and no runtime state.
//!
//! Only its unit tests derive JSON schemas. They generate the reference pages and check compatibility with them.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod admin;
pub mod config;
pub mod day;
#[cfg(test)]
mod golden_tests;
mod keys;
mod load;
pub mod proposals;
