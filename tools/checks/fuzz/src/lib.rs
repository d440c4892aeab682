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
#[derive(Clone, Copy, Debug)]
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
    web::history_row
    fix::fix_frame
    fix::fix_session
    bypass::bypass_frame
    bypass::bypass_flow
    cluster::peer_link
    gateway::gateway_relay
    gateway::gateway_state
    handover::handover_message
}

/// Returns the function of the target that `LOCKSTEP_FUZZ_TARGET` names, after writing its seeds to the directory
/// `LOCKSTEP_FUZZ_SEEDS`, if that is set. For the name `list`, prints all names and exits.
pub fn prepare() -> fn(&[u8]) {
    let name = std::env::var("LOCKSTEP_FUZZ_TARGET").unwrap_or_default();
    if name == "list" {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        std::process::exit(0);
    }
    let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
        eprintln!("LOCKSTEP_FUZZ_TARGET={name}: no such target; `list` names them");
        std::process::exit(2);
    };
    if let Some(directory) = std::env::var_os("LOCKSTEP_FUZZ_SEEDS") {
        for (at, seed) in (target.seeds)().iter().enumerate() {
            std::fs::write(Path::new(&directory).join(format!("seed-{at:02}")), seed).expect("a writable directory");
        }
    }
    target.run
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::panic::catch_unwind;

    /// docs/reference/interop.md#fuzzing describes the files.
    #[test]
    fn every_target_passes_its_seeds_and_its_corpus() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        let files = std::fs::read_dir(&directory).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
        let expected = TARGETS.iter().map(|target| format!("{}.hex", target.name));
        assert_eq!(BTreeSet::from_iter(files), BTreeSet::from_iter(expected), "each target needs one corpus file");

        for Target { name, run, seeds } in TARGETS {
            for (index, seed) in seeds().iter().enumerate() {
                assert!(catch_unwind(|| run(seed)).is_ok(), "{name} failed for its seed {index}");
            }
            let corpus = std::fs::read_to_string(directory.join(format!("{name}.hex"))).unwrap();
            assert!(!corpus.is_empty(), "{name}.hex is empty: run `cargo xtask fuzz --refresh {name}`");
            for (number, line) in (1..).zip(corpus.lines()) {
                let digits = line.split_once('#').map_or(line, |(digits, _)| digits);
                let input = hex::decode(digits.trim()).unwrap_or_else(|error| panic!("{name}.hex:{number}: {error}"));
                assert!(catch_unwind(|| run(&input)).is_ok(), "{name} failed for {name}.hex:{number}");
            }
        }
    }
}
