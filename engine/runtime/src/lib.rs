//! The foundation of the engine crates: agents, workers, rings, clocks, counters, exit codes and
//! the event log. It has no trading logic.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod address_list;
pub mod affinity;
pub mod agent;
pub mod allocation;
pub mod capabilities;
pub mod clock;
pub mod counters;
pub mod event_log;
pub mod fatal;
pub mod health;
pub mod histogram;
pub mod host_memory;
pub mod host_port;
pub mod housekeeping;
pub mod keyed_hash;
pub mod mlock;
pub mod notation;
pub mod platform;
pub mod pulse;
pub mod quick_close;
pub mod ring;
pub mod signals;
pub mod sleeper;
pub mod task;
pub mod worker;
