//! Trading states, auctions, collars and daily prices: the examples in `docs/reference/matching.md`.

use crate::common::*;
use lockstep_core::inspect::TradingState;
use lockstep_record::command::EnterOrder;
use lockstep_record::*;

const MS: u64 = 1_000_000;

fn limit(session: u32, number: u32, side: u8, quantity: u32, price: i64) -> Command {
    command(session, 1, enter(number, side, quantity, price))
}

fn for_auction(mut order: Command, cross_type: u8) -> Command {
    let Request::EnterOrder(body) = &mut order.request else { unreachable!() };
    body.cross_type = cross_type;
    order
}

/// Bids of session 1, asks of session 2, in pre-open. A `reference` of 0 means none.
fn called(reference: i64, bids: &[(u32, i64)], asks: &[(u32, i64)]) -> Driver {
    let mut driver = venue();
    let closed = [set_state(1, b'C'), set_state(1, b'P')];
    driver.send(&closed);
    driver.send(&[set_reference(1, if reference == 0 { Price::NONE.0 } else { reference })]);
    for (session, side, orders) in [(1, b'B', bids), (2, b'S', asks)] {
        for (number, (quantity, price)) in (1..).zip(orders) {
            let output = driver.send(&[limit(session, number, side, *quantity, *price)]);
            assert_eq!(output.len(), 1, "{:?}", lines(&output));
        }
    }
    driver
}

/// Returns price, matched quantity, imbalance and imbalance side. Checks that the uncrossing agrees
/// with the indication.
fn outcome(driver: &mut Driver) -> (i64, u64, u64, char) {
    let view = driver.machine.auction(InstrumentId(1)).unwrap();
    let outcome = view.outcome.unwrap();
    let output = driver.send(&[set_state(1, b'O')]);
    assert_eq!(lines(&output)[0], "-: 1 is O");
    let price = outcome.price.0;
    let quantity = outcome.quantity;
    let side = outcome.imbalance_side as char;
    let indicated = format!("-: 1 would trade {quantity} @{price}, {} {side} over", outcome.imbalance);
    assert_eq!(lines(&output)[1], indicated);
    let output = lines(&driver.send(&[set_state(1, b'T')]));
    assert!(output.contains(&format!("-: 1 uncrossed {quantity} @{price} O")), "{output:?}");
    (price, quantity, outcome.imbalance, side)
}

/// Regression: the oracle processed due events before each record, which is correct only with one
/// record per batch. It ended a call phase of length 0 before later orders of the same batch, which
/// must still participate.
#[test]
fn events_due_within_a_batch_wait_for_the_next() {
    let mut driver = called(0, &[(100, 1_010_000)], &[(150, 1_000_000)]);
    let late_bid = limit(1, 2, b'B', 50, 1_000_000);
    let output = lines(&driver.send(&[start_auction(1, b'O', 0, 0), late_bid]));
    assert_eq!(output[0], "-: 1 is O");
    assert!(!output.iter().any(|line| line.contains("uncrossed")), "{output:?}");
    let due = driver.machine.next_deadline();
    assert_eq!(due, Some(Timestamp(driver.timestamp)));
    let output = lines(&driver.send(&[]));
    let uncrossed = "-: 1 uncrossed 150 @1000000 O".to_string();
    assert!(output.contains(&uncrossed), "{output:?}");
}

/// The search adds up 16 ticks at a time until it is near the price. Small quantities make those sums tie often.
#[test]
fn wide_books_uncross_as_in_the_oracle() {
    let mut random = lockstep_random::Random(1);
    for _ in 0..200 {
        let mut commands = small_venue();
        commands.extend([set_state(1, b'C'), set_state(1, b'P')]);
        let ticks = 20 + random.below(100);
        for number in 1..=2 + random.below(30) as u32 {
            let price = 10_000 + 100 * random.below(ticks) as i64;
            let order = enter(number, *random.pick(b"BS"), 1 + random.below(2) as u32, price);
            commands.push(match random.below(12) {
                0 => for_auction(command(1, 1, EnterOrder { price: 2_000_000_000, ..order }), b'O'),
                1 | 2 => for_auction(command(1, 1, order), b'O'),
                3 | 4 => command(1, 1, EnterOrder { display: b'N', ..order }),
                _ => command(1, 1, order),
            });
        }
        commands.extend([set_state(1, b'O'), set_state(1, b'T')]);
        let mut oracle = oracle::Oracle::new(oracle::fault::Fault::None);
        let wanted = Vec::from_iter(commands.iter().flat_map(|command| oracle.apply(1, command)));
        assert_eq!(lines(&Driver::default().send(&commands)), lines(&wanted));
    }
}

