//! An expired or cancelled order has no effect, however long it waits for its removal. These tests use only the events,
//! not the oracle.

use crate::common::*;
use lockstep_record::command::{EnterOrder, OperatorMassCancel, ResetProtection, SetProtection};
use lockstep_record::event::{CancelReason, Control};
use lockstep_record::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// Fewer than the work limit of the slow venue, so that no order is cancelled for it.
const STEPS: usize = 150;

/// Kind, session, price, quantity, variation.
type Draw = (u8, u32, i64, u32, u8);

fn draws() -> impl Strategy<Value = Vec<Draw>> {
    proptest::collection::vec((0..40u8, 1..4u32, 0..6i64, 1..12u32, 0..48u8), STEPS)
}

/// A venue whose slices remove `work_max / 100` orders.
fn venue_with(work_max: u64, allocation: u8) -> Driver {
    let mut driver = venue();
    let instrument = flow::allocated(define_instrument(1, b"AAAA    ", 100, 1), allocation.into());
    driver.send(&[bounds(1_000, 200), activate("work_max", work_max), instrument]);
    driver
}

/// The command of step `number`, from 1.
fn command_of(draw: Draw, number: u32, now: u64, has_pegs: bool) -> Command {
    let (kind, session, level, quantity, variation) = draw;
    let side = b"BS"[usize::from(kind % 2)];
    let price = 10_000 + (level + i64::from(kind % 2) * 3) * 100;
    let earlier = number.saturating_sub(quantity);
    let mut body = enter(number, side, quantity, price);
    body.time_in_force = b"000166"[usize::from(variation % 6)];
    let mut parts: Vec<(PartTag, Vec<u8>)> = Vec::new();
    match kind {
        0 | 1 => return roll_day(20_250_101 + number),
        2 => return set_state(1, b"TTV"[usize::from(variation % 3)]),
        3..=5 => return command(session, 1, replace(earlier, number, 20, price)),
        6 => return command(session, 1, cancel(earlier, 1)),
        7 => return command(session, 1, modify(earlier, side, 1)),
        8..=11 => {
            body.time_in_force = b'3';
            body.quantity = quantity * 2;
            body.price = [10_800, 10_000][usize::from(kind % 2)];
            parts.push((PartTag::MIN_QUANTITY, (quantity * u32::from(variation % 3)).to_le_bytes().into()));
        }
        12 | 13 => parts.push((PartTag::POST_ONLY, "P".into())),
        14 | 15 => parts.push((PartTag::MAX_FLOOR, 2u32.to_le_bytes().into())),
        16 | 17 => parts.push((PartTag::STOP_PRICE, 10_400u64.to_le_bytes().into())),
        18..=21 => parts.push((PartTag::SELF_TRADE_PREVENTION, vec![b"NOBD"[usize::from(variation / 12)]])),
        22 | 23 => body.display = b'N',
        24..=27 if has_pegs => {
            body.display = b'N';
            parts.push((PartTag::PRICE_TYPE, vec![b"MMRP"[usize::from(variation / 12)]]));
        }
        _ => {}
    }
    if body.time_in_force == b'6' {
        // Many orders share a deadline.
        parts.push((PartTag::EXPIRE_DATE_TIME, (now + 2).next_multiple_of(40).to_le_bytes().into()));
    }
    let with = |command: Command, (tag, value)| command.option(tag, value);
    parts.into_iter().fold(command(session, 1, body), with)
}

/// The number of the order that a message shows to be live.
fn acting_order(message: &Message) -> Option<u32> {
    let acting = match message {
        Message::Executed(it) => it.user_ref.number,
        Message::SelfMatchCanceled(it) => it.user_ref.number,
        Message::Restated(it) => it.user_ref.number,
        Message::PriorityUpdate(it) => it.user_ref.number,
        Message::Modified(it) => it.user_ref.number,
        Message::Replaced(original, _) => *original,
        _ => return None,
    };
    Some(acting)
}

/// When each order expires, by session and number, as its client knows it from the messages.
#[derive(Default)]
struct Lifetimes(BTreeMap<(u32, u32), (u8, u64)>);

