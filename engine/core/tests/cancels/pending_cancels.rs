//! With the feature `corrections_0_4`, a cancel of many orders takes effect at once and removes them in slices.
//! `expiry_property.rs` compares it with a cancel that completes within its record.
//!
//! Regression: a kill stopped matching until its last order was removed, and orders could trade after the response to
//! their Mass Cancel.

use crate::common::*;
use lockstep_record::Quantity;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::*;
use lockstep_record::event::{CancelReason, Control, Delivery, Event, EventSink};
use lockstep_record::*;
use std::collections::BTreeSet;

const ORDERS: u32 = 3_000;
const ALL: OperatorMassCancel =
    OperatorMassCancel { session: 0, firm: 0, instrument: 0, group_id: 0, by_group: 0, side: 0 };

fn with_cancel_on_disconnect(session: u32, user: [u8; 6]) -> Command {
    operator(DefineSession { session, firm: 1, user, cancel_on_disconnect: 1, order_entry: 1, _reserved: [0; 8] })
}

fn offer(number: u32, price: i64) -> EnterOrder {
    EnterOrder { time_in_force: b'1', ..enter(number, b'S', 1, price) }
}

/// Session 1 has cancel-on-disconnect, and `ORDERS` funded GTC offers of quantity 1 at 1.0000.
fn busy_venue() -> Driver {
    busy_venue_of(Driver::default())
}

fn busy_venue_of(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    let mut commands = vec![
        bounds(8_000, 32),
        risk_bounds(8, 8, 2),
        activate("corrections_0_3", 1),
        activate("corrections_0_4", 1),
        with_cancel_on_disconnect(1, USERS[0]),
    ];
    commands.extend(funded::fund_small_venue(0, 0));
    commands.push(operator(funded::deposit(1, 3, "BTC", Amount(10_000 * Amount::ONE.0)).body()));
    commands.extend((1..=ORDERS).map(|number| command(1, 1, offer(number, 10_000))));
    driver.send(&commands);
    assert_eq!(driver.machine.open_order_count(), ORDERS);
    driver
}

fn mass_cancel(user_ref_num: u32) -> Command {
    command(1, 1, MassCancel { user_ref_num, firm: [b' '; 4], symbol: [b' '; 8] })
}

fn disconnect(session: u32, epoch: u32) -> Command {
    command(session, epoch, Disconnect { connection: 0, reason: 1, _reserved: [0; 7] })
}

fn kill() -> Command {
    set_entry_state(b'S', 1, b'K')
}

/// Each visits all orders, and selects none.
fn fruitless_cancels(count: u16) -> Vec<Command> {
    Vec::from_iter((1..=count).map(|group_id| operator(OperatorMassCancel { group_id, by_group: 1, ..ALL })))
}

/// What some batches did. Orders are given by session and number.
#[derive(Default)]
struct Tally {
    canceled: BTreeSet<(u32, u32)>,
    reasons: BTreeSet<u8>,
    executed: Vec<(u32, u32)>,
    restated: usize,
    visits: usize,
    was_pending: bool,
}

impl EventSink for Tally {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let session = to.session.0;
        match event {
            Event::Canceled(it) => {
                assert!(self.canceled.insert((session, it.user_ref.number)), "cancelled twice");
                self.reasons.insert(it.reason as u8);
            }
            Event::Executed(it) => self.executed.push((session, it.user_ref.number)),
            Event::ExecutedWithFee(it) => self.executed.push((session, it.executed.user_ref.number)),
            Event::OpenOrder(_) => self.restated += 1,
            Event::Rejected(it) => panic!("{it:?}"),
            _ => {}
        }
    }

    fn control(&mut self, _: &Control) {}

    fn progress(&mut self) {
        self.visits += 1;
    }

    fn cancel_pending(&mut self) {
        self.was_pending = true;
    }
}