#[test]
fn price_maximises_volume() {
    let bids = [(100, 1_010_000), (50, 1_000_000)];
    let asks = [(80, 1_000_000), (70, 1_010_000)];
    let mut driver = called(0, &bids, &asks);
    assert_eq!(outcome(&mut driver), (1_010_000, 100, 50, 'S'));
}

#[test]
fn tie_break_minimises_imbalance() {
    let bids = [(100, 1_010_000), (60, 1_000_000)];
    let mut driver = called(1_000_000, &bids, &[(100, 1_000_000)]);
    assert_eq!(outcome(&mut driver), (1_000_100, 100, 0, 'N'));
}

#[test]
fn tie_break_follows_market_pressure() {
    let mut driver = called(1_000_000, &[(150, 1_010_000)], &[(100, 1_000_000)]);
    assert_eq!(outcome(&mut driver), (1_010_000, 100, 50, 'B'));
    let mut driver = called(1_010_000, &[(100, 1_010_000)], &[(150, 1_000_000)]);
    assert_eq!(outcome(&mut driver), (1_000_000, 100, 50, 'S'));
}

#[test]
fn tie_break_uses_reference_price() {
    for (reference, price) in [(1_003_000, 1_003_000), (1_050_000, 1_010_000), (900_000, 1_000_000), (0, 1_005_000)] {
        let mut driver = called(reference, &[(100, 1_010_000)], &[(100, 1_000_000)]);
        assert_eq!(outcome(&mut driver), (price, 100, 0, 'N'), "{reference}");
    }
}

/// Market orders trade first, at the auction price, and their remainder is cancelled.
#[test]
fn an_opening_auction_fills_the_market_first() {
    let mut driver = called(0, &[(10, 10_100)], &[(30, 10_000)]);
    let market = for_auction(limit(3, 1, b'B', 25, 2_000_000_000), b'O');
    let late = for_auction(limit(3, 2, b'B', 5, 10_000), b'O');
    driver.send(&[market, late]);
    driver.send(&[set_state(1, b'O')]);
    let output = driver.send(&[set_state(1, b'T')]);
    let wanted = [
        "3: executed #1 25 @10100 O match 1",
        "2: executed #1 25 @10100 O match 1",
        "1: executed #1 5 @10100 O match 2",
        "2: executed #1 5 @10100 O match 2",
        "-: 1 uncrossed 30 @10100 O",
        "3: canceled #2 5 I",
        "-: 1 is T",
    ];
    assert_eq!(lines(&output), wanted);
    let prices = driver.machine.statistics(InstrumentId(1)).unwrap();
    let all = (prices.open_price.get().unwrap(), prices.high_price.get().unwrap(), prices.low_price.get().unwrap());
    assert_eq!(all, (10_100, 10_100, 10_100));
    assert_eq!((prices.volume, prices.trade_count), (30, 2));
}

/// A reserve order participates with its full quantity and is refreshed afterwards.
#[test]
fn reserve_orders_participate_in_full() {
    let mut driver = venue();
    let floor = (PartTag::MAX_FLOOR, 5u32.to_le_bytes());
    driver.send(&[limit(1, 1, b'S', 40, 10_000).option(floor.0, floor.1)]);
    driver.send(&[set_state(1, b'V'), limit(2, 1, b'B', 28, 10_000)]);
    let output = driver.send(&[set_state(1, b'T')]);
    let wanted = [
        "2: executed #1 28 @10000 H match 1",
        "1: executed #1 28 @10000 H match 1",
        "-: 1 uncrossed 28 @10000 H",
        "1: restated #1 R shows 5 ref 3",
        "-: 1 is T",
    ];
    assert_eq!(lines(&output), wanted);
}

#[test]
fn each_state_accepts_its_order_types() {
    // For each state: a day order, an IOC order, and one order for each auction; 0 = accepted.
    let table: [(u8, [u16; 5]); 7] = [
        (b'C', [0x02, 0x02, 0x02, 0x02, 0x02]),
        (b'P', [0, 0x0F, 0, 0x14, 0]),
        (b'O', [0, 0x0F, 0, 0x14, 0]),
        (b'T', [0, 0, 0x14, 0x14, 0]),
        (b'H', [0x07, 0x07, 0x07, 0x07, 0x07]),
        (b'V', [0, 0x0F, 0x14, 0, 0]),
        (b'L', [0, 0x0F, 0x14, 0x14, 0]),
    ];
    for (state, wanted) in table {
        let mut driver = venue();
        let way: &[u8] = match state {
            b'P' | b'O' => &[b'C', state],
            _ => &[state],
        };
        for step in way {
            driver.send(&[set_state(1, *step)]);
        }
        let view = driver.machine.auction(InstrumentId(1)).unwrap();
        assert_eq!(view.state as u8, state);
        let mut immediate = enter(2, b'B', 5, 10_000);
        immediate.time_in_force = b'3';
        let orders = [
            limit(1, 1, b'B', 5, 10_000),
            command(1, 1, immediate),
            for_auction(limit(1, 3, b'B', 5, 10_000), b'O'),
            for_auction(limit(1, 4, b'B', 5, 10_000), b'H'),
            for_auction(limit(1, 5, b'B', 5, 10_000), b'C'),
        ];
        for (order, wanted) in orders.into_iter().zip(wanted) {
            let output = lines(&driver.send(&[order]));
            let state = state as char;
            match wanted {
                0 => assert!(output[0].contains("accepted"), "{state}: {output:?}"),
                why => assert!(output[0].ends_with(&format!("0x{why:02X}")), "{state}: {output:?}"),
            }
        }
    }
}