impl Lifetimes {
    fn check(&mut self, now: u64, outputs: &[Output]) {
        for output in outputs {
            let (session, message) = match output {
                Output::Event { session, message, .. } => (*session, message),
                Output::Control(Control::DayRolled { .. }) => {
                    let days = self.0.values_mut().filter(|(time_in_force, _)| *time_in_force == b'0');
                    days.for_each(|(_, end)| *end = now.min(*end));
                    continue;
                }
                Output::Control(_) => continue,
            };
            if let Message::Accepted(terms) | Message::Replaced(_, terms) = message {
                let deadline = terms.options.iter().find(|(tag, _)| *tag == 204);
                let end = deadline.map_or(u64::MAX, |(_, it)| u64::from_le_bytes(it[..].try_into().unwrap()));
                self.0.insert((session, terms.user_ref.number), (terms.time_in_force, end));
            }
            let Some(acting) = acting_order(message) else {
                continue;
            };
            assert!(now < self.0[&(session, acting)].1, "after the expiry: {output}");
        }
    }

    /// The number of orders that have expired and are still in the machine.
    fn waiting(&self, driver: &Driver) -> usize {
        let open = (1..4).flat_map(|id| driver.machine.open_orders(SessionId(id)));
        let ends = open.map(|order| self.0[&(order.session.0, order.user_ref.number)].1);
        ends.filter(|end| *end <= driver.timestamp).count()
    }
}