impl Tally {
    /// Applies one batch. Returns the numbers of its cancels and visits.
    fn send(&mut self, driver: &mut Driver, commands: &[Command]) -> (usize, usize) {
        let (canceled, visits) = (self.canceled.len(), self.visits);
        let mut records = Records::default();
        commands.iter().for_each(|command| command.write(&mut records));
        let batch = driver.batch(BatchKind::Commands, records.count);
        records.with(|bytes| driver.machine.apply(&batch, bytes, self)).unwrap();
        driver.machine.check_invariants().unwrap();
        (self.canceled.len() - canceled, self.visits - visits)
    }

    /// Applies empty batches while work is due, like an idle leader, and checks the size of each slice.
    fn drain(&mut self, driver: &mut Driver) {
        while driver.machine.next_deadline().is_some_and(|at| at.0 <= driver.timestamp) {
            let (canceled, visits) = self.send(driver, &[]);
            assert!(canceled <= 250 && visits <= 1_250, "{canceled} cancels and {visits} visits in a slice");
        }
        assert!(!driver.machine.is_removing_orders());
    }
}

#[test]
fn every_cancel_takes_effect_at_once_and_spares_later_orders() {
    use CancelReason::{Supervisory, System, User};
    let kill_and_enable = |scope, id| Vec::from(b"KE".map(|state| set_entry_state(scope, id, state)));
    let protection = SetProtection {
        window: 1_000,
        quantity_max: 0,
        session: 1,
        executions_max: 1,
        group_id: 0,
        by_group: 0,
        _reserved: [0; 5],
    };
    let trip_and_reset = vec![
        operator(protection),
        command(3, 1, enter(1, b'B', 1, 9_000)),
        command(1, 1, offer(ORDERS + 1, 9_000)),
        operator(protection),
    ];
    let busy = busy_venue();
    for (mut commands, epoch, reason) in [
        (kill_and_enable(b'S', 1), 1, Supervisory),
        (kill_and_enable(b'F', 1), 1, Supervisory),
        (kill_and_enable(b'V', 0), 1, Supervisory),
        (vec![operator(OperatorMassCancel { instrument: 1, ..ALL })], 1, Supervisory),
        (vec![mass_cancel(ORDERS + 1)], 1, User),
        (vec![disconnect(1, 1), login(1, &USERS[0], 0)], 2, System),
        (trip_and_reset, 1, System),
    ] {
        commands.push(command(1, epoch, offer(ORDERS + 2, 10_000)));
        for waits in [false, true] {
            let mut driver = busy.copy();
            let mut tally = Tally::default();
            let (canceled, _) = tally.send(&mut driver, &commands);
            assert!((600..=800).contains(&canceled) && tally.was_pending, "{canceled} by {commands:?}");
            assert!(driver.machine.is_removing_orders());
            if waits {
                driver.reload().unwrap();
                tally.drain(&mut driver);
                assert_eq!(driver.machine.open_order_count(), 1);
            }
            tally.executed.clear();
            tally.send(&mut driver, &[command(2, 1, enter(1, b'B', 1, 10_000))]);
            tally.executed.sort_unstable();
            assert_eq!(tally.executed, [(1, ORDERS + 2), (2, 1)], "{commands:?}");
            assert!(tally.canceled.into_iter().eq((1..=ORDERS).map(|number| (1, number))));
            assert_eq!(tally.reasons, [reason as u8].into());
        }
    }
}

