//! Under the random flow of the differential tests, after every batch:
//! - the book rebuilt from ITCH is the engine's displayed book, order by order, in priority order;
//! - a node that resumed from an image and a checkpoint before the batch has sent the same bytes;
//! - a GLIMPSE snapshot has the same book, and so has an earlier snapshot with the rest of the stream.

use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::{Driver, Records, USERS, activate, close_day, login, open_day, operator, risk_bounds};
use crate::replay::Replay;
use lockstep_core::StateMachine;
use lockstep_record::command::{BreakTrade, RetireInstrument, StartTimeline};
use lockstep_record::{BatchInfo, Locate, Side};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::collections::BTreeMap;

const STREAM_LENGTH: usize = 500;
const STREAMS: usize = 10;

/// How often each situation occurred.
#[derive(Default, Debug)]
struct Reached(BTreeMap<String, usize>);

impl Reached {
    fn add(&mut self, name: &str, count: usize) {
        *self.0.entry(name.into()).or_default() += count;
    }

    fn require(&self, names: &[&str]) {
        for name in names {
            let count = self.0.get(*name).copied().unwrap_or(0);
            assert!(count != 0, "the flow never reached `{name}`: {self:?}");
        }
    }
}

/// Draws a log. The engine agrees with the oracle on all of it.
fn log_of(steps: &[Step], mix: Mix, reached: &mut Reached) -> Result<Pair, String> {
    let bounds = BOUNDS[usize::from(steps[0].pick % 2)];
    let allocation = steps[1].pick % if mix == Mix::Allocations { 5 } else { 14 };
    let mut pair = match steps[2].pick % 4 {
        0 => Pair::signed(Driver::logging(), Fault::None, bounds, allocation, -2_000),
        _ => Pair::with(Driver::logging(), Fault::None, bounds, allocation),
    };
    pair.send(&risk_bounds(4, 8, 2))?;
    if steps[3].pick.is_multiple_of(4) {
        pair.send(&activate("work_max", 3))?;
    }
    let mut rest = steps;
    while let Some(first) = rest.first() {
        let size = [1, 1, 2, 3, 4, 20][usize::from(first.pick % 6)];
        let (batch, later) = rest.split_at(size.min(rest.len()));
        for step in batch {
            between_batches(&mut pair, step)?;
        }
        pair.begin_batch();
        for step in batch {
            let command = step.command_of(&pair.oracle, mix);
            pair.add(&command);
        }
        pair.end_batch()?;
        pair.compare_books()?;
        rest = later;
    }
    let coverage = &pair.coverage;
    reached.add("triggered stop", coverage.triggered);
    reached.add("pegged trade", coverage.pegged);
    reached.add("allocation", coverage.rounds);
    reached.add("order in a reused locate", coverage.contracts[2]);
    reached.add("negative price", coverage.by_sign[0]);
    Ok(pair)
}

/// Passes time, and adds what the flow draws too seldom.
fn between_batches(pair: &mut Pair, step: &Step) -> Result<(), String> {
    pair.pass_time(step)?;
    match step.variation_value % 300 {
        0 => pair.term_start()?,
        1 => {
            pair.send(&close_day())?;
            pair.send(&open_day(pair.oracle.date() + 1))?;
        }
        2..=9 => {
            return pair.send(&Step { quantity: 7, ..*step }.about_units());
        }
        10..=17 => {
            return pair.send(&operator(BreakTrade {
                match_number: pair.oracle.last_match(),
                reason: b'E',
                _reserved: [0; 7],
            }));
        }
        18 => {
            let second = pair.driver.machine.instrument_at(Locate(2));
            return pair
                .send(&operator(RetireInstrument { instrument: second.map_or(0, |id| id.0), _reserved: [0; 4] }));
        }
        _ => return Ok(()),
    }
    let mut users = (1..).zip(&USERS);
    users.try_for_each(|(session, user)| pair.send(&login(session, user, 0)))
}