fn for_each_stream(cases: u32, test: impl Fn(Vec<Draw>, u8)) {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep expiry property test 01");
    let streams = (draws(), proptest::sample::select(&[0, 3, 7, 7][..]));
    let outcome = TestRunner::new_with_rng(config, rng).run(&streams, |(draws, allocation)| {
        test(draws, allocation);
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn no_order_executes_after_its_expiry() {
    let exposed = Cell::new(0);
    for_each_stream(150, |draws, allocation| {
        let mut driver = venue_with(199, allocation);
        let mut lifetimes = Lifetimes::default();
        for (number, draw) in (1..).zip(draws) {
            let output = driver.send(&[command_of(draw, number, driver.timestamp, true)]);
            lifetimes.check(driver.timestamp, &output);
            let trades = lines(&output).iter().any(|line| line.contains("executed"));
            exposed.set(exposed.get() + usize::from(trades && lifetimes.waiting(&driver) != 0));
        }
        while driver.machine.next_deadline() == Some(Timestamp(driver.timestamp)) {
            let output = driver.send(&[]);
            lifetimes.check(driver.timestamp, &output);
        }
        assert_eq!(lifetimes.waiting(&driver), 0);
    });
    assert!(exposed.get() > 200, "only {} trades beside expired orders", exposed.get());
}

/// Pegged orders are left out, because they cross when the expired quote is removed, which is later with small slices.
#[test]
fn the_size_of_the_slices_changes_only_when_expired_orders_are_reported() {
    let lagged = Cell::new(0);
    let effects = |outputs: Vec<Output>| -> Vec<String> {
        let is_expiry = |output: &Output| {
            matches!(output, Output::Event { message: Message::Canceled(it), .. }
                if matches!(it.reason, CancelReason::Timeout | CancelReason::Closed))
        };
        outputs.iter().filter(|output| !is_expiry(output)).map(Output::to_string).collect()
    };
    for_each_stream(150, |draws, allocation| {
        let mut slow = venue_with(199, allocation);
        let mut fast = venue_with(1_000_000, allocation);
        for (number, draw) in (1..).zip(draws) {
            let command = [command_of(draw, number, slow.timestamp, false)];
            assert_eq!(effects(slow.send(&command)), effects(fast.send(&command)), "{command:?}");
            let lags = slow.machine.open_order_count() > fast.machine.open_order_count();
            lagged.set(lagged.get() + usize::from(lags));
        }
    });
    assert!(lagged.get() > 2_000, "only {} steps with expired orders", lagged.get());
}

/// A venue in which a fourth session has entered enough orders to make a cancel's visits exceed the budget.
fn venue_with_ballast(allocation: u8) -> Driver {
    let mut driver = venue_with(10_000, allocation);
    let mut commands = vec![
        bounds(2_000, 200),
        activate("corrections_0_3", 1),
        activate("corrections_0_4", 1),
        define_firm(3, b"CORP"),
        define_session(4, 3, b"FOURTH"),
        login(4, b"FOURTH", 0),
    ];
    let order = |number| EnterOrder { symbol: *b"BBBB    ", time_in_force: b'1', ..enter(number, b'T', 10, 10_000) };
    commands.extend((1..=500).map(|number| command(4, 1, order(number))));
    driver.send(&commands);
    driver
}

const ALL: OperatorMassCancel =
    OperatorMassCancel { session: 0, firm: 0, instrument: 0, group_id: 0, by_group: 0, side: 0 };

/// They select nothing, but ten of them spend the budget, and further ones delay the slices of a later cancel.
fn fruitless_cancels(count: u16) -> impl Iterator<Item = Command> {
    (1..=count).map(|group_id| operator(OperatorMassCancel { group_id, by_group: 1, ..ALL }))
}

/// A pending cancel that spares the ballast.
fn delayed_cancel((kind, session, ..): Draw) -> Vec<Command> {
    let side = b"BS"[usize::from(kind % 2)];
    let cancel = match kind % 5 {
        0 => b"KE".map(|state| set_entry_state(b'S', session, state)).into(),
        1 => b"KE".map(|state| set_entry_state(b'F', session.min(2), state)).into(),
        2 => vec![operator(OperatorMassCancel { instrument: 1, ..ALL })],
        3 => vec![operator(OperatorMassCancel { side, ..ALL })],
        _ => vec![operator(OperatorMassCancel { session, side, ..ALL })],
    };
    fruitless_cancels(40).chain(cancel).collect()
}

#[test]
fn a_pending_cancel_changes_only_when_its_orders_are_reported() {
    let exposed = compare_with_immediate_cancels(40, &[], |draw, number, now| {
        if number % 12 == 0 { delayed_cancel(draw) } else { vec![command_of(draw, number, now, false)] }
    });
    assert!(exposed > 100, "only {exposed} trades beside cancelled orders");
}

/// A protection trips at every second execution, also within a cascade of stops or an auction, and is reset while its
/// cancel is pending. The rule's verdicts depend on the trades since its last swap and on the state that it migrated.
#[test]
fn the_pending_cancel_of_a_protection_changes_no_later_trip_and_no_rule_state() {
    let rule = "state volume: number = 0
        reject restricted if quantity > 9 and volume > 20
        on trade volume = volume + quantity";
    let mut setup = vec![
        risk_bounds(8, 8, 2),
        activate("rules", 1),
        activate("rules_2", 1),
        define_rule(1, format!("version 2\n{rule}")),
        activate("order_rule", 1),
        define_rule(2, format!("version 2\nupgrades 1\n{rule}\nmigrate volume = old.volume - 10\nrevert volume = 0")),
    ];
    setup.extend([1, 2].map(|session| {
        operator(SetProtection {
            window: 1_000,
            quantity_max: 0,
            session,
            executions_max: 2,
            group_id: 0,
            by_group: 0,
            _reserved: [0; 5],
        })
    }));
    let exposed = compare_with_immediate_cancels(8, &setup, |draw, number, now| {
        let mut commands = Vec::from_iter(fruitless_cancels(30));
        commands.push(command_of(draw, number, now, false));
        commands.push(operator(ResetProtection { session: 1 + number % 2, group_id: 0, by_group: 0, _reserved: 0 }));
        let with_result = |command: Command| command.option(PartTag::OPERATOR_REQUEST, 1u64.to_le_bytes());
        match number % 20 {
            5 => commands.push(with_result(activate("order_rule", 2))),
            15 => commands.push(with_result(activate("order_rule", 1))),
            _ => {}
        }
        commands
    });
    assert!(exposed > 20, "only {exposed} trades beside cancelled orders");
}

/// Pegged orders cross when a killed quote is removed, so their trades cannot be compared with an immediate cancel's.
#[test]
fn among_pegs_and_stops_a_pending_kill_removes_exactly_its_orders() {
    let exposed = Cell::new(0);
    for_each_stream(20, |draws, allocation| {
        let mut driver = venue_with_ballast(allocation);
        let mut killed = BTreeSet::new();
        for (number, mut draw) in (1..).zip(draws) {
            if draw.0 >= 34 {
                // More of the orders are pegged.
                draw.0 = 24 + draw.0 % 2;
            }
            let order = command_of(draw, number, driver.timestamp, true);
            let output = driver.send(&[order]);
            check_kill(&output, &mut killed);
            let trades = lines(&output).iter().any(|line| line.contains("executed"));
            exposed.set(exposed.get() + usize::from(trades && !killed.is_empty()));
            if number % 15 == 0 {
                let session = draw.1;
                // The slice at the start of this batch can still make the session's pegged orders trade.
                let output = driver.send(&delayed_cancel((0, session, 0, 0, 0)));
                check_kill(&output, &mut killed);
                killed.extend(driver.machine.open_orders(SessionId(session)).map(|it| (session, it.user_ref.number)));
                driver.reload().unwrap();
            }
        }
        while driver.machine.is_removing_orders() {
            check_kill(&driver.send(&[]), &mut killed);
        }
        assert!(killed.is_empty(), "{killed:?} stay");
    });
    assert!(exposed.get() > 50, "only {} trades beside killed orders", exposed.get());
}

/// `killed` has the session and the number of each killed order that has not had its Canceled.
fn check_kill(outputs: &[Output], killed: &mut BTreeSet<(u32, u32)>) {
    for output in outputs {
        let Output::Event { session, message, .. } = output else { continue };
        if let Message::Canceled(it) = message {
            let was_killed = killed.remove(&(*session, it.user_ref.number));
            assert!(was_killed || it.reason != CancelReason::Supervisory, "not killed: {output}");
        } else if let Some(number) = acting_order(message) {
            assert!(!killed.contains(&(*session, number)), "after its kill: {output}");
        }
    }
}

/// Applies the batches that `batch_of` makes of a draw, a step's number and the time, with and without the ballast.
/// Without it each cancel completes within its record, as in the oracle. Returns the number of batches that traded
/// beside cancelled orders.
fn compare_with_immediate_cancels(
    cases: u32,
    setup: &[Command],
    batch_of: fn(Draw, u32, u64) -> Vec<Command>,
) -> usize {
    use CancelReason::{Closed, Supervisory, System, Timeout};
    let exposed = Cell::new(0);
    let effects = |outputs: Vec<Output>, removed: &mut Vec<(u32, u32, u32)>| {
        let mut effects = Vec::new();
        for output in outputs {
            assert!(!matches!(output, Output::Control(Control::OperatorResult { refusal: Some(_), .. })), "{output}");
            if let Output::Event { session, message: Message::Canceled(it), .. } = &output
                && matches!(it.reason, Closed | Supervisory | System | Timeout)
            {
                removed.push((*session, it.user_ref.number, it.quantity.0));
            } else {
                effects.push(output.to_string());
            }
        }
        effects
    };
    for_each_stream(cases, |draws, allocation| {
        let mut slow = venue_with_ballast(allocation);
        for command in setup {
            assert_eq!(refusal(&mut slow, command.clone()), None, "{command:?}");
        }
        let mut fast = slow.copy();
        slow.send(&[]);
        fast.send(&[set_entry_state(b'S', 4, b'K')]);
        let (mut late, mut early) = (Vec::new(), Vec::new());
        for (number, draw) in (1..).zip(draws) {
            let commands = batch_of(draw, number, slow.timestamp);
            let expected = effects(fast.send(&commands), &mut early);
            let trades = expected.iter().any(|line| line.contains("executed"));
            exposed.set(exposed.get() + usize::from(trades && late.len() < early.len()));
            assert_eq!(effects(slow.send(&commands), &mut late), expected, "{:?}", commands.last());
            if number % 50 == 0 {
                slow.reload().unwrap();
            }
        }
        while slow.machine.next_deadline() == Some(Timestamp(slow.timestamp)) {
            assert_eq!(effects(slow.send(&[]), &mut late), effects(fast.send(&[]), &mut early));
        }
        late.sort_unstable();
        early.sort_unstable();
        assert_eq!(late, early);
    });
    exposed.get()
}