#[test]
fn a_killed_order_does_not_come_back() {
    let mut killed = busy_venue();
    let pegged = EnterOrder { display: b'N', ..offer(ORDERS + 1, 8_000) };
    let output = killed.send(&[
        command(3, 1, EnterOrder { side: b'B', ..offer(1, 8_000) }),
        command(1, 1, pegged).option(PartTag::PRICE_TYPE, "M"),
        command(1, 1, offer(ORDERS + 2, 8_000)).option(PartTag::STOP_PRICE, 8_000u64.to_le_bytes()),
    ]);
    assert_eq!(killed.machine.open_order_count(), ORDERS + 3, "{:?}", lines(&output));
    killed.send(&[kill(), set_entry_state(b'S', 1, b'E'), command(3, 1, offer(2, 10_100))]);
    killed.term_start();
    let logins = [1, 2].map(|id| login(id, &USERS[id as usize - 1], 0));
    killed.send(&logins);
    let bid = |epoch| command(2, epoch, enter(2, b'B', 1, 10_100));
    for commands in [
        vec![command(1, 2, replace(ORDERS, ORDERS + 3, 1, 8_000)), bid(2)],
        vec![command(2, 2, offer(1, 8_000)), bid(2)],
        vec![set_state(1, b'V'), bid(2), set_state(1, b'T')],
        vec![roll_day(20_250_102), bid(2)],
        vec![close_day(), open_day(20_250_102), logins[1].clone(), bid(3)],
        vec![revert("corrections_0_4"), bid(2)],
    ] {
        let mut driver = killed.copy();
        let mut tally = Tally::default();
        tally.send(&mut driver, &commands);
        driver.reload().unwrap();
        tally.drain(&mut driver);
        assert!(tally.executed.contains(&(3, 2)), "{commands:?}");
        assert!(tally.executed.iter().all(|(session, _)| *session != 1), "{commands:?}");
        assert_eq!(driver.machine.open_orders(SessionId(1)).count(), 0);
    }
}

#[test]
fn a_small_cancel_in_a_large_venue_completes_within_its_record() {
    let mut busy = busy_venue();
    let other = EnterOrder { symbol: *b"BBBB    ", ..enter(1, b'B', 10, 10_000) };
    busy.send(&[command(3, 1, other), command(2, 1, other)]);
    for cancel in [set_entry_state(b'F', 2, b'K'), operator(OperatorMassCancel { instrument: 2, ..ALL })] {
        let cancel = [cancel];
        assert_eq!(lines(&busy.copy().send(&cancel)), ["2: canceled #1 10 S", "3: canceled #1 10 S"]);
        let mut tally = Tally::default();
        assert_eq!((tally.send(&mut busy.copy(), &cancel), tally.was_pending), ((2, 0), false));
    }
    // A client's does so even if the batch's budget is spent.
    let own = command(2, 1, MassCancel { user_ref_num: 2, firm: [b' '; 4], symbol: [b' '; 8] });
    assert_eq!(lines(&busy.send(&[kill(), own])).last().unwrap(), "2: canceled #1 10 U");
}

#[test]
fn a_kill_reaches_a_session_that_may_no_longer_use_the_firm() {
    let mut driver = busy_venue();
    driver.send(&[command(3, 1, offer(1, 10_000)), define_session(3, 1, &USERS[2])]);
    assert_eq!(driver.machine.session(SessionId(3)).unwrap().firm, FirmId(1));
    assert_eq!(lines(&driver.send(&[set_entry_state(b'F', 2, b'K')])), ["3: canceled #1 1 S"]);
}

const SESSIONS: u32 = 1_500;

fn user(id: u32) -> [u8; 6] {
    format!("U{id:05}").into_bytes().try_into().unwrap()
}

/// The next batch finds the grace periods of all sessions over. From id 4 on, each has the token 7, an offer at
/// 1.0000 and cancel-on-disconnect. Only the last but one lacks that, and offers at 1.0100.
fn abandoned_venue() -> Driver {
    let mut driver = busy_venue();
    let mut commands = vec![bounds(8_000, 32), operator(SetGrace { grace: 1 })];
    if let Request::SetBounds(bounds) = &mut commands[0].request {
        bounds.sessions_max = SESSIONS;
    }
    for id in 4..=SESSIONS {
        let (definition, price) = if id == SESSIONS - 1 {
            (define_session(id, 1, &user(id)), 10_100)
        } else {
            (with_cancel_on_disconnect(id, user(id)), 10_000)
        };
        let login =
            login(id, &user(id), 0).option(PartTag::GATEWAY_LOGIN, GatewayLogin { token: 7, grace_ns: 1 }.encode());
        commands.extend([definition, login, command(id, 1, offer(1, price))]);
    }
    driver.send(&commands);
    driver.term_start();
    driver.timestamp += 1;
    driver
}

