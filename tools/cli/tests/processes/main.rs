//! End-to-end tests of the shipped binary as child processes.
//!
//! Each test has its own directory, ephemeral ports, and child processes that are killed by process
//! id even if the test fails. A test that cannot run on this host prints SKIP and the reason.

mod admin;
mod benches;
mod clients;
mod demo;
mod host;
mod market_data;
#[path = "../market_replay.rs"]
mod market_replay;
mod replication;
mod storage;
mod support;
mod tutorial;
mod upgrades;

use lockstep_test_venues::{cluster, venue};
use lockstep_venue_runner::{audit, flow};
