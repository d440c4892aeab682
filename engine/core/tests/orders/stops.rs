//! Stop orders combined with capacity limits, trading days, batches and long chains. All other
//! cases are in `scenarios/stops.txt`.

use crate::common::*;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::Disconnect;
use lockstep_record::*;

/// An untriggered stop needs no price level; if none is free at activation, its remainder is
/// cancelled.
#[test]
fn a_triggered_stop_without_a_price_level_is_cancelled() {
    let mut driver = Driver::default();
    let mut commands = small_venue();
    commands[0] = bounds(10, 2);
    driver.send(&commands);
    let trigger = 9_900u64.to_le_bytes();
    driver.send(&[
        command(1, 1, enter(1, b'B', 9, 9_900)),
        command(1, 1, enter(2, b'B', 9, 9_800)),
        command(3, 1, enter(1, b'S', 5, 10_000)).option(PartTag::STOP_PRICE, trigger),
    ]);
    let output = driver.send(&[command(2, 1, enter(1, b'S', 1, 9_900))]);
    let wanted = ["2: rejected #1 0x0F"];
    assert_eq!(lines(&output), wanted);
    let mut immediate = enter(2, b'S', 1, 9_900);
    immediate.time_in_force = b'3';
    let output = driver.send(&[command(2, 1, immediate)]);
    let wanted = [
        "2: accepted #2 S 1 AAAA @9900 tif 3 ref 4",
        "1: executed #1 1 @9900 A match 1",
        "2: executed #2 1 @9900 R match 1",
        "3: active #1 @10000 Y ref 5",
        "3: canceled #1 5 Z",
    ];
    assert_eq!(lines(&output), wanted);
}

#[test]
fn stops_expire_end_with_the_day_or_outlive_it() {
    let mut driver = venue();
    let stop = |number, price: i64| {
        command(1, 1, enter(number, b'S', 5, 9_000)).option(PartTag::STOP_PRICE, price.to_le_bytes())
    };
    let until = |number, time: u64| {
        let mut command = stop(number, 9_100).option(PartTag::EXPIRE_DATE_TIME, time.to_le_bytes());
        if let Request::EnterOrder(body) = &mut command.request {
            body.time_in_force = b'6';
        }
        command
    };
    driver.send(&[stop(1, 9_200), until(2, 5_000), until(3, 1_000_000), stop(4, 9_300)]);
    driver.timestamp = 6_000;
    assert_eq!(lines(&driver.send(&[])), ["1: canceled #2 5 T"]);
    let output = driver.send(&[close_day()]);
    assert_eq!(lines(&output)[..2], ["1: canceled #1 5 E", "1: canceled #4 5 E"]);
    let output = driver.send(&[open_day(20_250_102)]);
    assert_eq!(lines(&output)[4], "1: restated #3 R shows 0 @9000 ref 3");
    // It is still held, and the new day's trades trigger it.
    driver.send(&[login(2, &USERS[1], 0), login(3, &USERS[2], 0)]);
    let output = driver.send(&[command(2, 2, enter(1, b'B', 9, 9_100)), command(3, 2, enter(1, b'S', 1, 9_100))]);
    assert_eq!(lines(&output)[4], "1: active #3 @9000 Y ref 7");
}

/// Regression: the closing auction triggered a stop that outlives the day, and an operator resumed
/// trading in the instrument before the next day. The stop did not activate when that day opened,
/// only when a trade triggered another stop.
#[test]
fn a_stop_that_the_last_close_triggered_acts_when_the_day_opens() {
    let mut driver = venue();
    let mut waits = enter(1, b'S', 5, 9_000);
    waits.time_in_force = b'6';
    let close = |side, session| {
        let mut body = enter(1, side, 7, 10_000);
        body.cross_type = b'C';
        command(session, 1, body)
    };
    driver.send(&[
        command(1, 1, waits)
            .option(PartTag::STOP_PRICE, 10_000u64.to_le_bytes())
            .option(PartTag::EXPIRE_DATE_TIME, 1_000_000u64.to_le_bytes()),
        close(b'B', 2),
        close(b'S', 3),
        set_state(1, b'L'),
    ]);
    let output = driver.send(&[close_day()]);
    assert_eq!(lines(&output)[0], "2: executed #1 7 @10000 C match 1");
    // Nothing activates between days.
    let output = driver.send(&[set_state(1, b'T')]);
    assert_eq!(lines(&output), ["-: 1 is T"]);
    let output = driver.send(&[open_day(20_250_102)]);
    assert_eq!(lines(&output).last().unwrap(), "1: active #1 @9000 Y ref 4");
}