/// A released day with slices of on-close orders, of grace periods and of a large cancel. It ends while that cancel is
/// pending, so that its state hash covers one.
pub fn sliced_day(driver: Driver) -> Driver {
    const LAST_SESSION: u32 = 300;
    let mut driver = busy_venue_of(driver);
    let on_close = |number| EnterOrder { symbol: *b"BBBB    ", cross_type: b'C', ..enter(number, b'B', 10, 10_000) };
    driver.send(&Vec::from_iter((1..=1_000).map(|number| command(2, 1, on_close(number)))));
    driver.send(&[set_state(2, b'C')]);
    assert!(driver.machine.open_order_count() > ORDERS);
    while driver.machine.is_removing_orders() {
        driver.send(&[]);
    }

    let Request::SetBounds(limits) = bounds(8_000, 32).request else { unreachable!() };
    driver.send(&[operator(SetBounds { sessions_max: LAST_SESSION, ..limits }), operator(SetGrace { grace: 1 })]);
    for id in 4..=LAST_SESSION {
        let order = command(id, 1, offer(1, 10_100));
        driver.send(&[with_cancel_on_disconnect(id, user(id)), login(id, &user(id), 0), order]);
    }
    assert_eq!(driver.machine.open_order_count(), ORDERS + LAST_SESSION - 3);
    driver.send(&[mass_cancel(ORDERS + 1)]);
    driver.send(&[]);
    driver.term_start();
    driver.timestamp += 1;
    driver.send(&[]);
    driver.send(&[kill()]);
    assert!(driver.machine.is_removing_orders());
    driver
}

/// Regression: one batch ended all grace periods, which stopped matching for 5 ms with 10,000 sessions.
#[test]
fn grace_periods_end_in_slices_that_share_the_budget_of_cancels() {
    let mut driver = abandoned_venue();
    let mut tally = Tally::default();
    for batch in 1..=5 {
        let mut restarted = driver.copy();
        restarted.reload().unwrap();
        restarted.send(&[]);
        assert!(tally.send(&mut driver, &[]).0 <= 1_000);
        assert!(SavedImage::of(&restarted.machine) == SavedImage::of(&driver.machine));
        let is_resumable = |id: &u32| driver.machine.session(SessionId(*id)).unwrap().gateway_requests.is_some();
        assert!((4..=SESSIONS).filter(is_resumable).eq(256 * batch + 1..=SESSIONS));
        let live = driver.machine.book_orders(InstrumentId(1), Side::Sell).filter(|order| !order.has_expired);
        assert!(live.map(|order| order.session.0).eq([SESSIONS - 1]));
        assert!(driver.machine.is_removing_orders());
    }
    tally.send(&mut driver, &[]);
    tally.drain(&mut driver);
    assert_eq!(driver.machine.open_order_count(), 1);
}

