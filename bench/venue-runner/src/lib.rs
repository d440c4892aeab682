//! Runs the binary as child processes, and talks to them as clients and operators do. The demos, the benches and the
//! process tests share it.
//!
//! It writes no configuration, and never links a node into the calling process.

pub mod audit;
pub mod child;
pub mod flow;
pub mod model;
pub mod process;
pub mod random;
pub mod reconnect;
pub mod standby;
pub mod time_zone;