#[test]
fn a_lost_connection_cancels_waiting_stops() {
    let mut driver = venue();
    let mut session = match define_session(1, 1, &USERS[0]).request {
        Request::DefineSession(body) => body,
        _ => unreachable!(),
    };
    session.cancel_on_disconnect = 1;
    let trigger = 9_000u64.to_le_bytes();
    driver.send(&[operator(session), command(1, 1, enter(1, b'S', 5, 9_000)).option(PartTag::STOP_PRICE, trigger)]);
    let lost = Disconnect { connection: 1, reason: 1, _reserved: [0; 7] };
    let output = driver.send(&[command(1, 1, lost)]);
    assert_eq!(lines(&output), ["1: canceled #1 5 Z"]);
}

/// A record's trade triggers stops before the next record of the batch, not after the batch.
#[test]
fn stops_act_between_the_records_of_a_batch() {
    let mut driver = venue();
    let trigger = 10_000u64.to_le_bytes();
    driver.send(&[
        command(1, 1, enter(1, b'B', 9, 10_000)),
        command(3, 1, enter(1, b'S', 3, 10_000)).option(PartTag::STOP_PRICE, trigger),
    ]);
    let output = driver.send(&[command(2, 1, enter(1, b'S', 1, 10_000)), command(2, 1, enter(2, b'S', 9, 10_000))]);
    let wanted = [
        "2: accepted #1 S 1 AAAA @10000 tif 0 ref 3",
        "1: executed #1 1 @10000 A match 1",
        "2: executed #1 1 @10000 R match 1",
        "3: active #1 @10000 Y ref 4",
        "1: executed #1 3 @10000 A match 2",
        "3: executed #1 3 @10000 R match 2",
        "2: accepted #2 S 9 AAAA @10000 tif 0 ref 5",
        "1: executed #1 5 @10000 A match 3",
        "2: executed #2 5 @10000 R match 3",
    ];
    assert_eq!(lines(&output), wanted);
}

/// One trade starts a chain of thousands of stops, each of which triggers the next. They are handled as a list, without
/// recursion.
#[test]
fn long_stop_chain_completes() {
    const LENGTH: u32 = 2_000;
    let mut driver = Driver::default();
    let mut commands = small_venue();
    commands[0] = bounds(16 * LENGTH, 4 * LENGTH);
    driver.send(&commands);
    let mut chain = Vec::new();
    for at in 0..LENGTH {
        let price = 1_000_000 - i64::from(at) * 100;
        chain.push(command(1, 1, enter(at + 1, b'B', 1, price)));
        let body = enter(at + 1, b'S', 1, 100);
        chain.push(command(3, 1, body).option(PartTag::STOP_PRICE, price.to_le_bytes()));
    }
    let mut records = Records::default();
    chain.iter().for_each(|command| command.write(&mut records));
    driver.try_apply(BatchKind::Commands, &records).unwrap();
    let output = driver.send(&[command(2, 1, enter(1, b'S', 1, 1_000_000))]);
    let active = |output: &&Output| output.to_string().contains("active");
    // The last stop finds no bid and rests, but it is still triggered.
    assert_eq!(output.iter().filter(active).count(), LENGTH as usize);
    assert_eq!(driver.machine.open_order_count(), 1);
}
