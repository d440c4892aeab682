//! Tests the state machine from outside: commands in, events out.
//!
//! All files form one program, which is built and linked once: `cargo test --workspace --test machine -- auctions::`
//! runs the tests of one file. Only `scale.rs` and `work.rs` are programs of their own, because they measure their
//! whole process.

mod common;

mod attribution;
mod auctions;
mod book;
mod confirmation;
mod days;
mod definitions;
mod differential;
mod disconnect;
mod expiry;
mod features;
mod guards;
mod lifecycle;
mod log;
mod members;
mod migration;
mod notional;
mod operator_answers;
mod rejects;
mod released;
mod risk;
mod robustness;
mod scenarios;
mod stops;
mod supervision;
mod sweep;
mod timeline;
mod views;
