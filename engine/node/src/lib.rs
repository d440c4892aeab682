//! The node: agents and the rings between them, sequencer, consensus, recovery, configuration.
//!
//! Rules are in `lockstep-core` and in plain state machines here, such as the sequencer and the gateway. Sockets,
//! files, threads and clocks are in thin layers around them, so that tests and the simulator can replace these.
//! `clippy.toml` bans direct use of the host; each exception states its reason.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod config;
pub mod gateway;
pub mod node;
pub mod operator;
pub mod pipeline;
pub mod runtime;
pub mod storage;
