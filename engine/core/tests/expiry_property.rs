//! An expired order has no effect, however long it waits for its removal. These tests use only the events, not the
//! oracle.

use crate::common::*;
use lockstep_record::event::{CancelReason, Control};
use lockstep_record::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::cell::Cell;
use std::collections::BTreeMap;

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
            let acting = match message {
                Message::Executed(it) => it.user_ref.number,
                Message::SelfMatchCanceled(it) => it.user_ref.number,
                Message::Restated(it) => it.user_ref.number,
                Message::PriorityUpdate(it) => it.user_ref.number,
                Message::Modified(it) => it.user_ref.number,
                Message::Replaced(original, _) => *original,
                _ => continue,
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

fn for_each_stream(test: impl Fn(Vec<Draw>, u8)) {
    let config = Config { cases: 150, failure_persistence: None, ..Config::default() };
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
    for_each_stream(|draws, allocation| {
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
    for_each_stream(|draws, allocation| {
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
