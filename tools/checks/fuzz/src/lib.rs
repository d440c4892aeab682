//! The fuzz targets: one function for each decoder, and one for recovery. Each must return for any input.
//!
//! A target panics if a decoder panics, fails a round trip or depends on how its input is
//! fragmented; if the state violates an invariant; or if recovery loses batches that are known to
//! be committed. Targets are deterministic, so every failure is reproducible.
#![forbid(unsafe_code)]

pub mod admin;
pub mod bypass;
pub mod bytes;
pub mod cluster;
pub mod feed;
pub mod feed_server;
pub mod fix;
pub mod follower;
pub mod gateway;
pub mod handover;
pub mod journal;
pub mod link;
pub mod machine;
pub mod node;
pub mod record;
pub mod rule;
pub mod snapshot;
pub mod subscriber;
pub mod web;
pub mod wire;

use std::path::Path;

/// One target: its name, its function, and its seed inputs.
#[derive(Clone, Copy)]
pub struct Target {
    pub name: &'static str,
    pub run: fn(&[u8]),
    pub seeds: fn() -> Vec<Vec<u8>>,
}

macro_rules! targets {
    ($($module:ident::$name:ident)*) => {
        pub const TARGETS: &[Target] = &[$(
            Target { name: stringify!($name), run: $module::$name::run, seeds: $module::$name::seeds },
        )*];
    };
}

targets! {
    wire::soup_split
    wire::soup_server
    wire::soup_client
    wire::ouch_inbound
    wire::ouch_outbound
    wire::proxy_header
    link::gateway_link
    feed::mold_packet
    feed::itch_message
    subscriber::feed_handler
    subscriber::itch_book
    feed_server::feed_server
    feed::drop_copy_message
    record::record
    rule::rule_source
    machine::apply_raw
    machine::apply_orders
    journal::batch
    journal::headers
    journal::recovery
    journal::repair
    journal::stream
    follower::received
    snapshot::snapshot_file
    snapshot::snapshot_image
    node::config
    node::egress
    node::metrics_file
    admin::admin_request
    web::trading_request
    web::web_request
    fix::fix_frame
    fix::fix_session
    bypass::bypass_frame
    bypass::bypass_flow
    cluster::peer_link
    gateway::gateway_relay
    gateway::gateway_state
    handover::handover_message
}

pub fn print_names() {
    for target in TARGETS {
        println!("{}", target.name);
    }
}

/// Writes a target's seed inputs to a corpus directory.
pub fn write_seeds(target: &Target, directory: &Path) {
    std::fs::create_dir_all(directory).expect("a corpus directory");
    for (at, seed) in (target.seeds)().iter().enumerate() {
        std::fs::write(directory.join(format!("seed-{at:02}")), seed).expect("a writable directory");
    }
}

pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