/// Makes every term begin with a new timeline, which the oracle does not have.
fn with_timeline(batch: &BatchInfo, records: &Records) -> Records {
    let mut records = records.clone();
    if batch.kind.begins_term() {
        let start = StartTimeline {
            first_reference: batch.index.0 << 16,
            first_match: batch.index.0 << 16,
            timeline: batch.term.0 as u32,
            _reserved: 0,
        };
        operator(start).write(&mut records);
    }
    records
}

fn count_orders(machine: &StateMachine, reached: &mut Reached) {
    for view in machine.instruments() {
        let sides = [Side::Buy, Side::Sell].into_iter();
        let orders = sides.flat_map(|side| machine.book_orders(view.instrument, side));
        for order in orders.filter(|order| !order.displayed.is_zero()) {
            let is_refreshed = order.display_reference != order.reference;
            reached.add("refreshed iceberg", is_refreshed.into());
            reached.add("iceberg in a call", (order.displayed < order.shown).into());
            reached.add("expired order", order.has_expired.into());
        }
    }
}

fn count_messages(batch: &BatchInfo, texts: &[String], reached: &mut Reached) {
    let has = |start: &str| texts.iter().any(|text| text.starts_with(start));
    texts.iter().for_each(|text| reached.add(&text[..1], 1));
    let carries = has("S O") && has("A") && batch.index.0 > 1;
    let begins_term = batch.kind.begins_term();
    reached.add("carried order", (carries && !begins_term).into());
    reached.add("timeline", (carries && begins_term).into());
    reached.add("roll", (has("S S") && !has("S O")).into());
    let follows = |first, second| {
        let pairs = texts.windows(2);
        pairs.filter(|it| it[0].starts_with(first) && it[1].starts_with(second)).count()
    };
    reached.add("refresh after an auction", follows('Q', 'A'));
}

fn check(mix: Mix, seed: &[u8; 32]) -> Reached {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, seed);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let streams = proptest::collection::vec(step(), STREAM_LENGTH);
    let mut reached = Reached::default();
    for stream in 0..STREAMS {
        let steps = streams.new_tree(&mut runner).unwrap().current().into_iter();
        let vary = [Step::about_rolls, Step::about_depth, |step| step][stream % 3];
        let steps: Vec<_> = steps.map(vary).collect();
        let pair = log_of(&steps, mix, &mut reached).unwrap_or_else(|error| panic!("{error}"));
        let mut replay = Replay::default();
        for (batch, records) in pair.driver.log.unwrap() {
            let before: Vec<_> = replay.node.machine().instruments().collect();
            let texts = replay.apply(&batch, &with_timeline(&batch, &records));
            let machine = replay.node.machine();
            for before in before {
                let now = machine.instrument(before.instrument);
                let is_rescaled = now.is_some_and(|now| now.scale != before.scale);
                reached.add("scale change", is_rescaled.into());
            }
            count_orders(machine, &mut reached);
            count_messages(&batch, &texts, &mut reached);
        }
        reached.add("orders compared", replay.compared);
    }
    println!("{mix:?}: {reached:?}");
    assert!(reached.0["orders compared"] > 10_000, "{reached:?}");
    reached.require(&["A", "D", "E", "U", "X", "P", "refreshed iceberg", "roll"]);
    reached
}

#[test]
fn the_book_is_the_engines_with_all_orders() {
    check(Mix::All, b"the book of an itch reader, 0001").require(&[
        "B",
        "carried order",
        "expired order",
        "negative price",
        "order in a reused locate",
        "scale change",
        "timeline",
    ]);
}

#[test]
fn the_book_is_the_engines_with_auctions() {
    check(Mix::Auctions, b"the book of an itch reader, 0002").require(&[
        "C",
        "I",
        "Q",
        "iceberg in a call",
        "refresh after an auction",
    ]);
}

#[test]
fn the_book_is_the_engines_with_stops() {
    check(Mix::Stops, b"the book of an itch reader, 0003").require(&["triggered stop"]);
}

#[test]
fn the_book_is_the_engines_with_allocations() {
    check(Mix::Allocations, b"the book of an itch reader, 0004").require(&["allocation"]);
}

#[test]
fn the_book_is_the_engines_with_pegs() {
    check(Mix::Pegs, b"the book of an itch reader, 0005").require(&["pegged trade"]);
}
