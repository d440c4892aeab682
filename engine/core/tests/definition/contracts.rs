//! Instrument ids and locates, and the expiry and settlement of contracts.

use crate::common::*;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{BreakTrade, EnterOrder, OperatorMassCancel, SetBounds};
use lockstep_record::event::{Control, Delivery, Event, EventSink, Refusal};
use lockstep_record::{FirmId, InstrumentId, Locate, PartTag, Price};

const WINS: &[u8; 8] = b"WINS    ";
const EXPIRY: u64 = 1_000;

/// The small venue with positions, and the contract 70,000.
fn venue() -> Driver {
    let mut driver = Driver::default();
    driver.send(&small_venue());
    driver.send(&[risk_bounds(16, 16, 0), define_contract(70_000, WINS, EXPIRY)]);
    driver
}

fn order(session: u32, number: u32, side: u8, quantity: u32) -> Command {
    let body = EnterOrder { symbol: *WINS, ..enter(number, side, quantity, 6_000) };
    command(session, 1, body)
}

/// Firm 1 buys 5 from firm 2, and has 4 more open.
fn traded() -> Driver {
    let mut driver = venue();
    driver.send(&[order(2, 1, b'S', 5), order(1, 1, b'B', 9)]);
    driver
}

fn refusal(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let output = driver.send(&[command.option(PartTag::OPERATOR_REQUEST, 1u64.to_le_bytes())]);
    let result = output.iter().find_map(|output| match output {
        Output::Control(Control::OperatorResult { refusal, .. }) => Some(*refusal),
        _ => None,
    });
    result.expect("the command has a result")
}

fn next_day(driver: &mut Driver) {
    let date = driver.machine.day().date + 1;
    driver.send(&[close_day(), open_day(date)]);
}

fn locate(driver: &Driver, id: u32) -> Option<u32> {
    Some(driver.machine.instrument(InstrumentId(id))?.locate.0)
}

/// What a sink learns about listings and settlements.
#[derive(Default)]
struct Reports(Vec<String>);

impl EventSink for Reports {
    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}

    fn control(&mut self, control: &Control) {
        if let Control::InstrumentSettled { instrument, price } = control {
            self.0.push(format!("{instrument} at {price}"));
        }
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.0.push(format!("{instrument} in {locate}"));
    }

    fn wants_final_positions(&self) -> bool {
        true
    }

    fn final_position(&mut self, _: InstrumentId, firm: FirmId, net: i128) {
        self.0.push(format!("firm {firm} has {net}"));
    }
}

fn reports(driver: &mut Driver, command: &Command) -> Vec<String> {
    let mut records = Records::default();
    let mut sink = Reports::default();
    command.write(&mut records);
    let batch = driver.batch(BatchKind::Commands, 1);
    records.with(|bytes| driver.machine.apply(&batch, bytes, &mut sink)).unwrap();
    sink.0
}

#[test]
fn a_contract_closes_for_good_at_its_expiry_time() {
    let mut driver = traded();
    assert_eq!(driver.machine.next_deadline().map(|at| at.0), Some(EXPIRY));
    driver.timestamp = EXPIRY - 2;
    assert!(driver.send(&[]).is_empty());
    let mut output = lines(&driver.send(&[order(2, 2, b'S', 4)]));
    output.sort();
    let wanted = ["-: 70000 expired", "-: 70000 is C", "1: canceled #1 4 E", "2: rejected #2 0x02"];
    assert_eq!(output, wanted);
    assert_eq!(driver.machine.next_deadline(), None);
    assert_eq!(refusal(&mut driver, set_state(70_000, b'T')), Some(Refusal::Undefined));
    let later = define_contract(70_000, WINS, 2 * EXPIRY);
    assert_eq!(refusal(&mut driver, later), Some(Refusal::Retired));
}

#[test]
fn an_unsettled_contract_keeps_its_positions_and_stays_closed() {
    let mut driver = traded();
    driver.send(&[set_schedule(70_000, [0, 0, 1, 0, 0], 0)]);
    driver.timestamp = 5_000_000;
    for _ in 0..3 {
        next_day(&mut driver);
        driver.reload().unwrap();
        let view = driver.machine.instrument(InstrumentId(70_000)).unwrap();
        assert!(view.awaits_settlement() && view.state as u8 == b'C');
    }
    assert_eq!(
        reports(&mut driver, &settle_instrument(70_000, 10_000)),
        ["70000 at 10000", "firm 1 has 5", "firm 2 has -5"]
    );
    next_day(&mut driver);
    assert_eq!(locate(&driver, 70_000), None);
}

#[test]
fn a_settlement_is_idempotent_and_is_repeated_after_a_correction() {
    let mut driver = traded();
    assert_eq!(refusal(&mut driver, settle_instrument(70_000, 0)), Some(Refusal::NotExpired));
    driver.timestamp = EXPIRY;
    assert_eq!(reports(&mut driver, &settle_instrument(70_000, 0)).len(), 3);
    assert!(reports(&mut driver, &settle_instrument(70_000, 0)).is_empty());
    assert_eq!(reports(&mut driver, &settle_instrument(70_000, -1))[0], "70000 at -1");
    let broken = operator(BreakTrade { match_number: 1, reason: b'E', _reserved: [0; 7] });
    assert_eq!(reports(&mut driver, &broken), ["70000 at -1"]);
    driver.reload().unwrap();
    let view = driver.machine.instrument(InstrumentId(70_000)).unwrap();
    assert_eq!(view.settlement_price, Some(Price(-1)));
}

