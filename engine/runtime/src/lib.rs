//! The foundation of the engine crates: agents, workers, rings, clocks, counters, exit codes and
//! the event log. It has no trading logic.
//!
//! # Invariants
//! - A ring never drops anything: if it is full, the producer waits.
//! - Each counter is written by one thread.
//! - The number of a counter or an exit code never gets a second meaning.
//! - Users never see prices or quantities in an instrument's units, or times in ns: `notation` converts them. Text from
//!   a client is escaped before it reaches a terminal.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod address_list;
pub mod agent;
pub mod allocation;
pub mod clock;
pub mod counters;
pub mod event_log;
pub mod fatal;
pub mod health;
pub mod host_port;
pub mod housekeeping;
pub mod injected;
pub mod keyed_hash;
pub mod notation;
pub mod platform;
pub mod process;
pub mod pulse;
pub mod ring;
pub mod sleeper;
pub mod task;
pub mod worker;
