//! Black-box tests of the state machine: commands in, events out.
//!
//! All files form one test binary, which is built and linked once:
//! `cargo test --workspace --test machine -- auctions::` runs the tests of one file. `scale.rs` and
//! `work.rs` are separate binaries, because they measure their whole process.

mod capacity;

mod access;
mod adversary;
mod amendments;
mod assets;
mod attribution;
mod auctions;
mod book;
mod brokers;
mod cancel_only;
mod client_order_ids;
mod confirmation;
mod contracts;
mod days;
mod definitions;
mod differential;
mod disconnect;
mod drop_copy;
mod expiry;
mod expiry_property;
mod features;
mod funds;
mod gateway;
mod guards;
mod instrument_limits;
mod lifecycle;
mod live_prices;
mod log;
mod membership;
mod migration;
mod notional;
mod operator_results;
mod order_rules;
mod price_band;
mod rehearsal;
mod rejects;
mod released;
mod restatement;
mod risk;
mod robustness;
mod roll;
mod scenarios;
mod sign_up;
mod signed;
mod staging;
mod stopped_venue;
mod stops;
mod supervision;
mod sweep;
mod timeline;
mod units;
mod views;
mod wrap_around;

use lockstep_testkit_core as common;
mod transfers;
