//! Page checksums detect corruption and do not depend on memory layout.

use super::*;

/// The checksums of all pages, in order.
fn pages(machine: &StateMachine) -> Vec<u64> {
    let mut cursor = PageCursor::default();
    let mut sums = Vec::new();
    loop {
        let page = machine.page(cursor);
        sums.push(page.sum);
        cursor = page.next;
        if cursor == PageCursor::default() {
            return sums;
        }
    }
}

/// Scenario: a bit flips in one node's memory and goes undetected until the order trades weeks
/// later, at a price that its owner never entered.
#[test]
fn page_checksums_detect_bit_flips_and_ignore_layout() {
    let machine = busy();
    let expected = pages(&machine);
    // The loaded copy has its orders in other slots.
    let mut loaded = Captured::of(&machine).load().unwrap();
    assert_eq!(pages(&loaded), expected);
    let flips: [fn(&mut StateMachine); 6] = [
        |m| resting(m).open.0 ^= 1 << 9,
        |m| resting(m).prev ^= 1,
        |m| detail(m).client_order_id[3] ^= 1,
        |m| session(m).next_outbound ^= 1 << 40,
        |m| instrument(m).last_price.0 ^= 1,
        |m| phase(m).reference_price.0 ^= 1,
    ];
    for (at, flip) in flips.iter().enumerate() {
        flip(&mut loaded);
        let found = pages(&loaded);
        let differing = found.iter().zip(&expected).filter(|(a, b)| a != b);
        assert!(differing.count() >= 1 && found.len() == expected.len(), "flip {at}");
        flip(&mut loaded);
        assert_eq!(pages(&loaded), expected, "flip {at} is undone");
    }
}
