//! UserRefNums of a venue that never closes continue at 1 after the highest one. A resent request
//! must still be ignored, and a number must never name two live orders.

use crate::common::*;
use lockstep_record::command::*;
use lockstep_record::*;

const MAX: u32 = u32::MAX;

fn continuous() -> Driver {
    let mut driver = venue();
    driver.send(&[continuous_calendar()]);
    driver
}

/// A bid of session 1 on a channel.
fn bid(epoch: u32, channel: u8, number: u32) -> Command {
    on(channel, command(1, epoch, enter(number, b'B', 1, 10_000)))
}

fn on(channel: u8, command: Command) -> Command {
    match channel {
        0 => command,
        _ => command.option(PartTag::USER_REF_IDX, [channel]),
    }
}

fn accepted(output: &[Output]) -> Vec<u32> {
    let number = |output: &Output| match output {
        Output::Event { message: Message::Accepted(terms), .. } => Some(terms.user_ref.number),
        _ => None,
    };
    output.iter().filter_map(number).collect()
}

fn query() -> Command {
    command(1, 1, AccountQuery { _reserved: 0 })
}

/// Rows O1 and O27. The leader fails after each prefix of the requests, and all are resent.
#[test]
fn requests_around_the_wrap_execute_exactly_once_across_a_failover() {
    for numbers in [[MAX - 1, MAX, 1, 2], [0xBFFF_FFFF, 0xC000_0000, 1, 2]] {
        for (channel, processed) in [0, 200].into_iter().flat_map(|it| (0..=4).map(move |n| (it, n))) {
            let mut driver = continuous();
            let bids = |epoch| numbers.map(|number| bid(epoch, channel, number));
            let mut all = accepted(&driver.send(&bids(1)[..processed]));
            driver.reload().unwrap();
            driver.term_start();
            driver.send(&[login(1, &USERS[0], 0)]);
            all.extend(accepted(&driver.send(&bids(2))));
            assert_eq!(all, numbers, "channel {channel}, {processed} processed");
        }
    }
}

#[test]
fn the_number_of_a_live_order_is_rejected_once_and_skipped_by_account_query() {
    let mut driver = continuous();
    driver.send(&[1, 2, 3, 9, 1 << 31, MAX].map(|number| bid(1, 0, number)));
    assert_eq!(lines(&driver.send(&[query()])), ["1: next #7"]);
    assert_eq!(lines(&driver.send(&[bid(1, 0, 1)])), ["1: rejected #1 0x100"]);
    let replace_by = |number| command(1, 1, replace(9, number, 1, 10_000));
    assert_eq!(lines(&driver.send(&[replace_by(2)])), ["1: rejected #2 0x100"]);
    assert_eq!(driver.machine.open_order_count(), 6);

    driver.send(&[command(1, 1, cancel(1, 0)), command(1, 1, cancel(2, 0))]);
    let resent = driver.send(&[bid(1, 0, 1), replace_by(2)]);
    assert_eq!(resent, [], "a rejected request must not execute when it is resent");

    // A mass cancel creates no order, so the number of a live one does not hold it up.
    let firm = *b"    ";
    let symbol = *b"BBBB    ";
    let body = MassCancel { user_ref_num: 3, firm, symbol };
    assert_eq!(lines(&driver.send(&[command(1, 1, body)])), ["1: mass cancel #3  BBBB"]);
    assert!(lines(&driver.send(&[replace_by(4)]))[0].starts_with("1: replaced #9 by #4"));
}

#[test]
fn numbers_wrap_again_and_again() {
    let mut driver = continuous();
    for step in 1..=40u32 {
        let number = step.wrapping_mul(0x3000_0001);
        let output = driver.send(&[bid(1, 0, number), bid(1, 0, number)]);
        assert_eq!(accepted(&output), [number]);
    }
}

/// A new timeline restates the live orders, whose numbers may be ahead of the last one.
#[test]
fn a_new_timeline_does_not_move_a_wrapped_channel() {
    let mut driver = continuous();
    driver.send(&[500, 1 << 31, MAX, 1].map(|number| bid(1, 0, number)));
    driver.start_timeline(7, 1 << 52);
    assert_eq!(driver.machine.last_user_ref(SessionId(1), 0), 1);
}

/// Row X9.
#[test]
fn numbers_do_not_wrap_in_a_venue_with_opening_hours() {
    let mut driver = venue();
    driver.send(&[bid(1, 0, MAX)]);
    assert_eq!(lines(&driver.send(&[bid(1, 0, 1), query()])), ["1: next #0"]);
    assert_eq!(accepted(&driver.send(&[bid(1, 1, 1)])), [1]);
}
