//! A bit flips in the memory of a running venue: the page "A bit flips in memory" of docs/reference/recovery.md.

use crate::support::fixture::{Fixture, LAYOUT, assert_exit, plan, stop_cleanly};
use crate::support::raw::{Raw, bid};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead};
use std::os::unix::fs::FileExt;

/// The client order id. These bytes occur nowhere else in memory.
const NAME: &[u8; 14] = b"Z-bit-to-flip.";
/// The offset of the client order id in a request.
const NAME_AT: std::ops::Range<usize> = 31..45;

/// Flips a different bit in each copy of `bytes` in the process's private memory. Returns the
/// number of copies changed, which may not be all: the process can exit as soon as the first one
/// differs.
fn flip(process: u32, bytes: &[u8]) -> io::Result<u32> {
    let maps = fs::read_to_string(format!("/proc/{process}/maps"))?;
    let memory = OpenOptions::new().read(true).write(true).open(format!("/proc/{process}/mem"))?;
    let mut copies = 0;
    for line in maps.lines() {
        // A line is `BEGIN-END PERMISSIONS …`. Shared memory, such as the log buffer, has an `s`.
        let words: Vec<_> = line.split_whitespace().collect();
        let [range, "rw-p", ..] = words[..] else {
            continue;
        };
        let address = |text: &str| u64::from_str_radix(text, 16).expect("an address");
        let (begin, end) = range.split_once('-').expect("two addresses");
        flip_in(&memory, address(begin)..address(end), bytes, &mut copies);
    }
    Ok(copies)
}

fn flip_in(memory: &File, range: std::ops::Range<u64>, bytes: &[u8], copies: &mut u32) {
    let mut part = vec![0; 1 << 20];
    let mut at = range.start;
    while at < range.end {
        let length = part.len().min((range.end - at) as usize);
        // Some pages cannot be read, such as guard pages.
        if memory.read_exact_at(&mut part[..length], at).is_err() {
            at += length as u64;
            continue;
        }
        let mut rest = &part[..length];
        // This searches quickly in a debug build too.
        while rest.skip_until(bytes[0]).is_ok_and(|skipped| skipped > 0) {
            if !rest.starts_with(&bytes[1..]) {
                continue;
            }
            let offset = length - rest.len() - 1;
            let byte = *copies as usize / 8 % bytes.len();
            let flipped = bytes[byte] ^ 1 << (*copies % 8);
            let written = memory.write_all_at(&[flipped], at + (offset + byte) as u64);
            *copies += u32::from(written.is_ok());
        }
        // A copy may straddle two chunks, so the chunks overlap.
        at += if at + length as u64 == range.end { length as u64 } else { (length - bytes.len() + 1) as u64 };
    }
}

/// Regression: a bit flipped in the price of a resting order. The node kept trading for hours with a
/// book that no other node had.
#[test]
fn bit_flip_stops_node_and_restart_loses_nothing() {
    let snapshots = "[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]";
    let (fixture, venue) = Fixture::serving(VenueOptions { more: format!("{LAYOUT}\n{snapshots}\n"), ..plan() });
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let mut order = bid(1);
    order[NAME_AT].copy_from_slice(NAME);
    client.message(&order);
    client.receive_for(b'A', 1);
    let passes = || fixture.counter(CounterId::ScrubPasses);
    let before = passes();
    wait_until("a complete scrub pass", || passes() > before + 1);
    match flip(venue.id(), NAME) {
        Ok(copies) => assert!(copies > 0, "the order is nowhere in memory"),
        Err(error) => {
            println!("SKIP: the memory of another process cannot be changed: {error}");
            return;
        }
    }
    let ended = venue.ended(TIMEOUT).expect("an exit");
    let names = ["the engine's memory does not match the log", "recovery.md"];
    assert_exit(&ended, 19, &names);

    // The runbook's remedy is a restart.
    let venue = fixture.start();
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.receive_for(b'A', 1);
    client.message(&bid(2));
    client.receive_for(b'A', 2);
    stop_cleanly(venue);
}
