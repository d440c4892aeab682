//! With the feature `corrections_0_4`, the timers of many instruments fire in slices, unless they may uncross a book.
//!
//! Regression: the indications of 10,000 auctions stopped matching for 6 ms in every interval.

use crate::common::*;
use lockstep_record::command::*;
use lockstep_record::event::Control;
use lockstep_record::*;

const MS: u64 = 1_000_000;
const SLICE: usize = 256;
/// Instruments 3 to `LAST` have timers, and the last one waits for the third slice.
const LAST: u32 = 600;
const TIMED: usize = LAST as usize - 2;
const DUE_MS: u32 = 100;
const DUE: u64 = DUE_MS as u64 * MS;
const INTERVAL_MS: u32 = 10;

fn symbol(id: u32) -> [u8; 8] {
    format!("I{id:<7}").into_bytes().try_into().unwrap()
}

fn scheduled(id: u32, times_ms: [u32; 5]) -> Vec<Command> {
    let definition = define_instrument(id, &symbol(id), 100, 1);
    vec![definition.option(PartTag::INDICATION_INTERVAL, INTERVAL_MS.to_le_bytes()), set_schedule(id, times_ms, 0)]
}

fn begins_auction(id: u32) -> Vec<Command> {
    scheduled(id, [0, 0, 0, DUE_MS, 0])
}

fn closes(id: u32) -> Vec<Command> {
    scheduled(id, [0, 0, 0, 0, DUE_MS])
}

fn expires(id: u32) -> Vec<Command> {
    vec![define_contract(id, &symbol(id), DUE)]
}

fn timed_venue(define: impl Fn(u32) -> Vec<Command>) -> Driver {
    timed_venue_of(Driver::default(), define)
}

fn timed_venue_of(driver: Driver, define: impl Fn(u32) -> Vec<Command>) -> Driver {
    let Request::SetBounds(small) = bounds(64, 32).request else { unreachable!() };
    let mut commands = vec![
        operator(SetBounds { instruments_max: LAST, ..small }),
        risk_bounds(8, 8, 0),
        activate("corrections_0_3", 1),
        activate("corrections_0_4", 1),
    ];
    commands.extend((3..=LAST).flat_map(define));
    let mut driver = venue_of(driver);
    driver.send(&commands);
    driver
}

/// An order for the last instrument.
fn order(number: u32, side: u8, price: i64) -> EnterOrder {
    EnterOrder { symbol: symbol(LAST), ..enter(number, side, 1, price) }
}

fn count(output: &[Output], text: &str) -> usize {
    lines(output).iter().filter(|line| line.contains(text)).count()
}

fn state_changes(output: &[Output]) -> usize {
    output.iter().filter(|it| matches!(it, Output::Control(Control::InstrumentState { .. }))).count()
}

/// A released day with two slices of timers, and an order that fires its instrument's overdue timer.
pub fn overdue_day(driver: Driver) -> Driver {
    let mut driver = timed_venue_of(driver, |id| [begins_auction, closes, expires][id as usize % 3](id));
    driver.timestamp = DUE;
    assert_eq!(state_changes(&driver.send(&[])), SLICE);
    assert_eq!(state_changes(&driver.send(&[command(1, 1, order(1, b'S', 11_000))])), SLICE + 1);
    driver
}

#[test]
fn an_idle_venue_fires_all_slices_across_a_snapshot_and_a_failover() {
    for define in [begins_auction, closes, expires] {
        let mut driver = timed_venue(define);
        driver.timestamp = DUE;
        assert_eq!(state_changes(&driver.send(&[])), SLICE);
        driver.reload().unwrap();
        assert_eq!(state_changes(&driver.term_start()), SLICE);
        assert_eq!(driver.machine.next_deadline(), Some(Timestamp(DUE)));
        assert_eq!(state_changes(&driver.send(&[])), TIMED - 2 * SLICE);
        assert!(driver.machine.next_deadline().is_none_or(|at| at.0 > driver.timestamp));
    }
}

#[test]
fn an_overdue_instrument_never_trades_but_others_do() {
    let on_channel = |command: Command| command.option(PartTag::USER_REF_IDX, [7]);
    let hidden = |order| EnterOrder { display: b'N', ..order };
    for define in [begins_auction, closes, expires] {
        let mut driver = timed_venue(define);
        driver.send(&[
            command(1, 1, order(1, b'S', 11_000)),
            command(1, 1, order(2, b'S', 13_000)),
            command(1, 1, hidden(order(3, b'S', 10_500))),
            command(1, 1, enter(4, b'S', 1, 10_000)),
            on_channel(command(2, 1, order(1, b'B', 9_000))),
            command(3, 1, hidden(order(1, b'B', 12_000))).option(PartTag::PRICE_TYPE, "M"),
        ]);
        let send_at = |time, request: &Command| {
            let mut copy = driver.copy();
            copy.timestamp = time - 1;
            let output = copy.send(std::slice::from_ref(request));
            (count(&output, "executed"), state_changes(&output))
        };
        for request in [
            command(2, 1, order(2, b'B', 11_000)),
            on_channel(command(2, 1, replace(1, 2, 1, 11_000))),
            // The midpoint rises, so that the pegged bid reaches the hidden offer.
            command(1, 1, cancel(1, 0)),
        ] {
            assert_eq!(send_at(DUE - 1, &request), (2, 0), "{request:?}");
            assert_eq!(send_at(DUE, &request), (0, SLICE + 1), "{request:?}");
        }
        assert_eq!(send_at(DUE, &command(2, 1, enter(2, b'B', 1, 10_000))), (2, SLICE));
        assert_eq!(send_at(DUE, &command(1, 1, cancel(2, 0))), (0, SLICE));
        // A new sell type runs the order rule, which reads the trading state.
        assert_eq!(send_at(DUE, &command(1, 1, modify(2, b'T', 1))), (0, SLICE + 1));
    }
}