#[test]
fn an_overdue_session_gains_nothing_and_loses_no_more() {
    let mut overdue = abandoned_venue();
    overdue.send(&[login(2, &USERS[1], 0)]);
    let (last, spared) = (SESSIONS, SESSIONS - 1);
    let bid = |epoch| command(2, epoch, enter(1, b'B', 1, 10_100));
    for (commands, left) in [
        (vec![bid(2)], 0),
        (vec![login(last, &user(last), 0), command(last, 2, offer(2, 10_200)), bid(2)], 1),
        (vec![resume(last, 7, 1), bid(2)], 0),
        (vec![define_session(last, 1, &user(last)), with_cancel_on_disconnect(spared, user(spared)), bid(2)], 0),
        (vec![set_state(1, b'V'), bid(2), set_state(1, b'T')], 0),
        (vec![roll_day(20_250_102), bid(2)], 0),
        (vec![close_day(), open_day(20_250_102), login(2, &USERS[1], 0), bid(3)], 0),
        (vec![revert("corrections_0_4"), bid(2)], 0),
    ] {
        let mut driver = overdue.copy();
        let mut tally = Tally::default();
        tally.send(&mut driver, &commands);
        driver.reload().unwrap();
        tally.drain(&mut driver);
        tally.executed.sort_unstable();
        assert_eq!(tally.executed, [(2, 1), (spared, 1)], "{commands:?}");
        assert_eq!(tally.reasons, [CancelReason::System as u8].into());
        assert_eq!(driver.machine.open_order_count(), left, "{commands:?}");
    }
}

/// Regression: the close removed them all in its record.
#[test]
fn unfilled_on_close_orders_are_removed_in_slices_and_never_return() {
    const ON_CLOSE: u32 = 1_200;
    let mut open = venue();
    let on_close = |number, side| EnterOrder { cross_type: b'C', ..enter(number, side, 1, 10_000) };
    let mut commands = vec![bounds(2_000, 32), activate("corrections_0_3", 1), activate("corrections_0_4", 1)];
    commands.extend((1..=ON_CLOSE).map(|number| command(1, 1, on_close(number, b'B'))));
    commands.push(command(3, 1, offer(1, 10_100)));
    open.send(&commands);
    let by_auction = vec![set_state(1, b'L'), set_state(1, b'C')];
    let mut next_auction = vec![set_state(1, b'T'), command(2, 1, on_close(1, b'S')), command(3, 1, on_close(2, b'B'))];
    next_auction.extend(by_auction.clone());
    for (close, reason) in
        [(by_auction, CancelReason::ImmediateOrCancel), (vec![set_state(1, b'C')], CancelReason::Closed)]
    {
        for (commands, canceled, executed) in [
            (vec![], 100, vec![]),
            (vec![roll_day(20_250_102)], 100, vec![]),
            (next_auction.clone(), 400, vec![(3, 2), (2, 1)]),
            (vec![close_day()], 400, vec![]),
            (vec![revert("corrections_0_4")], 400, vec![]),
        ] {
            let mut driver = open.copy();
            let mut tally = Tally::default();
            assert_eq!(tally.send(&mut driver, &close).0, 800);
            assert!(driver.machine.is_removing_orders());
            driver.reload().unwrap();
            assert_eq!(tally.send(&mut driver, &commands).0, canceled, "{commands:?}");
            assert_eq!(tally.reasons, [reason as u8].into());
            driver.reload().unwrap();
            tally.drain(&mut driver);
            assert_eq!(tally.executed, executed);
            assert!(tally.canceled.into_iter().eq((1..=ON_CLOSE).map(|number| (1, number))));
        }
    }
}

#[test]
fn reconnecting_does_not_fill_the_queue() {
    let mut driver = busy_venue();
    let reconnect =
        |epoch| [disconnect(1, epoch), login(1, &USERS[0], 0), command(1, epoch + 1, offer(ORDERS + epoch, 10_000))];
    let mut tally = Tally::default();
    assert_eq!(tally.send(&mut driver, &Vec::from_iter((1..=1_100).flat_map(reconnect))).0, 800);
    tally.drain(&mut driver);
    assert!(driver.machine.open_orders(SessionId(1)).map(|order| order.user_ref.number).eq([ORDERS + 1_100]));
}