/// The schedule alone leads from pre-open to the close. The random end is within its limit and is
/// reproducible.
#[test]
fn schedule_drives_the_day() {
    let play = || {
        let mut driver = venue();
        driver.send(&[set_schedule(1, [10, 20, 30, 40, 50], 5), set_state(1, b'C')]);
        let mut seen = Vec::new();
        while let Some(next) = driver.machine.next_deadline() {
            assert!(next.0 > driver.timestamp);
            driver.timestamp = next.0 - 1;
            let output = driver.send(&[]);
            let state = driver.machine.auction(InstrumentId(1)).unwrap().state;
            seen.push((next.0, state, output.len()));
        }
        (seen, driver.machine.digest())
    };
    let (seen, digest) = play();
    let states: Vec<TradingState> = seen.iter().map(|(_, state, _)| *state).collect();
    use TradingState::*;
    let wanted = [PreOpen, OpeningAuction, OpeningAuction, Trading, ClosingAuction, ClosingAuction, Closed];
    assert_eq!(states, wanted);
    assert!((30 * MS..=35 * MS).contains(&seen[3].0), "{seen:?}");
    assert!((50 * MS..=55 * MS).contains(&seen[6].0), "{seen:?}");
    assert_eq!(play(), (seen, digest));
}

#[test]
fn a_halt_outlasts_the_schedule_and_ends_through_an_auction() {
    let mut driver = venue();
    driver.send(&[set_schedule(1, [0, 0, 0, 40, 50], 0), set_state(1, b'H')]);
    driver.timestamp = 45 * MS;
    assert_eq!(driver.send(&[]), []);
    driver.send(&[start_auction(1, b'V', 1, 0), limit(1, 1, b'B', 5, 10_000)]);
    driver.send(&[limit(2, 1, b'S', 5, 10_000)]);
    driver.timestamp += MS;
    let output = driver.send(&[]);
    assert_eq!(lines(&output)[0], "1: executed #1 5 @10000 H match 1");
    assert_eq!(lines(&output)[3], "-: 1 is T");
    driver.timestamp = 50 * MS;
    assert_eq!(lines(&driver.send(&[])), ["-: 1 is C"]);
}

fn collared(action: &str) -> Driver {
    let mut driver = venue();
    let define = define_instrument(1, b"AAAA    ", 100, 1)
        .option(PartTag::STATIC_COLLAR, 1_000u32.to_le_bytes())
        .option(PartTag::COLLAR_ACTION, action)
        .option(PartTag::AUCTION_DURATION, 3u32.to_le_bytes());
    driver.send(&[define, set_reference(1, 10_000)]);
    driver.send(&[limit(1, 1, b'S', 5, 11_000), limit(1, 2, b'S', 5, 11_100)]);
    driver
}

#[test]
fn a_collar_rejects_limits_and_stops_the_market() {
    let mut driver = collared("R");
    let output = driver.send(&[limit(2, 1, b'B', 10, 11_100)]);
    assert_eq!(lines(&output), ["2: rejected #1 0x1D"]);
    let output = driver.send(&[limit(2, 2, b'B', 10, 2_000_000_000)]);
    assert_eq!(lines(&output)[1], "1: executed #1 5 @11000 A match 1");
    assert_eq!(lines(&output)[3..], ["2: canceled #2 5 K"]);
}

#[test]
fn a_collar_calls_an_auction() {
    let mut driver = collared("V");
    let output = driver.send(&[limit(2, 1, b'B', 10, 11_100)]);
    assert_eq!(lines(&output)[3..], ["-: 1 is V", "-: 1 would trade 5 @11100, 0 N over"]);
    driver.timestamp += 3 * MS;
    let output = driver.send(&[]);
    assert_eq!(lines(&output)[0], "2: executed #1 5 @11100 H match 2");
}

