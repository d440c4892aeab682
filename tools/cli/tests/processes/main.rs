//! End-to-end tests of the shipped binary as child processes.
//!
//! Each test has its own directory, ephemeral ports, and child processes that are killed by process
//! id even if the test fails. A test that cannot run on this host prints SKIP and the reason.

mod addresses;
mod admin;
mod apply;
mod backup;
mod balances;
mod benches;
mod bypass;
mod bypass_preflight;
mod capacity;
mod checksums;
mod clock;
mod command_line;
mod common;
mod continuous;
mod copies;
mod damage;
mod days;
mod definition_files;
mod demo;
mod denial_of_service;
mod directory;
mod drop_copy;
mod emergency;
mod event_log;
mod feature;
mod feed_replay;
mod fix_session;
mod forwarding;
mod full_disk;
mod funds;
mod gateway;
mod handover;
mod json_feed;
mod key_rotation;
mod kill_loop;
mod login_storm;
mod logins;
mod market_maker;
#[path = "../market_replay.rs"]
mod market_replay;
mod memory;
mod metrics;
mod monitor;
mod multicast;
mod operator;
mod order;
mod packets;
mod poison;
mod polling;
mod raw;
mod releases;
mod repair;
mod replace;
mod reset_watcher;
mod resources;
mod restart;
mod rule;
mod setup;
mod shadow;
mod site;
mod slow;
mod snapshots;
mod standbys;
mod state_sync;
mod streams;
mod supervision;
mod transient_faults;
mod tuned;
mod tutorial;
mod upgrade;
mod workers;

use lockstep_testkit::{audit, cluster, flow, venue};
