//! Orders that expire at their own time or with the day, and orders that survive the day.

use crate::common::*;
use lockstep_record::*;

const SECOND: u64 = 1_000_000_000;

/// A bid that expires at an absolute time or after a number of seconds.
fn timed(number: u32, price: i64, tag: PartTag, value: &[u8]) -> Command {
    let mut body = enter(number, b'B', 5, price);
    body.time_in_force = b'6';
    command(1, 1, body).option(tag, value)
}

#[test]
fn orders_expire_by_deadline_then_by_reference_before_the_batch() {
    let mut driver = venue();
    let at = |time: u64| (PartTag::EXPIRE_DATE_TIME, time.to_le_bytes());
    let (tag, late) = at(5 * SECOND);
    driver.send(&[timed(1, 10_000, tag, &late)]);
    let (tag, soon) = at(3 * SECOND);
    driver.send(&[timed(2, 10_100, tag, &soon), timed(3, 10_200, tag, &soon)]);
    let secs = 4u32.to_le_bytes();
    driver.send(&[timed(4, 10_300, PartTag::EXPIRE_TIME, &secs)]);
    assert_eq!(driver.machine.next_deadline(), Some(Timestamp(3 * SECOND)));
    driver.timestamp = 3 * SECOND - 2;
    assert_eq!(driver.send(&[]), []);
    // An empty batch suffices; due orders expire before a sell in the batch can trade with them.
    let sell = command(2, 1, enter(1, b'S', 5, 10_100));
    let output = driver.send(&[sell]);
    let wanted = [
        "1: canceled #2 5 T",
        "1: canceled #3 5 T",
        "2: accepted #1 S 5 AAAA @10100 tif 0 ref 5",
        "1: executed #4 5 @10300 A match 1",
        "2: executed #1 5 @10300 R match 1",
    ];
    assert_eq!(lines(&output), wanted);
    assert_eq!(driver.machine.next_deadline(), Some(Timestamp(5 * SECOND)));
    driver.timestamp = 9 * SECOND;
    assert_eq!(lines(&driver.send(&[])), ["1: canceled #1 5 T"]);
    assert_eq!(driver.machine.next_deadline(), None);
}

#[test]
fn orders_good_till_a_date_outlive_the_day_and_are_restated() {
    let mut driver = venue();
    let far = (100 * SECOND).to_le_bytes();
    let soon = (50 * SECOND).to_le_bytes();
    let tag = PartTag::EXPIRE_DATE_TIME;
    driver.send(&[
        timed(7, 10_000, tag, &far),
        timed(8, 10_100, tag, &soon),
        timed(9, 10_200, PartTag::EXPIRE_TIME, &80_000u32.to_le_bytes()),
        command(1, 1, enter(10, b'B', 5, 10_000)),
    ]);
    let output = driver.send(&[close_day()]);
    // Good-till-time orders end with the day, like day orders.
    assert_eq!(lines(&output)[..3], ["1: canceled #9 5 E", "1: canceled #10 5 E", "1: system E"]);
    // Between days, no events are emitted and nothing falls due.
    assert_eq!(driver.machine.next_deadline(), None);
    driver.timestamp = 60 * SECOND;
    assert_eq!(driver.send(&[]), []);
    let output = driver.send(&[open_day(20_250_102)]);
    let wanted =
        ["1: system S", "2: system S", "3: system S", "1: canceled #8 5 T", "1: restated #7 R shows 5 @10000 ref 1"];
    assert_eq!(lines(&output)[1..], wanted);
    assert_eq!(numbers(&output, 1), [1, 2, 3]);
    // Its number is used on this day, too.
    assert_eq!(driver.machine.last_user_ref(SessionId(1), 0), 7);
    driver.send(&[login(1, &USERS[0], 0)]);
    assert_eq!(driver.send(&[command(1, 2, enter(7, b'B', 1, 10_000))]), []);
    let output = driver.send(&[command(2, 1, enter(1, b'S', 5, 10_000)), command(1, 2, cancel(7, 3))]);
    assert_eq!(lines(&output), ["1: canceled #7 2 U"]);
}

#[test]
fn replacement_inherits_deadline_by_default() {
    let mut driver = venue();
    let secs = 10u32.to_le_bytes();
    driver.send(&[timed(1, 10_000, PartTag::EXPIRE_TIME, &secs)]);
    let due = driver.machine.next_deadline();
    driver.timestamp += SECOND;
    let mut body = replace(1, 2, 5, 10_100);
    body.time_in_force = b'6';
    let output = driver.send(&[command(1, 1, body)]);
    assert!(lines(&output)[0].ends_with(" seconds=10"), "{:?}", lines(&output));
    assert_eq!(driver.machine.next_deadline(), due);
    let mut body = replace(2, 3, 5, 10_100);
    body.time_in_force = b'6';
    let again = command(1, 1, body).option(PartTag::EXPIRE_TIME, 20u32.to_le_bytes());
    driver.send(&[again]);
    assert_eq!(driver.machine.next_deadline(), Some(Timestamp(driver.timestamp + 20 * SECOND)));
    driver.send(&[command(1, 1, replace(3, 4, 5, 10_100))]);
    assert_eq!(driver.machine.next_deadline(), None);
}

fn good_till_cancel(number: u32, side: u8, price: i64) -> Command {
    let mut body = enter(number, side, 5, price);
    body.time_in_force = b'1';
    command(1, 1, body)
}

