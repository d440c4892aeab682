//! Compares the state machine with the oracle after each random command: events, stream numbers,
//! visible book and invariants.
//!
//! `LOCKSTEP_OPERATIONS` sets the number of commands for each order mix (default 30,000 to 100,000). A
//! failure shrinks to a short stream. `detects_each_injected_fault` shows that the comparison can
//! fail: it injects one fault at a time into the oracle and expects a difference.

use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::fault::{
    BATCH_FAULTS, BROKER_FAULTS, CORRECTED_FUNDS_FAULTS, EXPIRY_FAULTS, FAULTS, FUNDS_FAULTS, Fault, SIGNED_FAULTS,
};
use crate::common::pair::{BOUNDS, Coverage, Pair};
use crate::common::scaled::{SCALINGS, set_rates};
use crate::common::signed::FLOORS;
use crate::common::{Driver, Message, Output, activate, continuous_calendar, risk_bounds, set_protocol_level};
use lockstep_core::{Feature, REGISTRY};
use lockstep_record::event::RejectReason;
use lockstep_test_support::sized;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};
use std::assert_matches;

const STREAM_LENGTH: usize = 400;
/// Maximum number of records in a batch: several times the machine's prefetch distance.
const BATCH_MAX: usize = 80;

fn operations() -> usize {
    operations_or(sized(30_000, 100_000))
}

fn operations_or(default: usize) -> usize {
    let name = "LOCKSTEP_OPERATIONS";
    let set = std::env::var(name).ok();
    set.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
}

/// Applies the steps in batches, cycling through these sizes. Rolls, expiring contracts and cancels keep the books
/// thin, so every fourth stream has few of them.
fn run(steps: &[Step], sizes: &[usize], mix: Mix, fault: Fault) -> Result<Coverage, String> {
    let mut steps = steps.to_vec();
    if steps[6].pick.is_multiple_of(4) {
        steps = steps.into_iter().map(Step::about_depth).collect();
    }
    play(pair_for(&steps, mix, fault), &steps, sizes, mix)
}

/// Applies the steps with a work limit of 1 to 4. No order of a small venue reaches the default.
fn run_limited(steps: &[Step], sizes: &[usize], mix: Mix, fault: Fault) -> Result<Coverage, String> {
    let mut pair = pair_for(steps, mix, fault);
    pair.send(&activate("work_max", u64::from(1 + steps[2].pick % 4)))?;
    play(pair, steps, sizes, mix)
}

/// Applies the steps at prices around zero.
fn run_signed(steps: &[Step], mix: Mix, fault: Fault) -> Result<Coverage, String> {
    let floor = FLOORS[usize::from(steps[2].pick % 4)];
    let new = |bounds, allocation| Pair::signed(Driver::default(), fault, bounds, allocation, floor);
    play(venue_for(steps, mix, new), steps, &[1], mix)
}

fn pair_for(steps: &[Step], mix: Mix, fault: Fault) -> Pair {
    venue_for(steps, mix, |bounds, allocation| Pair::new(fault, bounds, allocation))
}

fn venue_for(steps: &[Step], mix: Mix, new: impl Fn((u32, u32), u16) -> Pair) -> Pair {
    let bounds = BOUNDS[usize::from(steps[0].pick % 2)];
    let allocation = match mix {
        Mix::All => steps[1].pick % 14,
        Mix::Allocations => steps[1].pick % 5,
        Mix::Stops | Mix::Auctions | Mix::Pegs => 7,
    };
    let mut pair = new(bounds, allocation);
    if steps[3].pick.is_multiple_of(2) {
        pair.send(&continuous_calendar()).unwrap();
    }
    if steps[4].pick.is_multiple_of(2) {
        pair.send(&activate("reject_reasons", 1)).unwrap();
    }
    pair
}

fn play(mut pair: Pair, steps: &[Step], sizes: &[usize], mix: Mix) -> Result<Coverage, String> {
    let mut sizes = sizes.iter().cycle();
    let mut at = 0;
    let mut compared = 0;
    while at < steps.len() {
        let size = (*sizes.next().unwrap()).min(steps.len() - at);
        let batch = &steps[at..at + size];
        for step in batch {
            between_batches(&mut pair, step)?;
        }
        pair.begin_batch();
        for step in batch {
            let command = step.command_of(&pair.oracle, mix);
            pair.add(&command);
        }
        pair.end_batch()?;
        at += size;
        if at / 8 != compared || at == steps.len() {
            compared = at / 8;
            pair.compare_books()?;
        }
    }
    Ok(pair.coverage)
}

/// Sometimes advances the time, begins a new term, or reloads the machine from its image.
fn between_batches(pair: &mut Pair, step: &Step) -> Result<(), String> {
    pair.pass_time(step)?;
    if step.variation % 64 == 9 {
        pair.reload()?;
    }
    if step.variation % 64 == 41 {
        pair.leaves_no_trace(step.pick)?;
    }
    Ok(())
}

