//! The timed loops of `lockstep bench`: the load generator, the baselines and the benches of one process. All benches
//! use its runner. `bench/cli` has the commands.
//!
//! The load generator uses OUCH over sockets like any client, and sees only the venue's responses. Its figures must
//! never depend on the engine's memory or files.

pub mod bypass;
pub mod cluster_baseline;
pub mod echo;
#[cfg(test)]
mod echo_tests;
pub mod jitter;
pub mod journal;
pub mod load;
pub mod measure;
pub mod preset;
pub mod replay;
pub mod runner;
pub mod subscriber;
