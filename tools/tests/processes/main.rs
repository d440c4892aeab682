//! Tests the shipped binary in processes of its own, from end to end. docs/testing.md lists the tests.
//!
//! Each test has its own folder, ports that the system chose, and child processes that are ended by their id even if it
//! fails. A test that cannot run on this machine prints SKIP and the reason.

mod admin;
mod benches;
mod bypass;
mod bypass_preflight;
mod clock;
mod command_line;
mod common;
mod copies;
mod crash;
mod damage;
mod days;
mod demo;
mod emergency;
mod event_log;
mod feature;
mod folder;
mod full_disk;
mod helpers;
mod live_copy;
mod logins;
mod memory;
mod newcomers;
mod operator;
mod packets;
mod passing;
mod poison;
mod polling;
mod proofs;
mod raw;
mod reload;
mod replace;
mod reset_watcher;
mod resources;
mod site;
mod slow;
mod standbys;
mod storm;
mod strangers;
mod streams;
mod tutorial;
mod upgrade;

use lockstep_testkit::{audit, cluster, flow, venue};