fn runner(cases: u32, seed: &[u8; 32]) -> TestRunner {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 4_000, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, seed))
}

#[test]
fn matches_oracle() {
    compare(Mix::All);
}

#[test]
fn matches_oracle_with_stops() {
    compare(Mix::Stops);
}

#[test]
fn matches_oracle_with_auctions() {
    compare(Mix::Auctions);
}

#[test]
fn matches_oracle_with_allocations() {
    compare(Mix::Allocations);
}

#[test]
fn matches_oracle_with_pegs() {
    compare(Mix::Pegs);
}

#[test]
fn matches_oracle_around_zero() {
    let mut total = Coverage::default();
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let cases = operations().div_ceil(STREAM_LENGTH * 6) as u32;
        let steps = proptest::collection::vec(step(), STREAM_LENGTH);
        let coverage = std::cell::RefCell::new(Coverage::default());
        let outcome = runner(cases, b"lockstep differential stream 078").run(&steps, |steps| {
            let one = run_signed(&steps, mix, Fault::None).map_err(TestCaseError::fail)?;
            coverage.borrow_mut().add(&one);
            Ok(())
        });
        if let Err(error) = outcome {
            panic!("{mix:?}: {error}");
        }
        total.add(&coverage.into_inner());
    }
    println!("around zero: {total:?}");
    let reached = [total.uncrossed, total.stopped, total.triggered, total.pegged];
    let mut counts = total.by_sign.iter().chain(&reached);
    assert!(counts.all(|count| count * 5_000 > total.commands), "{total:?}");
}

/// Applies the steps in other units, with more commands about limits and rates between them.
fn run_scaled(steps: &[Step], mix: Mix) -> Result<Coverage, String> {
    let scaling = SCALINGS[usize::from(steps[2].pick % 4)];
    let floor = steps[4].pick.is_multiple_of(4).then_some(FLOORS[0]);
    let new = |bounds, allocation| Pair::scaled(bounds, allocation, scaling, floor);
    let mut pair = venue_for(steps, mix, new);
    if !steps[5].pick.is_multiple_of(4) {
        pair.send(&set_rates("USD", &[("EUR", 1_080_000_001)]))?;
    }
    for step in steps {
        between_batches(&mut pair, step)?;
        if step.pick % 17 == 0 {
            pair.send(&step.about_units())?;
            pair.compare_books()?;
        }
        pair.send(&step.command_of(&pair.oracle, mix))?;
    }
    pair.compare_books().map(|()| pair.coverage)
}

#[test]
fn matches_oracle_across_scales() {
    let mut total = Coverage::default();
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let cases = operations().div_ceil(STREAM_LENGTH * 8) as u32;
        let steps = proptest::collection::vec(step(), STREAM_LENGTH);
        let coverage = std::cell::RefCell::new(Coverage::default());
        let outcome = runner(cases, b"lockstep differential stream 179").run(&steps, |steps| {
            let one = run_scaled(&steps, mix).map_err(TestCaseError::fail)?;
            coverage.borrow_mut().add(&one);
            Ok(())
        });
        if let Err(TestError::Fail(why, _) | TestError::Abort(why)) = outcome {
            panic!("{mix:?}: {why}");
        }
        total.add(&coverage.into_inner());
    }
    println!("across scales: {total:?}");
    let reached = [total.large, total.over_notional, total.uncrossed, total.rounds, total.pegged];
    assert!(reached.iter().all(|count| count * 5_000 > total.commands), "{total:?}");
}

#[test]
fn matches_oracle_with_live_prices() {
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let cases = operations().div_ceil(STREAM_LENGTH * 4) as u32;
        let counts = std::cell::Cell::new([0; 3]);
        let steps = proptest::collection::vec(step(), STREAM_LENGTH);
        let outcome = runner(cases, b"lockstep differential stream 122").run(&steps, |steps| {
            let pair = run_live_prices(&steps, mix).map_err(TestCaseError::fail)?;
            let [applied, refused, restored] = counts.get();
            let more = pair.oracle.live_prices;
            counts.set([applied + more.applied, refused + more.refused, restored + more.restored]);
            Ok(())
        });
        if let Err(TestError::Fail(why, _) | TestError::Abort(why)) = outcome {
            panic!("{mix:?}: {why}");
        }
        println!("{mix:?}: grids applied, grids refused, prices restored: {counts:?}");
        assert!(counts.get().iter().all(|count| *count >= cases as usize), "{mix:?}: {counts:?}");
    }
}

