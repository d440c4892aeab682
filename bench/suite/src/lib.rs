//! The benches of `lockstep bench`: their runner, the load generator, the echo baseline and market replay.
//!
//! The load generator and market replay use OUCH over sockets like any client, and see only the
//! venue's responses. Their figures and comparisons must never depend on the engine's memory or
//! files.

pub mod bypass;
pub mod catch_up;
pub mod cli;
pub mod echo;
pub mod failover;
pub mod html;
pub mod itch;
pub mod jitter;
pub mod journal;
pub mod load;
pub mod local;
pub mod market;
pub mod measure;
pub mod replay;
pub mod replicated;
pub mod restore;
pub mod runner;