#[test]
fn with_a_full_queue_a_kill_completes_at_once() {
    let mut driver = busy_venue();
    // The first one completes, and the queue holds `sessions_max` + 1,024.
    let mut commands = fruitless_cancels(1 + 8 + 1_024);
    assert_eq!(Tally::default().send(&mut driver.copy(), &commands), (0, 5_000));
    commands.push(kill());
    assert_eq!(Tally::default().send(&mut driver, &commands).0, ORDERS as usize);
    driver.reload().unwrap();
}

#[test]
fn an_order_that_takes_a_sell_type_under_cancel_is_cancelled() {
    let mut driver = busy_venue();
    let mut commands = fruitless_cancels(2);
    commands.push(operator(OperatorMassCancel { side: b'T', ..ALL }));
    commands.extend([command(1, 1, modify(1, b'T', 1)), command(1, 1, modify(2, b'E', 1))]);
    let mut tally = Tally::default();
    assert_eq!(tally.send(&mut driver, &commands).0, 1);
    tally.drain(&mut driver);
    assert_eq!(tally.canceled, [(1, 1)].into());
}

#[test]
fn the_slices_of_a_restatement_do_not_add_up_in_a_large_batch() {
    let mut driver = busy_venue();
    driver.send(&[query_open_orders(1, 1)]);
    let mut tally = Tally::default();
    tally.send(&mut driver, &vec![command(2, 1, cancel(1, 0)); 104]);
    assert_eq!(tally.restated, 4 * 100 + 101 * 2);
}

#[test]
fn a_damaged_pending_cancel_is_refused_or_harmless() {
    use lockstep_core::{Capacity, StateMachine, image::Section};
    let mut driver = busy_venue();
    driver.send(&[kill()]);
    let mut image = SavedImage::of(&driver.machine);
    let waiting = image.0.iter().position(|(section, _)| *section == Section::Waiting).unwrap();
    let mut errors = String::new();
    // The section ends with the count, the cancel, and the flag of a suspension.
    for at in (0..image.0[waiting].1.len()).rev().take(4 + 26 + 1) {
        image.0[waiting].1[at] ^= 2;
        let sections = Vec::from_iter(image.0.iter().map(|(section, bytes)| (*section, &bytes[..])));
        match StateMachine::load_image(Capacity::default(), &sections) {
            Ok(machine) => {
                assert!(SavedImage::of(&machine) == image, "byte {at}");
                Driver { machine, next_batch: Vec::new(), log: None, ..driver }.send(&[]);
            }
            Err(error) => errors += &error.to_string(),
        }
        image.0[waiting].1[at] ^= 2;
    }
    for expected in ["unknown session", "cursor disagree", "future orders", "unknown cancel reason"] {
        assert!(errors.contains(expected), "{expected}: {errors}");
    }
}

#[test]
fn large_cancels_do_not_delay_a_small_one() {
    let mut busy = busy_venue();
    busy.send(&[with_cancel_on_disconnect(4, *b"FOURTH"), login(4, b"FOURTH", 0)]);
    for session in [2, 4] {
        busy.send(&[1, 2, 3].map(|number| command(session, 1, offer(number, 10_000))));
    }
    let mut by_client = Vec::from_iter((1..=7).map(|number| mass_cancel(ORDERS + number)));
    by_client.extend([query_open_orders(1, 1), disconnect(1, 1)]);
    for large in [by_client, vec![operator(OperatorMassCancel { instrument: 1, ..ALL })]] {
        for (session, small) in
            [(4, disconnect(4, 1)), (2, set_entry_state(b'S', 2, b'K')), (2, set_entry_state(b'F', 2, b'K'))]
        {
            let mut driver = busy.copy();
            let mut commands = large.clone();
            commands.push(small);
            let (canceled, _) = Tally::default().send(&mut driver, &commands);
            assert!(canceled <= 803, "{canceled} by {commands:?}");
            assert_eq!(driver.machine.open_orders(SessionId(session)).count(), 0, "{commands:?}");
        }
    }
}