fn run_live_prices(steps: &[Step], mix: Mix) -> Result<Pair, String> {
    let mut pair = pair_for(steps, mix, Fault::None);
    pair.send(&risk_bounds(4, 8, 2))?;
    pair.send(&activate("live_allocation", 1))?;
    if steps[2].pick.is_multiple_of(4) {
        pair.send(&activate("work_max", 2))?;
    }
    for step in steps {
        between_batches(&mut pair, step)?;
        pair.send(&step.price_command(&pair.oracle, mix))?;
        if step.pick % 23 < 4 {
            pair.compare_books()?;
        }
    }
    pair.compare_books().map(|()| pair)
}

#[test]
fn matches_oracle_with_instrument_limits() {
    let reasons = [RejectReason::PriceAboveMax, RejectReason::NotionalBelowMin, RejectReason::InstrumentPositionLimit];
    let mut rejects = [0; 3];
    let mut total = Coverage::default();
    let mut runner = runner(1, b"lockstep differential stream 121");
    let streams = proptest::collection::vec(step(), STREAM_LENGTH);
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Pegs] {
        for _ in 0..operations().div_ceil(STREAM_LENGTH * 4) {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let mut pair = pair_for(&steps, mix, Fault::None);
            pair.events = Some(Vec::new());
            pair.send(&activate("instrument_limits", 1)).unwrap();
            for step in &steps {
                let played = between_batches(&mut pair, step)
                    .and_then(|()| pair.send(&step.instrument_limits_command(&pair.oracle, mix)))
                    .and_then(|()| pair.compare_books());
                played.unwrap_or_else(|why| panic!("{mix:?}: {why}"));
            }
            for output in pair.events.take().unwrap() {
                if let Output::Event { message: Message::Rejected(rejected), .. } = output
                    && let Some(at) = reasons.iter().position(|reason| *reason == rejected.reason)
                {
                    rejects[at] += 1;
                }
            }
            total.add(&pair.coverage);
        }
    }
    println!("with instrument limits: {rejects:?} {total:?}");
    let reached = [total.uncrossed, total.triggered, total.pegged];
    assert!(rejects.iter().chain(&reached).all(|count| count * 5_000 > total.commands), "{rejects:?} {total:?}");
}

#[test]
fn matches_oracle_with_recentred_collars_and_checked_reductions() {
    use crate::common::{define_instrument, revert, set_state};
    use lockstep_record::PartTag;
    let mut counts = [0; 4];
    let mut runner = runner(1, b"lockstep differential stream 129");
    let streams = proptest::collection::vec(step(), STREAM_LENGTH);
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Auctions, Mix::Pegs] {
        for _ in 0..operations().div_ceil(STREAM_LENGTH * 4) {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let mut pair = pair_for(&steps, mix, Fault::None);
            pair.send(&activate("instrument_limits", 1)).unwrap();
            for (at, step) in steps.iter().enumerate() {
                let command = match at % 250 {
                    0 => activate("corrections_0_3", 1),
                    240 => revert("corrections_0_3"),
                    _ if at % 50 == 10 => set_state(1, b'T'),
                    _ if at % 50 == 11 => {
                        let collar = [PartTag::STATIC_COLLAR, PartTag::DYNAMIC_COLLAR][usize::from(step.side % 2)];
                        define_instrument(1, b"AAAA    ", 100, 1)
                            .option(collar, u32::from(1 + step.price).to_le_bytes())
                            .option(PartTag::AUCTION_DURATION, u32::from(step.side).to_le_bytes())
                            .option(PartTag::COLLAR_ACTION, "V")
                    }
                    _ => step.instrument_limits_command(&pair.oracle, mix),
                };
                let played = between_batches(&mut pair, step)
                    .and_then(|()| pair.send(&command))
                    .and_then(|()| pair.compare_books());
                played.unwrap_or_else(|why| panic!("{mix:?}: {why}"));
            }
            counts = std::array::from_fn(|at| counts[at] + pair.oracle.corrected[at].get());
        }
    }
    println!("collars moved, market orders rejected, reductions refused, auctions extended: {counts:?}");
    assert!(counts.iter().all(|count| *count >= 3), "{counts:?}");
}

#[test]
fn matches_oracle_with_price_bands_and_firm_defaults() {
    let mut counts = std::collections::BTreeMap::new();
    let mut runner = runner(1, b"lockstep differential stream 141");
    let streams = proptest::collection::vec(step(), STREAM_LENGTH);
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        for stream in 0..operations().div_ceil(STREAM_LENGTH * 2) {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let mut pair = pair_for(&steps, mix, Fault::None);
            for feature in ["instrument_limits", "corrections_0_3", "live_prices", "live_allocation"] {
                pair.send(&activate(feature, 1)).unwrap();
            }
            for step in &steps {
                pair.driver.timestamp += step.band_pause();
                let played = between_batches(&mut pair, step).and_then(|()| {
                    let command = step.band_command(&pair.oracle, mix).unwrap_or_else(|| match stream % 4 {
                        0 => step.instrument_limits_command(&pair.oracle, mix),
                        1 if step.side == 0 => step.price_command(&pair.oracle, mix),
                        _ => step.about_depth().command_of(&pair.oracle, mix),
                    });
                    pair.send(&command)
                });
                played.and_then(|()| pair.compare_books()).unwrap_or_else(|why| panic!("{mix:?}, {stream}: {why}"));
            }
            for (name, count) in pair.oracle.band_events {
                *counts.entry(name).or_insert(0) += count;
            }
        }
    }
    println!("{counts:?}");
    for name in ["beyond the edge", "stranded", "step", "drift limit", "repeated"] {
        assert!(counts.get(name).is_some_and(|count| *count >= 3), "{name}: {counts:?}");
    }
}