#[test]
fn no_timer_is_overdue_for_an_operator_or_without_the_feature() {
    let mut driver = timed_venue(closes);
    for record in [set_reference(1, 10_000), revert("corrections_0_4")] {
        let mut copy = driver.copy();
        copy.timestamp = DUE;
        assert_eq!(state_changes(&copy.send_by_record(&[record]).unwrap()[0]), TIMED);
    }
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), None);
    driver.timestamp = DUE;
    assert_eq!(state_changes(&driver.send(&[])), TIMED);
}

#[test]
fn an_uncrossing_does_not_wait_for_a_slice() {
    let driver = timed_venue(begins_auction);
    let end_ms = DUE_MS + 50;
    for auction in [
        vec![start_auction(LAST, b'L', end_ms, 0)],
        vec![set_state(LAST, b'V'), set_schedule(LAST, [0, 0, 0, 0, end_ms], 0)],
        vec![set_state(LAST, b'C'), set_state(LAST, b'P'), set_schedule(LAST, [0, 0, end_ms, 0, 0], 0)],
        // The auction's beginning is overdue as well.
        vec![set_state(LAST, b'C'), set_state(LAST, b'P'), set_schedule(LAST, [0, DUE_MS, 0, 0, end_ms], 0)],
    ] {
        let mut driver = driver.copy();
        driver.send(&auction);
        driver.send(&[command(1, 1, order(1, b'S', 10_000)), command(2, 1, order(1, b'B', 10_000))]);
        driver.timestamp = 2 * DUE;
        let output = driver.send(&[command(1, 1, cancel(1, 0))]);
        assert_eq!(count(&output, "executed"), 2, "{auction:?}");
        assert!(state_changes(&output) <= SLICE + 2, "{auction:?}");
    }
}

#[test]
fn indications_take_turns_if_more_fall_due_than_a_slice_fires() {
    let mut driver = timed_venue(|id| [scheduled(id, [0; 5]), vec![set_state(id, b'L')]].concat());
    let mut indications = [0; LAST as usize + 1];
    for _ in 0..6 {
        driver.timestamp += u64::from(INTERVAL_MS) * MS;
        let output = driver.send(&[]);
        assert_eq!(output.len(), SLICE);
        for event in output {
            let Output::Control(Control::Indication { instrument, .. }) = event else { panic!("{event}") };
            indications[instrument.0 as usize] += 1;
        }
    }
    assert!(indications[3..].iter().all(|&count| count >= 2), "{indications:?}");
}

/// One of two venues has an operator's record in each batch, so none of its timers is ever overdue.
#[test]
fn slices_change_no_admission_and_no_trade() {
    let busy = timed_venue(|id| match id {
        LAST => scheduled(id, [0; 5]),
        _ => [scheduled(id, [0; 5]), vec![set_state(id, b'L')]].concat(),
    });
    let results = |output: Vec<Output>| {
        let mut lines = lines(&output);
        lines.retain(|line| ["accepted", "replaced", "executed"].iter().any(|word| line.contains(word)));
        lines
    };
    let state = |driver: &Driver| driver.machine.auction(InstrumentId(LAST)).unwrap().state;
    let mut random = lockstep_random::Random(1);
    let mut below = |end: u32| random.below(end.into()) as u32;
    let (mut overdue, mut executions) = (0, 0);
    for _ in 0..6 {
        let mut sliced = busy.copy();
        let times_ms = [20, 50, 90, 170, 220].map(|time| time + below(30));
        sliced.send(&[set_state(LAST, b'C'), set_schedule(LAST, times_ms, 20)]);
        let mut prompt = sliced.copy();
        for number in 1..=28 {
            let price = 10_000 + 100 * i64::from(below(3));
            let request = match below(5) {
                0 => command(1, 1, replace(below(number), number, 1, price)),
                1 => command(1, 1, order(number, b'B', price + 100)),
                2 => command(2, 1, order(number, b'S', price)),
                _ => command(1 + below(2), 1, cancel(below(number), 0)),
            };
            sliced.timestamp += u64::from(INTERVAL_MS) * MS;
            prompt.timestamp = sliced.timestamp;
            let wanted = prompt.send(&[set_reference(1, 10_000), request.clone()]);
            executions += count(&wanted, "executed");
            assert_eq!(results(sliced.send(&[request])), results(wanted), "{times_ms:?}, request {number}");
            if state(&sliced) != state(&prompt) {
                overdue += 1;
                sliced.reload().unwrap();
            }
        }
    }
    assert!(overdue >= 5 && executions >= 10, "{overdue} overdue states, {executions} executions");
}
