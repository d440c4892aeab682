//! A bit flips in the memory of a running venue: the page "A bit flips in memory" of docs/disaster.md.

use crate::common::{Fixture, LAYOUT, PATIENCE, assert_end, plan, stop_in_order, wait_until};
use crate::raw::{Raw, bid};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead};
use std::os::unix::fs::FileExt;

/// The client's own name for its order. No other memory has these bytes.
const NAME: &[u8; 14] = b"Z-bit-to-flip.";
/// The bytes of that name in a request.
const NAME_AT: std::ops::Range<usize> = 31..45;

/// Flips a bit in each copy of `bytes` that the process has in its own memory, another bit in each. Returns the number of copies. There
/// may be more: the process may end as soon as the first one differs.
fn flip(process: u32, bytes: &[u8]) -> io::Result<u32> {
    let maps = fs::read_to_string(format!("/proc/{process}/maps"))?;
    let memory = OpenOptions::new()
        .read(true)
        .write(true)
        .open(format!("/proc/{process}/mem"))?;
    let mut copies = 0;
    for line in maps.lines() {
        // A line is `BEGIN-END PERMISSIONS …`. Shared memory, as the log buffer, has an `s`.
        let words: Vec<_> = line.split_whitespace().collect();
        let [place, "rw-p", ..] = words[..] else {
            continue;
        };
        let address = |text: &str| u64::from_str_radix(text, 16).expect("an address");
        let (begin, end) = place.split_once('-').expect("two addresses");
        flip_in(&memory, address(begin)..address(end), bytes, &mut copies);
    }
    Ok(copies)
}

fn flip_in(memory: &File, place: std::ops::Range<u64>, bytes: &[u8], copies: &mut u32) {
    let mut part = vec![0; 1 << 20];
    let mut at = place.start;
    while at < place.end {
        let length = part.len().min((place.end - at) as usize);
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
            let flipped = bytes[0] ^ 1 << (*copies % 8);
            let written = memory.write_all_at(&[flipped], at + offset as u64);
            *copies += u32::from(written.is_ok());
        }
        // A copy may lie across two parts. The next part begins before the end of this one.
        at += match at + length as u64 == place.end {
            true => length as u64,
            false => (length - bytes.len() + 1) as u64,
        };
    }
}

/// Story: a bit flipped in the price of a resting order. The node traded on for hours with a book that no other node had.
#[test]
fn a_flipped_bit_ends_the_node_and_the_next_start_loses_nothing() {
    let snapshots = "[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]";
    let (fixture, venue) = Fixture::serving(VenueOptions {
        more: format!("{LAYOUT}\n{snapshots}\n"),
        ..plan()
    });
    let folder = &fixture.folder;
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    let mut order = bid(1);
    order[NAME_AT].copy_from_slice(NAME);
    client.message(&order);
    client.hear_of(b'A', 1);
    let passes = || fixture.counter(CounterId::ScrubPasses);
    let before = passes();
    wait_until("a comparison of the whole memory", || passes() > before + 1);
    match flip(venue.id(), NAME) {
        Ok(copies) => assert!(copies > 0, "the order is nowhere in memory"),
        Err(error) => {
            println!("SKIP: the memory of another process cannot be changed: {error}");
            return;
        }
    }
    let ended = venue.ended(PATIENCE).expect("an end");
    let names = ["the engine's memory does not match the log", "disaster.md"];
    assert_end(&ended, 19, &names);

    // As the page says: start it again.
    let venue = fixture.start();
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    client.hear_of(b'A', 1);
    client.message(&bid(2));
    client.hear_of(b'A', 2);
    stop_in_order(venue);
}