#[test]
fn matches_oracle_near_the_minimum_notional_and_the_drift_limit() {
    let mut counts = std::collections::BTreeMap::new();
    let mut runner = runner(1, b"lockstep differential stream 166");
    let streams = proptest::collection::vec(step(), STREAM_LENGTH);
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        for stream in 0..operations().div_ceil(STREAM_LENGTH * 3) {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let mut pair = pair_for(&steps, mix, Fault::None);
            for feature in ["instrument_limits", "corrections_0_3", "corrections_0_4", "live_allocation"] {
                pair.send(&activate(feature, 1)).unwrap();
            }
            pair.send(&steps[2].with_minimum(mix)).unwrap();
            for step in &steps {
                pair.driver.timestamp += step.band_pause();
                let played = between_batches(&mut pair, step)
                    .and_then(|()| pair.send(&step.dust_command(&pair.oracle, mix)))
                    .and_then(|()| pair.compare_books());
                played.unwrap_or_else(|why| panic!("{mix:?}, {stream}: {why}"));
            }
            for (name, count) in
                pair.oracle.band_events.into_iter().chain([("last tenth", pair.oracle.last_tenth.get())])
            {
                *counts.entry(name).or_insert(0) += count;
            }
        }
    }
    println!("{counts:?}");
    for name in ["decremented aggressor", "decremented to dust", "decremented iceberg", "distant auction", "last tenth"]
    {
        assert!(counts.get(name).is_some_and(|count| *count >= 3), "{name}: {counts:?}");
    }
}

/// Applies the steps to funded instruments. Some streams have a low work limit, deep books or frequent rolls.
fn run_funded(steps: &[Step], mix: Mix, fault: Fault, has_market_buys: bool) -> Result<Coverage, String> {
    let mut pair = venue_for(steps, mix, |bounds, allocation| {
        let mut pair = Pair::new(fault, bounds, allocation);
        if has_market_buys {
            pair.send(&activate("corrections_0_3", 1)).unwrap();
        }
        pair.fund(&steps[2], allocation).unwrap();
        pair
    });
    if steps[5].pick.is_multiple_of(4) {
        pair.send(&activate("work_max", u64::from(1 + steps[5].side % 4)))?;
    }
    if steps[7].pick.is_multiple_of(2) {
        for command in [activate("post_only_reprice", 1), activate("attribution", 1), set_protocol_level(1, 1)] {
            pair.send(&command)?;
        }
    }
    if has_market_buys && steps[8].pick.is_multiple_of(2) {
        // A decrement then uses up a budget.
        pair.send(&activate("corrections_0_4", 1))?;
        pair.send(&activate("corrections_0_5", 1))?;
        pair.send(&crate::common::set_reference(1, 101_700))?;
    }
    let subject = [Step::about_depth, Step::about_rolls, |step| step][usize::from(steps[6].pick % 3)];
    for step in steps.iter().copied().map(subject) {
        between_batches(&mut pair, &step)?;
        pair.send_funded(&step, mix)?;
    }
    Ok(pair.coverage)
}

#[test]
fn matches_oracle_with_market_buys() {
    let total = compare_funded(true);
    assert!(total.funds.contains_key("between firms"), "{total:?}");
    for name in
        ["accepted by amount", "budget spent", "buyer's fee in USD", "fee in BTC", "final refusal", "in a series"]
    {
        assert!(total.funds.get(name).is_some_and(|count| count * 2_000 > total.commands), "{name}: {total:?}");
    }
}

fn compare_funded(has_market_buys: bool) -> Coverage {
    let mut total = Coverage::default();
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let mut runner = runner(1, b"lockstep differential stream 259");
        let streams = proptest::collection::vec(step(), STREAM_LENGTH);
        for stream in 0..operations().div_ceil(STREAM_LENGTH * 4) {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let one = run_funded(&steps, mix, Fault::None, has_market_buys);
            total.add(&one.unwrap_or_else(|why| panic!("{mix:?}, stream {stream}: {why}")));
        }
    }
    println!("with funds: {total:?}");
    total
}

