//! Black-box tests of the state machine: commands in, events out.
//!
//! All files form one test binary, which is built and linked once:
//! `cargo test --workspace --test machine -- auctions::` runs the tests of one file. `scale.rs` and
//! `work` are separate binaries, because they measure their whole process.

mod cancels;
mod cluster;
mod definition;
mod features;
mod market;
mod orders;
mod risk;
mod sessions;

mod book;
mod differential;
mod golden;
mod log;
mod released;
mod robustness;
mod scenarios;
mod views;

use lockstep_testkit_core as common;