#[test]
fn a_contract_that_expires_between_days_is_settled_at_once_and_never_trades_again() {
    let mut driver = venue();
    let body = EnterOrder { symbol: *WINS, time_in_force: b'6', ..enter(1, b'B', 5, 6_000) };
    let carried = command(1, 1, body).option(PartTag::EXPIRE_DATE_TIME, (1u64 << 60).to_le_bytes());
    driver.send(&[carried, close_day()]);
    driver.timestamp = EXPIRY;
    let later = define_contract(70_000, WINS, 2 * EXPIRY);
    assert_eq!(refusal(&mut driver, later), Some(Refusal::Retired));
    assert_eq!(refusal(&mut driver, settle_instrument(70_000, 0)), None);
    driver.reload().unwrap();
    let output = lines(&driver.send(&[open_day(20_250_102)]));
    assert!(output.contains(&"1: canceled #1 5 E".to_owned()), "{output:?}");
    assert!(!output.iter().any(|line| line.contains("restated")), "{output:?}");
}

#[test]
fn a_contract_needs_a_future_expiry_time_and_positions() {
    let mut driver = Driver::default();
    driver.send(&small_venue());
    let contract = define_contract(3, WINS, EXPIRY);
    assert_eq!(refusal(&mut driver, contract.clone()), Some(Refusal::PositionCapacity));
    driver.send(&[risk_bounds(16, 0, 0)]);
    driver.timestamp = EXPIRY - 1;
    assert_eq!(refusal(&mut driver, contract), Some(Refusal::ExpiryPassed));
}

#[test]
fn a_locate_is_reused_on_a_later_day_but_an_id_never() {
    let mut driver = traded();
    assert_eq!(locate(&driver, 70_000), Some(3));
    let collared = define_contract(70_000, WINS, EXPIRY).option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes());
    driver.send(&[collared, set_reference(70_000, 6_000), only_for(70_000, activate("quantity_max", 10))]);
    driver.send(&[crate::risk::limits::retire(70_000), settle_instrument(70_000, 0)]);
    let other = define_instrument(70_001, b"OTHER   ", 100, 1);
    assert_eq!(reports(&mut driver, &other), ["70001 in 4"]);
    next_day(&mut driver);
    driver.reload().unwrap();
    for used in [70_000, 3] {
        let again = define_instrument(used, WINS, 100, 1);
        assert_eq!(refusal(&mut driver, again), Some(Refusal::InstrumentIdUsed));
    }
    let new = InstrumentId(70_002);
    let fresh = InstrumentId(70_001);
    assert_eq!(driver.machine.next_instrument_id(), Some(new));
    assert_eq!(reports(&mut driver, &define_instrument(new.0, WINS, 100, 1)), ["70002 in 3"]);
    let machine = &driver.machine;
    let state = |id| {
        let view = machine.instrument(id).unwrap();
        let parameters = (machine.auction_parameters(id), machine.feature_limits(id), view.expires_at);
        (parameters, machine.auction(id), machine.statistics(id), machine.position(FirmId(1), id))
    };
    assert_eq!(state(new), state(fresh));
}

#[test]
fn a_roll_deletes_a_contract_only_when_its_orders_are_gone() {
    let mut driver = traded();
    let named = |command: Command| command.option(PartTag::INSTRUMENT_NAME, *b"WHO-WINS-2027");
    driver.send(&[named(define_contract(70_000, WINS, EXPIRY))]);
    let retire = crate::risk::limits::retire(70_000);
    driver.send(&[retire, settle_instrument(70_000, 0), roll_day(20_250_102)]);
    assert_eq!(locate(&driver, 70_000), Some(3));
    let successor = named(define_instrument(70_002, WINS, 100, 1));
    let first = define_instrument(70_001, b"OTHER   ", 100, 1);
    driver.send(&[roll_day(20_250_103), first]);
    assert_eq!(refusal(&mut driver, successor), None);
    let locates = [70_000, 70_001, 70_002].map(|id| locate(&driver, id));
    assert_eq!(locates, [None, Some(3), Some(4)]);
    assert_eq!(driver.machine.positions().count(), 0);
    assert_eq!(driver.machine.breakable_trades().count(), 0);
    driver.reload().unwrap();
}

/// Regression: an unknown id resolved to locate 0, which a mass cancel reads as "all instruments".
#[test]
fn a_mass_cancel_in_an_unknown_instrument_cancels_nothing() {
    let cancel =
        operator(OperatorMassCancel { session: 0, firm: 0, instrument: 69_999, group_id: 0, by_group: 0, side: 0 });
    assert_eq!(refusal(&mut traded(), cancel), Some(Refusal::Undefined));
}

