//! Replays recorded markets through a venue, and compares every visible price and size with the
//! venue's responses.
//!
//! A replay of the journal must give the same state hash. The recorded files are not part of the repository: see
//! `LOCKSTEP_TEST_DATA` in `docs/design/testing.md`.

use clap::Parser;
use lockstep_bench::runner::Verdict;
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_record::event::NullSink;
use lockstep_runtime::process::signals;
use lockstep_storage::replay::Replayer;
use lockstep_test_support::sized;
use lockstep_test_venues::test_data;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::time_zone::noon_zone;
use std::path::Path;
use std::process::Command;

const LOCKSTEP: &str = env!("CARGO_BIN_EXE_lockstep");

/// A venue process that is killed at the end of the test, even if it fails.
struct Venue {
    child: Running,
    address: String,
    directory: tempfile::TempDir,
}

fn hashed(password: &str) -> String {
    use lockstep_config::{HashCost, hash_password};
    let password = lockstep_wire::soup::Password::new(password).unwrap();
    hash_password(&password, HashCost::CHEAP).unwrap()
}

/// Returns a venue configuration with these `[[instrument]]` tables.
fn configuration(instruments: &str) -> String {
    let hash = hashed("secret");
    let zone = noon_zone();
    let mut text = format!(
        "[data]\ndirectory = \"data\"\n\
         [acknowledge]\npolicy = \"local\"\n\
         [network]\nlisten = \"127.0.0.1:0\"\n\
         [journal]\nsegment_bytes = 16777216\nlog_buffer_bytes = 16777216\n\
         [capacity]\nopen_orders_max = 65536\nprice_levels_max = 65536\ntrades_max = 4096\n\
         [[thread]]\nidle = \"yield\"\n\
         agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]\n\
         [day]\ntime_zone = \"{zone}\"\n\
         [[firm]]\nid = 1\ncode = \"ACME\"\n\
         {instruments}\n"
    );
    for (id, user) in [(1, "MAKER"), (2, "TAKER"), (3, "REVEAL")] {
        text +=
            &format!("[[session]]\nid = {id}\nuser = \"{user}\"\nfirm = \"ACME\"\npassword_argon2id = \"{hash}\"\n");
    }
    text
}

impl Venue {
    fn start(instruments: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("venue.toml");
        std::fs::write(&file, configuration(instruments)).unwrap();
        let mut format = Command::new(LOCKSTEP);
        let formatted = format.args(["format", "--config"]).arg(&file);
        assert!(formatted.output_in_time().unwrap().status.success());
        let mut child = Command::new(LOCKSTEP).args(["serve", "--config"]).arg(&file).start().unwrap();
        let address = child.wait_for_line("listening on ").unwrap();
        let address = address.split(' ').next().unwrap().to_owned();
        Self { child, address, directory }
    }

    /// Stops the venue cleanly and returns the state hash that it prints.
    fn stop(&mut self) -> String {
        signals::terminate(self.child.id()).unwrap();
        let line = self.child.wait_for_line("state hash ").unwrap();
        let output = self.child.finish().unwrap();
        assert!(output.status.success(), "{output:?}");
        line.split(' ').next().unwrap().to_owned()
    }
}

fn replayed_hash(journal: &Path) -> String {
    let storage = DirectStorage::open(journal).unwrap();
    let meta = read_meta(&storage).unwrap();
    let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
    let mut replayer = Replayer::new(StateMachine::new(Capacity::default()));
    while let Some(batch) = reader.next_batch().unwrap() {
        replayer.apply(&batch, &mut NullSink).unwrap();
    }
    assert!(replayer.records > 1000, "{} records", replayer.records);
    assert!(replayer.digests_compared > 0);
    hex::encode(replayer.machine.state_hash())
}

/// Returns the output of `lockstep-dev bench replay-market`. It runs in this process, because Cargo builds only this
/// package's binaries for a test. It cannot hang, because it has a timeout for each response.
fn replay_market(options: &[&str], file: &Path) -> String {
    let line = [&["bench", "replay-market"][..], options, &[file.to_str().unwrap()]].concat();
    let arguments = lockstep_dev::Arguments::try_parse_from(line).unwrap();
    let mut stdout = Vec::new();
    let verdict = lockstep_dev::run(&arguments, &mut stdout).unwrap();
    let output = String::from_utf8(stdout).unwrap();
    assert_eq!(verdict, Verdict::Ok, "{output}");
    output
}

fn replay_through_the_wire(name: &str, symbol: &str, rows: &[&str]) {
    let Some(file) = test_data::file(name) else {
        return;
    };
    let instrument = format!("[[instrument]]\nid = 1\nsymbol = \"{symbol}\"\ntick_size = 0.01\n");
    replay_and_compare(&file, &instrument, rows);
}

fn replay_and_compare(file: &Path, instruments: &str, rows: &[&str]) {
    let mut venue = Venue::start(instruments);
    let address = ["--address", &venue.address, "--mismatches-max", "1"];
    let logins = ["--maker", "maker:secret", "--taker", "taker:secret", "--reveal", "reveal:secret"];
    println!("{}", replay_market(&[&address[..], &logins, rows].concat(), file));
    let live = venue.stop();
    assert_eq!(replayed_hash(&venue.directory.path().join("data/journal")), live);
}

#[test]
fn amazon_best_bid_and_ask() {
    let morning = ["--limit", "5000", "--rows-min", "3000"];
    let whole_day = ["--rows-min", "43500"];
    replay_through_the_wire("data/AMZN_message_kv6003.csv.xz", "AMZN", sized(&morning[..], &whole_day[..]));
}

#[test]
fn apple_ten_levels() {
    let name = "data/AAPL_2012-06-21_34200000_57600000_message_10_head.csv.xz";
    replay_through_the_wire(name, "AAPL", &["--rows-min", "950"]);
}

/// Replays every stock of an ITCH file. The command lists the instruments that the venue needs.
#[test]
fn every_stock_of_an_itch_file() {
    let Some(file) = test_data::file("data/ritch_example_framed.itch.gz") else {
        return;
    };
    let instruments = replay_market(&["--print-instruments"], &file);
    assert!(instruments.matches("[[instrument]]").count() >= 3);
    replay_and_compare(&file, &instruments, &["--rows-min", "6883"]);
}