#[test]
fn pending_cancels_do_not_delay_a_restatement() {
    let mut driver = busy_venue();
    driver.send(&fruitless_cancels(10));
    driver.send(&[query_open_orders(1, 1)]);
    let mut tally = Tally::default();
    tally.send(&mut driver, &[]);
    assert_eq!(tally.restated, 100);
}

#[test]
fn only_live_orders_move_the_band() {
    let mut busy = busy_venue();
    let banded = define_instrument(3, b"CCCC    ", 100, 1)
        .option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes())
        .option(PartTag::INITIAL_REFERENCE_PRICE, 1_000_000i32.to_le_bytes());
    busy.send(&[banded]);
    for (side, price, stepped) in [(b'B', 1_040_000, 1_010_000), (b'S', 960_000, 990_000)] {
        let order = EnterOrder { symbol: *b"CCCC    ", ..enter(ORDERS + 1, side, 1, price) };
        let mut driver = busy.copy();
        for (commands, expected) in
            [(vec![command(1, 1, order), kill()], 1_000_000), (vec![command(2, 1, order)], stepped)]
        {
            driver.send(&commands);
            driver.timestamp += 8_000_000_000;
            driver.send(&[]);
            assert_eq!(driver.machine.collars(InstrumentId(3)).unwrap().reference_price, Some(Price(expected)));
        }
        assert!(driver.machine.open_orders(SessionId(1)).any(|order| order.user_ref.number == ORDERS + 1));
    }
}

#[test]
fn an_order_that_takes_nothing_rests_although_pegs_follow_a_killed_quote() {
    let mut killed = busy_venue();
    let bid = |number, price| EnterOrder { side: b'B', ..offer(number, price) };
    let pegged = |order| command(3, 1, EnterOrder { display: b'N', ..order }).option(PartTag::PRICE_TYPE, "M");
    killed.send(&[activate("work_max", 100), command(2, 1, bid(1, 8_000)), pegged(bid(1, 9_500)), kill()]);
    let passive = [
        command(2, 1, bid(2, 7_000)),
        command(2, 1, offer(3, 12_000)),
        command(2, 1, replace(2, 4, 1, 7_100)),
        pegged(bid(2, 9_500)),
    ];
    let mut driver = killed.copy();
    assert_eq!(Tally::default().send(&mut driver, &passive).0, 250, "only the slice removes orders");
    assert_eq!([2, 3].map(|id| driver.machine.open_orders(SessionId(id)).count()), [3, 2]);
    // Nothing trades at the midpoint of the killed quote.
    for (session, aggressor) in [(2, command(2, 1, offer(2, 9_000))), (3, pegged(offer(2, 9_000)))] {
        let output = lines(&killed.copy().send(&[aggressor]));
        assert_eq!(output.last(), Some(&format!("{session}: canceled #2 1 L")));
    }
}

#[test]
fn a_new_timeline_restates_killed_orders_and_then_cancels_them() {
    let mut driver = busy_venue();
    driver.send(&[command(3, 1, offer(1, 10_100)), kill()]);
    let mut output = driver.start_timeline(7, 1_000_000);
    driver.reload().unwrap();
    output.extend(driver.send(&[login(2, &USERS[1], 0), command(2, 2, enter(1, b'B', 1, 10_100))]));
    let (mut restated, mut canceled) = (BTreeSet::new(), BTreeSet::new());
    for output in &output {
        match output {
            Output::Event { session: 1, message: Message::Restated(it), .. } => {
                restated.insert(it.user_ref.number);
            }
            Output::Event { session: 1, message: Message::Canceled(it), .. } => {
                assert!(restated.contains(&it.user_ref.number));
                assert_eq!((it.quantity, it.reason), (Quantity(1), CancelReason::Supervisory));
                canceled.insert(it.user_ref.number);
            }
            _ => {}
        }
    }
    assert!(canceled.into_iter().eq(801..=ORDERS));
    assert_eq!(driver.machine.open_order_count(), 0, "the bid trades with the live offer");
}