/// A venue whose slices remove one order, with `count` day bids of session 1 at 10,100 and then a GTC bid at 10,000.
fn with_day_bids(work_max: u64, count: u32) -> Driver {
    let mut driver = venue();
    driver.send(&[activate("work_max", work_max)]);
    let bids = (1..=count).map(|number| command(1, 1, enter(number, b'B', 5, 10_100)));
    driver.send(&bids.collect::<Vec<_>>());
    driver.send(&[good_till_cancel(count + 1, b'B', 10_000)]);
    driver
}

/// Applies empty batches, as an idle leader does, until no work is pending.
fn drain(driver: &mut Driver) -> Vec<String> {
    let mut all = Vec::new();
    while driver.machine.next_deadline() == Some(Timestamp(driver.timestamp)) {
        all.extend(lines(&driver.send(&[])));
    }
    all
}

#[test]
fn gtc_orders_keep_their_priority_over_a_roll_and_a_close() {
    let mut driver = venue();
    let mut to_gtc = replace(2, 4, 5, 10_000);
    to_gtc.time_in_force = b'1';
    driver.send(&[
        good_till_cancel(1, b'B', 10_000),
        command(1, 1, enter(2, b'B', 5, 10_000)),
        good_till_cancel(3, b'B', 10_000),
        command(1, 1, to_gtc),
        // A replacement has its own time in force: this one is a day order.
        command(1, 1, replace(3, 5, 5, 10_000)),
        roll_day(20_250_102),
    ]);
    assert_eq!(drain(&mut driver), ["1: canceled #5 5 E"]);
    driver.send(&[close_day(), open_day(20_250_103), login(2, &USERS[1], 0)]);
    let output = lines(&driver.send(&[command(2, 2, enter(1, b'S', 10, 10_000))]));
    assert_eq!(output[1], "1: executed #1 5 @10000 A match 1");
    assert_eq!(output[3], "1: executed #4 5 @10000 A match 2");
}

/// Regression: GTD orders shared a quarter of the capacity with iceberg, stop and pegged orders.
#[test]
fn gtc_and_gtd_orders_can_use_the_whole_capacity() {
    let far = (100 * SECOND).to_le_bytes();
    for is_gtc in [true, false] {
        let mut driver = venue();
        let capacity = driver.machine.bounds().open_orders_max;
        let order = |number| {
            if is_gtc {
                good_till_cancel(number, b'B', 10_000)
            } else {
                timed(number, 10_000, PartTag::EXPIRE_DATE_TIME, &far)
            }
        };
        driver.send(&(1..=capacity + 1).map(order).collect::<Vec<_>>());
        assert_eq!(driver.machine.open_order_count(), capacity);
    }
}

#[test]
fn an_aggressor_removes_the_expired_orders_in_its_way() {
    let mut driver = with_day_bids(99, 2);
    let sell = command(2, 1, enter(1, b'S', 5, 10_000));
    let output = lines(&driver.send(&[roll_day(20_250_102), sell]));
    let wanted = [
        "2: accepted #1 S 5 AAAA @10000 tif 0 ref 4",
        "1: canceled #1 5 E",
        "1: canceled #2 5 E",
        "1: executed #3 5 @10000 A match 1",
        "2: executed #1 5 @10000 R match 1",
    ];
    assert_eq!(output[output.len() - 5..], wanted);
}

#[test]
fn an_aggressor_that_meets_more_than_work_max_expired_orders_can_be_sent_again() {
    let mut driver = with_day_bids(2, 3);
    let sell = |number| command(2, 1, enter(number, b'S', 5, 10_000));
    let output = lines(&driver.send(&[roll_day(20_250_102), sell(1), sell(2)]));
    let wanted = [
        "1: canceled #1 5 E",
        "1: canceled #2 5 E",
        "2: canceled #1 5 L",
        "2: accepted #2 S 5 AAAA @10000 tif 0 ref 6",
        "1: canceled #3 5 E",
        "1: executed #4 5 @10000 A match 1",
        "2: executed #2 5 @10000 R match 1",
    ];
    assert_eq!(output[output.len() - 7..], wanted);
}

#[test]
fn a_request_for_an_expired_order_gets_the_cancel_of_the_expiry() {
    let mut driver = with_day_bids(99, 4);
    let output = lines(&driver.send(&[
        roll_day(20_250_102),
        command(1, 1, cancel(4, 0)),
        command(1, 1, cancel(3, 2)),
        command(1, 1, modify(2, b'B', 2)),
        command(1, 1, replace(1, 9, 5, 10_100)),
    ]));
    let wanted = [4, 3, 2, 1].map(|number| format!("1: canceled #{number} 5 E"));
    assert_eq!(output[output.len() - 4..], wanted);
    assert_eq!(driver.machine.open_order_count(), 1);
}

#[test]
fn slices_continue_after_a_snapshot_a_failover_and_a_second_roll() {
    let mut driver = with_day_bids(99, 4);
    driver.send(&[roll_day(20_250_102), command(2, 1, enter(1, b'B', 5, 9_000))]);
    assert_eq!(lines(&driver.send(&[])), ["1: canceled #1 5 E"]);
    driver.reload().unwrap();
    assert_eq!(lines(&driver.term_start()), ["1: canceled #2 5 E"]);
    assert_eq!(lines(&driver.send(&[roll_day(20_250_103)]))[0], "1: canceled #3 5 E");
    driver.reload().unwrap();
    assert_eq!(drain(&mut driver), ["1: canceled #4 5 E", "2: canceled #1 5 E"]);
    assert_eq!(driver.machine.open_order_count(), 1);
}