#[test]
fn after_the_last_id_nothing_is_listed_and_trading_continues() {
    let mut driver = venue();
    driver.send(&[define_instrument(u32::MAX, b"LAST    ", 100, 1), crate::risk::limits::retire(u32::MAX)]);
    next_day(&mut driver);
    assert_eq!(driver.machine.next_instrument_id(), None);
    let again = define_instrument(u32::MAX, b"LAST    ", 100, 1);
    assert_eq!(refusal(&mut driver, again), Some(Refusal::InstrumentIdUsed));
    assert_eq!(refusal(&mut driver, define_contract(70_000, WINS, 2 * EXPIRY)), None);
}

/// 14 days with 5,000 contracts each use 70,000 ids in a table of 5,002.
#[test]
fn a_venue_lists_more_contracts_than_it_has_locates() {
    const DAILY: u32 = 5_000;
    let mut driver = Driver::default();
    driver.send(&small_venue());
    let capacity = operator(SetBounds {
        open_orders_max: driver.machine.bounds().open_orders_max,
        instruments_max: DAILY + 2,
        sessions_max: 8,
        firms_max: 8,
        price_levels_max: driver.machine.bounds().price_levels_max,
        _reserved: [0; 12],
    });
    driver.send(&[capacity, risk_bounds(16, 0, 0)]);
    let mut sizes = Vec::new();
    for day in 0..14 {
        let first = driver.machine.next_instrument_id().unwrap().0;
        let ids = first..first + DAILY;
        let expires_at = driver.timestamp + 100;
        let list = |id: u32| {
            let symbol = format!("C{id:07}").into_bytes().try_into().unwrap();
            define_contract(id, if id == first { WINS } else { &symbol }, expires_at)
        };
        driver.send(&ids.clone().map(list).collect::<Vec<_>>());
        assert_eq!(refusal(&mut driver, list(ids.end)), Some(Refusal::InstrumentCapacity));
        let mut trade = [order(2, 1, b'S', 5), order(1, 1, b'B', 9)];
        trade.iter_mut().for_each(|order| order.epoch = day + 1);
        driver.send(&trade);
        let position = driver.machine.position(FirmId(1), InstrumentId(first));
        assert_eq!(position.map(|it| it.net), Some(5), "day {day}");
        if day % 4 == 1 {
            driver.reload().unwrap();
        }
        driver.timestamp = expires_at;
        driver.send(&ids.map(|id| settle_instrument(id, 0)).collect::<Vec<_>>());
        next_day(&mut driver);
        driver.send(&[login(1, &USERS[0], 0), login(2, &USERS[1], 0)]);
        assert_eq!(driver.machine.instruments().count(), 2);
        let image = SavedImage::of(&driver.machine);
        sizes.push(image.0.iter().map(|(_, bytes)| bytes.len()).sum::<usize>());
    }
    assert_eq!(driver.machine.next_instrument_id(), Some(InstrumentId(70_003)));
    assert!(sizes.iter().all(|size| *size == sizes[0]), "{sizes:?}");
}

/// Regression: trailing stops whose trigger is beyond every price were ordered by the shape of their tree.
#[test]
fn a_node_that_loaded_a_snapshot_cancels_the_stops_of_a_contract_in_the_same_order() {
    let trailing = |number, offset: i32| {
        order(2, number, b'S', 1).option(PartTag::STOP_KIND, *b"T").option(PartTag::TRAIL_OFFSET, offset.to_le_bytes())
    };
    let higher = |session, number, side| {
        let body = EnterOrder { symbol: *WINS, ..enter(number, side, 1, 6_100) };
        command(session, 1, body)
    };
    let mut running = traded();
    running.send(&[trailing(2, 20_000), trailing(3, 10_000)]);
    running.send(&[higher(2, 4, b'S'), higher(1, 2, b'B')]);
    for mut driver in [running.copy(), running] {
        driver.timestamp = EXPIRY;
        let output = lines(&driver.send(&[]));
        assert_eq!(output[3..], ["2: canceled #3 1 E", "2: canceled #2 1 E"]);
    }
}

/// Regression: when the ring grew, a trade of a deleted contract, which no snapshot has, displaced an earlier trade.
#[test]
fn a_trade_of_a_deleted_contract_displaces_no_other() {
    let mut running = venue();
    let first = |session, side| command(session, 1, enter(1, side, 5, 10_000));
    running.send(&[first(1, b'B'), first(2, b'S')]);
    // Matches 1 and 18 share a slot in a ring of 17.
    running.start_timeline(7, 18);
    running.send(&[login(1, &USERS[0], 0), login(2, &USERS[1], 0)]);
    let mut second = [order(1, 2, b'B', 5), order(2, 2, b'S', 5)];
    second.iter_mut().for_each(|order| order.epoch = 2);
    let output = lines(&running.send(&second));
    assert!(output.last().unwrap().ends_with("match 18"), "{output:?}");
    let retire = crate::risk::limits::retire(70_000);
    running.send(&[retire, settle_instrument(70_000, 0), roll_day(20_250_102)]);
    for mut driver in [running.copy(), running] {
        driver.send(&[risk_bounds(16, 17, 0)]);
        assert_eq!(driver.machine.breakable_trades().count(), 1);
    }
}