#[test]
fn matches_oracle_with_funds() {
    let total = compare_funded(false);
    for name in [
        "Deposit",
        "Withdrawal",
        "fee in BTC",
        "fee in USD",
        "fee in EUR",
        "fee in an auction",
        "fee with a counterparty",
        "hold reported",
        "rejected InsufficientFunds",
        "rejected LimitRequired",
        "refused AssetUnknown",
        "refused InsufficientFunds",
        "refused SupplyExceeded",
        "refused TransferConflict",
        "refused TransferRepeated",
        "refused Undefined",
    ] {
        assert!(total.funds.get(name).is_some_and(|count| count * 2_000 > total.commands), "{name}: {total:?}");
    }
    let reached = [total.reloads, total.triggered, total.pegged, total.rounds, total.rolled, total.limited];
    assert!(reached.iter().all(|count| count * 2_000 > total.commands), "{total:?}");
}

#[test]
#[ignore = "slow: CI runs it"]
fn detects_each_injected_fault_of_funds() {
    for fault in FUNDS_FAULTS.into_iter().chain(CORRECTED_FUNDS_FAULTS) {
        let has_market_buys = CORRECTED_FUNDS_FAULTS.contains(&fault);
        let mut runner = runner(1, b"lockstep differential stream 260");
        let streams = proptest::collection::vec(step(), STREAM_LENGTH);
        let mut streams = (0..100).map(|_| streams.new_tree(&mut runner).unwrap().current());
        let is_detected = streams.any(|steps| run_funded(&steps, Mix::All, fault, has_market_buys).is_err());
        assert!(is_detected, "{fault:?} was not detected");
    }
}

/// Applies the steps with broker sessions, every second stream to funded instruments. Returns the brokers' messages.
fn run_brokers(steps: &[Step], mix: Mix, fault: Fault) -> Result<Vec<Message>, String> {
    let is_funded = steps[5].pick.is_multiple_of(2);
    let mut pair = pair_for(steps, mix, fault);
    if is_funded {
        pair.fund(&steps[2], 7)?;
    }
    pair.add_brokers(&steps[7])?;
    let subject = [Step::about_depth, Step::about_rolls, Step::about_limits][usize::from(steps[6].pick % 3)];
    let mut messages = Vec::new();
    for step in steps.iter().copied().map(subject) {
        between_batches(&mut pair, &step)?;
        let usual = if is_funded { step.funded_command(&pair.oracle, mix) } else { step.command_of(&pair.oracle, mix) };
        pair.events = Some(Vec::new());
        pair.send(&step.for_brokers(usual, &pair.oracle))?;
        pair.compare_books()?;
        for output in pair.events.take().unwrap() {
            if let Output::Event { session, message, .. } = output
                && pair.oracle.is_broker(session)
            {
                messages.push(message);
            }
        }
    }
    Ok(messages)
}

#[test]
fn matches_oracle_with_brokers() {
    let mut counts = std::collections::BTreeMap::new();
    let mut runner = runner(1, b"lockstep differential stream 152");
    let streams = proptest::collection::vec(step(), STREAM_LENGTH);
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        for stream in 0..operations().div_ceil(STREAM_LENGTH * 4) {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let messages = run_brokers(&steps, mix, Fault::None);
            for message in messages.unwrap_or_else(|why| panic!("{mix:?}, stream {stream}: {why}")) {
                let name = match message {
                    Message::Executed(_) => "executed",
                    Message::ExecutedWithFee(_) => "settled",
                    Message::SelfMatchCanceled(_) => "self-match",
                    Message::Replaced(..) => "replaced",
                    Message::OpenOrder(..) => "listed",
                    Message::Balance(_) => "balance",
                    Message::MassCancelResponse(_) => "mass cancel",
                    Message::Rejected(it) if it.reason == RejectReason::FirmNotAuthorized => "no firm",
                    _ => continue,
                };
                *counts.entry(name).or_insert(0) += 1;
            }
        }
    }
    println!("{counts:?}");
    assert!(counts.len() == 8 && counts.values().all(|count| count * 1_000 > operations()), "{counts:?}");
}

#[test]
fn detects_each_injected_fault_of_brokers() {
    for fault in BROKER_FAULTS {
        let mut runner = runner(1, b"lockstep differential stream 153");
        let streams = proptest::collection::vec(step(), STREAM_LENGTH);
        let mut streams = (0..200).map(|_| streams.new_tree(&mut runner).unwrap().current());
        let detected = streams.find(|steps| run_brokers(steps, Mix::All, fault).is_err());
        let steps = detected.unwrap_or_else(|| panic!("{fault:?} was not detected"));
        run_brokers(&steps, Mix::All, Fault::None).unwrap();
    }
}

#[test]
fn detects_each_injected_fault_around_zero() {
    for (fault, mix) in SIGNED_FAULTS {
        let mut runner = runner(1, b"lockstep differential stream 079");
        let streams = proptest::collection::vec(step(), STREAM_LENGTH);
        let mut streams = (0..100).map(|_| streams.new_tree(&mut runner).unwrap().current());
        let is_detected = streams.any(|steps| run_signed(&steps, mix, fault).is_err());
        assert!(is_detected, "{fault:?} was not detected");
    }
}

