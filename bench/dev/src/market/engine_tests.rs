//! Tests the replay with the venue's own state machine.

use super::lobster::{LobsterFiles, symbol_of};
use super::replay::ReplayOptions;
use super::rows::LobsterRecording;
use super::run::run;
use crate::local::{LocalLimits, LocalVenue};
use lockstep_client::request::symbol;
use lockstep_test_venues::test_data;
use std::path::Path;

const USERS: [[u8; 6]; 3] = [*b"MAKER ", *b"TAKER ", *b"REVEAL"];

/// Replays a recorded file and returns the state hash.
fn replay(path: &Path, rows_min: u64) -> [u8; 32] {
    let ticker = symbol(&symbol_of(path).expect("a LOBSTER name")).expect("a symbol");
    let mut venue = LocalVenue::new(&USERS, &[ticker], LocalLimits::default()).expect("definitions");
    let files = LobsterFiles::open(path).expect("readable files");
    let options = ReplayOptions { cancels_at_end: false, ..ReplayOptions::default() };
    let recording = LobsterRecording::new(files, ticker);
    let report = run(recording, &mut venue, options, &mut |_| {}).expect("valid");
    println!("{}\n{report}", path.display());
    assert!(report.is_clean(), "{report}");
    assert!(report.compared.rows >= rows_min, "{report}");
    venue.machine().check_invariants().expect("valid books");
    venue.state_hash()
}

#[test]
fn amazon_agrees_with_the_engine() {
    let Some(path) = test_data::file("data/AMZN_message_kv6003.csv.xz") else {
        return;
    };
    replay(&path, 43_500);
}

#[test]
fn apple_agrees_with_the_engine_deterministically() {
    let name = "data/AAPL_2012-06-21_34200000_57600000_message_10_head.csv.xz";
    let Some(path) = test_data::file(name) else {
        return;
    };
    let first = replay(&path, 950);
    assert_eq!(replay(&path, 950), first);
}