/// Checks the official prices, and that the closing price becomes the next day's reference price.
#[test]
fn the_close_is_the_next_days_reference() {
    let mut driver = venue();
    driver.send(&[
        limit(1, 1, b'S', 5, 10_300),
        limit(2, 1, b'B', 5, 10_300),
        for_auction(limit(1, 2, b'S', 7, 10_000), b'C'),
        for_auction(limit(2, 2, b'B', 7, 10_000), b'C'),
    ]);
    driver.send(&[set_state(1, b'L')]);
    // Closing the day ends the auction.
    let output = driver.send(&[close_day()]);
    assert_eq!(lines(&output)[0], "2: executed #2 7 @10000 C match 2");
    let prices = driver.machine.statistics(InstrumentId(1)).unwrap();
    assert_eq!((prices.last_price.get().unwrap(), prices.closing_price.get().unwrap()), (10_000, 10_000));
    assert_eq!((prices.open_price.get().unwrap(), prices.high_price.get().unwrap()), (10_300, 10_300));
    driver.send(&[open_day(20_250_102)]);
    let prices = driver.machine.statistics(InstrumentId(1)).unwrap();
    assert_eq!((prices.volume, prices.previous_close_price.get().unwrap()), (0, 10_000));
    let view = driver.machine.auction(InstrumentId(1)).unwrap();
    assert_eq!(view.reference_price, Some(Price(10_000)));
    assert_eq!(view.state, TradingState::Closed);
}

#[test]
fn illegal_changes_are_refused_and_counted() {
    let mut driver = venue();
    let refused = driver.machine.counters().refused;
    let cases = [
        set_state(1, b'P'),
        set_state(1, b'O'),
        set_state(1, b'X'),
        set_state(9, b'H'),
        start_auction(1, b'T', 1, 0),
        start_auction(1, b'V', 86_400_001, 0),
        start_auction(1, b'V', 1, 3_600_001),
        set_schedule(1, [20, 10, 5, 0, 0], 0),
        set_schedule(1, [1, 2, 3, 4, 5], 3_600_001),
        set_reference(1, 10_050),
        set_reference(1, 0),
    ];
    let count = cases.len() as u64;
    for case in cases {
        assert_eq!(driver.send(std::slice::from_ref(&case)), [], "{case:?}");
    }
    assert_eq!(driver.machine.counters().refused, refused + count);
}

/// Regression: a hidden order arrived during an auction. The quote was unchanged afterwards, so no
/// pegged order was matched against the hidden one. A node that started from a snapshot did match
/// them, and diverged.
#[test]
fn a_pegged_order_trades_with_a_hidden_one_that_came_during_an_auction() {
    let order = |session, number, side, price, shown| {
        let mut body = enter(number, side, 10, price);
        body.display = shown;
        command(session, 1, body)
    };
    let mut driver = venue();
    driver.send(&[
        order(1, 1, b'B', 10_000, b'Y'),
        order(1, 2, b'S', 10_400, b'Y'),
        order(2, 1, b'B', 10_400, b'N')
            .option(PartTag::PRICE_TYPE, "P")
            .option(PartTag::PEG_OFFSET, (-100i32).to_le_bytes()),
        set_state(1, b'V'),
        order(3, 1, b'S', 10_200, b'N'),
    ]);
    let mut started = driver.copy();
    let output = driver.send(&[set_state(1, b'T')]);
    assert_eq!(
        lines(&output),
        ["-: 1 is T", "3: executed #1 10 @10200 J match 1", "2: executed #1 10 @10200 R match 1",]
    );
    assert_eq!(started.send(&[set_state(1, b'T')]), output);
}

/// Regression: the last pegged order was cancelled, then a hidden order and another pegged order
/// arrived. When the quote returned to the value cached for the first pegged order, the second was
/// not matched against the hidden order, except on a node that had restarted in between.
#[test]
fn new_pegged_order_invalidates_cached_quote() {
    let order = |session, number, side, price, shown| {
        let mut body = enter(number, side, 10, price);
        body.display = shown;
        command(session, 1, body)
    };
    let pegged = |number| {
        order(2, number, b'B', 10_400, b'N')
            .option(PartTag::PRICE_TYPE, "P")
            .option(PartTag::PEG_OFFSET, (-100i32).to_le_bytes())
    };
    let mut driver = venue();
    driver.send(&[
        order(1, 1, b'S', 10_400, b'Y'),
        pegged(1),
        order(1, 2, b'B', 9_000, b'Y'),
        command(2, 1, cancel(1, 0)),
        order(1, 3, b'S', 10_200, b'Y'),
        order(3, 1, b'S', 10_300, b'N'),
        pegged(2),
    ]);
    let mut started = driver.copy();
    let output = driver.send(&[command(1, 1, cancel(3, 0))]);
    assert_eq!(
        lines(&output),
        ["1: canceled #3 10 U", "3: executed #1 10 @10300 J match 1", "2: executed #2 10 @10300 R match 1",]
    );
    assert_eq!(started.send(&[command(1, 1, cancel(3, 0))]), output);
}