/// `detects_each_injected_fault` shows that guards trip in these streams.
#[test]
fn matches_oracle_with_guards_and_reverts() {
    let cases = operations().div_ceil(STREAM_LENGTH * 2) as u32;
    let steps = proptest::collection::vec(step().prop_map(Step::about_limits), STREAM_LENGTH);
    let outcome = runner(cases, b"lockstep differential stream 061").run(&steps, |steps| {
        let coverage = run(&steps, &[1], Mix::All, Fault::None);
        coverage.map(|_| ()).map_err(TestCaseError::fail)
    });
    if let Err(error) = outcome {
        panic!("{error}");
    }
}

fn compare(mix: Mix) {
    // `detects_each_injected_fault` shows that this many commands of the mix of all orders find every fault.
    let operations = if mix == Mix::All { operations_or(100_000) } else { operations() };
    let cases = operations.div_ceil(STREAM_LENGTH) as u32;
    let steps = proptest::collection::vec(step(), STREAM_LENGTH);
    let coverage = std::cell::RefCell::new(Coverage::default());
    let outcome = runner(cases, b"lockstep differential stream 001").run(&steps, |steps| {
        let one = run(&steps, &[1], mix, Fault::None).map_err(TestCaseError::fail)?;
        coverage.borrow_mut().add(&one);
        Ok(())
    });
    if let Err(error) = outcome {
        panic!("{error}");
    }
    let coverage = coverage.into_inner();
    println!("{mix:?}: {coverage:?}");
    let commands = coverage.commands;
    let pegged = match mix {
        Mix::All => commands / 1_000,
        Mix::Pegs => commands / 60,
        _ => 0,
    };
    assert!(coverage.pegged >= pegged, "too few trades with pegged orders");
    let (triggered, rounds) = match mix {
        Mix::All => (commands / 400, commands / 3_000),
        Mix::Stops => (commands / 100, 0),
        Mix::Pegs => (0, 0),
        Mix::Allocations => (0, commands / 160),
        Mix::Auctions => (commands / 2_000, 0),
    };
    assert!(
        coverage.triggered >= triggered && coverage.chained >= triggered / 20 && coverage.rounds >= rounds,
        "too few triggered stops or allocations"
    );
    assert!(coverage.commands >= operations);
    assert!(coverage.rolled * 1_000 > commands, "too few day rolls");
    assert!(coverage.reloads * 200 > coverage.commands, "{}", coverage.reloads);
    assert!(coverage.events * 2 > coverage.commands, "too few events");
    let (auctions, collars) = match mix {
        Mix::All => (commands / 1_000, commands / 4_000),
        Mix::Auctions => (commands / 300, commands / 1_200),
        Mix::Stops | Mix::Allocations | Mix::Pegs => (0, 0),
    };
    assert!(coverage.uncrossed >= auctions && coverage.stopped >= collars, "too few auction trades or collar hits");
    let enough = |count: &usize| *count > commands / 20_000;
    assert!(
        mix != Mix::All || coverage.contracts.iter().all(enough),
        "too few expiries, settlements or reused locates"
    );
    for (Feature { name, .. }, count) in REGISTRY.iter().zip(&coverage.changed) {
        assert!(
            mix != Mix::All || enough(count) || TESTED_ELSEWHERE.contains(name),
            "too few changes of {name}: activate it in engine/core/tests/common/flow.rs"
        );
    }
    assert!(mix != Mix::All || coverage.changed_while.iter().all(enough), "too few feature changes in a busy venue");
    assert!(
        coverage.in_use > commands / 10_000 && coverage.restated > commands / 1_000,
        "too few wrapped numbers of live orders, or too few restated orders"
    );
    assert!(coverage.without_trace * 400 > commands);
    assert!(mix != Mix::All || coverage.live_max >= BOUNDS[0].0 as usize, "the open-order capacity was never reached");
}

/// The features that the flow need not activate.
const TESTED_ELSEWHERE: [&str; 15] = [
    // The oracle has no order rules; `order_rules.rs` and `named_rules.rs` test them.
    "rules",
    "rules_2",
    "named_rules",
    "order_rule",
    "order_rule_2",
    "order_rule_3",
    "order_rule_4",
    // Only the feed reads it.
    "market_status",
    // These have their own flows or tests.
    "funds",
    "instrument_limits",
    "live_prices",
    "partition",
    "corrections_0_3",
    "corrections_0_4",
    "corrections_0_5",
];

