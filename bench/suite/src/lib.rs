//! The benches of `lockstep bench`: their runner, the load generator and the echo baseline.
//!
//! The load generator uses OUCH over sockets like any client, and sees only the venue's responses. Its figures must
//! never depend on the engine's memory or files.

pub mod bypass;
pub mod catch_up;
pub mod cli;
pub mod echo;
#[cfg(test)]
mod echo_tests;
pub mod failover;
pub mod html;
pub mod jitter;
pub mod journal;
pub mod load;
pub mod measure;
pub mod replay;
pub mod replicated;
pub mod restore;
pub mod runner;