#[test]
fn matches_oracle_under_small_work_limits() {
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let cases = operations().div_ceil(STREAM_LENGTH * 2) as u32;
        let coverage = std::cell::RefCell::new(Coverage::default());
        let outcome = runner(cases, b"lockstep differential stream 007").run(&batched(3), |(steps, sizes)| {
            let one = run_limited(&steps, &sizes, mix, Fault::None).map_err(TestCaseError::fail)?;
            coverage.borrow_mut().add(&one);
            Ok(())
        });
        if let Err(error) = outcome {
            panic!("{mix:?}: {error}");
        }
        let coverage = coverage.into_inner();
        println!("{mix:?} with a work limit: {coverage:?}");
        let backlogged = match mix {
            Mix::Stops => coverage.commands / 500,
            Mix::Allocations => 0,
            _ => coverage.commands / 10_000,
        };
        assert!(
            coverage.limited >= coverage.commands / 500 && coverage.backlogged >= backlogged,
            "{mix:?}: the work limit was reached too rarely"
        );
    }
}

/// Applies the steps with frequent rolls, and slices that remove one expired order. In every second stream the work
/// limit is so low that orders meet more expired ones than they may remove.
fn run_sliced(steps: &[Step], sizes: &[usize], mix: Mix, fault: Fault) -> Result<Coverage, String> {
    let mut pair = pair_for(steps, mix, fault);
    let work_max = [1, 2, 99, 99][usize::from(steps[2].pick % 4)];
    pair.send(&activate("work_max", work_max))?;
    let steps: Vec<Step> = steps.iter().map(|step| step.about_rolls()).collect();
    play(pair, &steps, sizes, mix)
}

#[test]
fn matches_oracle_while_expired_orders_wait() {
    let total = std::cell::RefCell::new(Coverage::default());
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let cases = operations().div_ceil(STREAM_LENGTH * 8) as u32;
        let mut runner = runner(cases, b"lockstep differential stream 082");
        let outcome = runner.run(&batched(40), |(steps, sizes)| {
            let one = run_sliced(&steps, &sizes, mix, Fault::None).map_err(TestCaseError::fail)?;
            total.borrow_mut().add(&one);
            Ok(())
        });
        if let Err(error) = outcome {
            panic!("{mix:?}: {error}");
        }
    }
    let total = total.into_inner();
    println!("with expired orders: {total:?}");
    let rare = [total.too_many_expired, total.overlapping_rolls];
    let mut counts = total.expired_met.iter().chain(&rare);
    assert!(counts.all(|count| count * 20_000 > total.commands), "{total:?}");
}

#[test]
fn detects_each_injected_fault_of_expiry() {
    for fault in EXPIRY_FAULTS {
        let config = Config { cases: 100, failure_persistence: None, max_shrink_iters: 0, ..Config::default() };
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 083");
        let outcome = TestRunner::new_with_rng(config, rng).run(&batched(40), |(steps, sizes)| {
            let coverage = run_sliced(&steps, &sizes, Mix::All, fault);
            coverage.map(|_| ()).map_err(TestCaseError::fail)
        });
        assert_matches!(outcome, Err(TestError::Fail(..)), "{fault:?} was not detected");
    }
}

/// Each fault changes one line of the oracle. A comparison that missed it would also miss the same
/// bug in the machine.
#[test]
#[ignore = "slow: CI runs it"]
fn detects_each_injected_fault() {
    for fault in FAULTS {
        // Allocations among several orders at one price are rare in the other mix.
        let mix = match fault {
            Fault::AllocationNotInLots
            | Fault::MinimumAllocationIgnored
            | Fault::RemainderToLast
            | Fault::NoTopShare
            | Fault::TopShareRoundedDown => Mix::Allocations,
            _ => Mix::All,
        };
        let run = match fault {
            Fault::WorkLimitOffByOne | Fault::NoBacklog | Fault::MinimumIgnoresWorkLimit => run_limited,
            _ => run,
        };
        let is_of_guards =
            matches!(fault, Fault::GuardOffByOne | Fault::GuardWindowOffByOne | Fault::PreviousValueDropped);
        let step = step().prop_map(move |step| if is_of_guards { step.about_limits() } else { step });
        let steps = proptest::collection::vec(step, STREAM_LENGTH);
        let config = Config {
            // As many streams as in a normal run.
            cases: 250,
            failure_persistence: None,
            max_shrink_iters: 0,
            ..Config::default()
        };
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 002");
        let streams = std::cell::Cell::new(0);
        let outcome = TestRunner::new_with_rng(config, rng).run(&steps, |steps| {
            streams.set(streams.get() + 1);
            run(&steps, &[1], mix, fault).map(|_| ()).map_err(TestCaseError::fail)
        });
        assert_matches!(outcome, Err(TestError::Fail(..)), "{fault:?} was not detected");
        println!("{fault:?}: detected by stream {}", streams.get());
    }
}

/// The records of a batch share one timestamp, and events that they make due at that time must wait
/// for the next batch. The comparison above has one record per batch and cannot test this. Here the
/// batches resemble the sequencer's, and the events are compared record by record.
#[test]
fn matches_oracle_with_large_batches() {
    let mut total = Coverage::default();
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let share = if mix == Mix::All { 1 } else { 4 };
        let cases = operations().div_ceil(STREAM_LENGTH * share) as u32;
        let coverage = std::cell::RefCell::new(Coverage::default());
        let outcome = runner(cases, b"lockstep differential stream 003").run(&batched(BATCH_MAX), |(steps, sizes)| {
            let one = run(&steps, &sizes, mix, Fault::None).map_err(TestCaseError::fail)?;
            coverage.borrow_mut().add(&one);
            Ok(())
        });
        if let Err(error) = outcome {
            panic!("{mix:?}: {error}");
        }
        let coverage = coverage.into_inner();
        println!("{mix:?} in batches: {coverage:?}");
        assert!(coverage.events * 3 > coverage.commands, "{mix:?}: too few events");
        total.add(&coverage);
    }
    assert!(total.commands >= operations());
    assert!(total.before_due * 4_000 > total.commands, "too few records while an event was due");
    assert!(total.opened_inside * 20_000 > total.commands, "too few days opened in the middle of a batch");
    assert!(total.in_long_batches * 4 > total.commands);
}

/// These faults are invisible with one record in each batch.
#[test]
#[ignore = "slow: CI runs it"]
fn detects_each_injected_fault_within_batches() {
    for fault in BATCH_FAULTS {
        let fails = |longest: usize| {
            let config = Config { cases: 60, failure_persistence: None, max_shrink_iters: 0, ..Config::default() };
            let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 004");
            let outcome = TestRunner::new_with_rng(config, rng).run(&batched(longest), |(steps, sizes)| {
                run(&steps, &sizes, Mix::All, fault).map(|_| ()).map_err(TestCaseError::fail)
            });
            matches!(outcome, Err(TestError::Fail(..)))
        };
        assert!(fails(BATCH_MAX), "{fault:?} was not detected");
        assert!(!fails(1), "{fault:?} is detected with one record per batch");
    }
}

/// Steps, and sizes of batches up to `longest`. Short batches are more frequent.
fn batched(longest: usize) -> impl Strategy<Value = (Vec<Step>, Vec<usize>)> {
    let size = prop_oneof![3 => 1..=longest.min(16), 1 => 1..=longest];
    let sizes = proptest::collection::vec(size, 8);
    (proptest::collection::vec(step(), STREAM_LENGTH), sizes)
}

proptest! {
    #![proptest_config(Config { cases: 40, failure_persistence: None, ..Config::default() })]

    /// The same records give the same events, digest and state hash.
    #[test]
    fn runs_are_deterministic(steps in proptest::collection::vec(step(), 200)) {
        let play = || {
            let mut pair = Pair::new(Fault::None, BOUNDS[0], steps[0].pick % 14);
            for step in &steps {
                let command = step.command(&pair.oracle);
                pair.send(&command).map_err(TestCaseError::fail)?;
            }
            Ok::<_, TestCaseError>((pair.driver.machine.digest(), pair.driver.machine.state_hash()))
        };
        prop_assert_eq!(play()?, play()?);
    }

    /// The machine prefetches for later records of a batch: many in a large venue, two in a small
    /// one. Both must produce the same events, regardless of these records and of the bytes that
    /// follow the batch.
    #[test]
    fn prefetching_does_not_change_events(
        steps in proptest::collection::vec(step(), 400),
        sizes in proptest::collection::vec(1..60usize, 8),
        next_batch in proptest::collection::vec(any::<u8>(), 0..2000),
    ) {
        let levels_max = BOUNDS[usize::from(steps[0].pick % 2)].1;
        let allocation = steps[0].pick % 14;
        let pair = |orders_max| Pair::new(Fault::None, (orders_max, levels_max), allocation);
        let mut alone = pair(200);
        let mut commands = Vec::new();
        for step in &steps {
            let command = step.command(&alone.oracle);
            alone.send(&command).map_err(TestCaseError::fail)?;
            commands.push(command);
        }
        let mut far = pair(1 << 17);
        let mut near = pair((1 << 17) - 1);
        far.driver.next_batch = next_batch;
        let mut rest = &commands[..];
        let mut events = 0;
        for size in sizes.iter().cycle() {
            let (batch, after) = rest.split_at(rest.len().min(*size));
            if batch.is_empty() {
                break;
            }
            rest = after;
            let output = far.driver.send(batch);
            events += output.len();
            prop_assert_eq!(output, near.driver.send(batch));
        }
        prop_assert_eq!(far.driver.machine.digest(), near.driver.machine.digest());
        // One stream in a few thousand has few events, because its first commands stop the venue.
        // Such a stream is discarded. The run fails if there are many of them.
        prop_assume!(events > 40);
    }
}
