//! Features: matching rules change at one record of the log, and can be reverted.

use crate::common::*;
use lockstep_core::image::LoadError;
use lockstep_core::inspect::DryRunResult;
use lockstep_core::{ApplyError, Capacity, Feature, Features, Guard, Guarded, REGISTRY, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::*;
use lockstep_record::*;
use std::assert_matches;

fn order(number: u32, quantity: u32) -> Command {
    command(1, 1, enter(number, b'B', quantity, 10_000))
}

/// A guard that one firm can exceed.
fn of_one_firm(counts: Guarded, reason: u16, most: u32, window: u64) -> Guard {
    Guard { firms: 1, ..Guard::new(counts, reason, most, window) }
}

/// An activation must take effect at one log position, even in the middle of a batch, because
/// batches are sealed before their predecessors are applied.
#[test]
fn value_applies_from_the_next_record() {
    let mut driver = venue();
    let output = driver.send(&[
        order(1, 500),
        activate("quantity_max", 499),
        order(2, 500),
        order(3, 499),
        revert("quantity_max"),
        order(4, 500),
    ]);
    assert_eq!(
        lines(&output),
        [
            "1: accepted #1 B 500 AAAA @10000 tif 0 ref 1",
            "-: feature 1: 999999 -> 499 A",
            "1: rejected #2 0x13",
            "1: accepted #3 B 499 AAAA @10000 tif 0 ref 2",
            "-: feature 1: 499 -> 999999 R",
            "1: accepted #4 B 500 AAAA @10000 tif 0 ref 3",
        ]
    );
}

/// Scenario: a leader seals 100 batches under the old feature set while the activation is in
/// flight. If each header had to name the set in force, every node would stop at the first of them.
#[test]
fn feature_set_in_batch_header_is_informational() {
    let mut driver = venue();
    driver.send(&[activate("quantity_max", 499)]);
    for stated in [0, 1, u64::MAX, driver.machine.features().set_version] {
        let mut batch = driver.batch(BatchKind::Commands, 0);
        batch.feature_set_version = stated;
        driver.machine.apply(&batch, &[], &mut NullSink).unwrap();
    }
}

#[test]
fn revert_restores_the_original_state() {
    let mut changed = venue();
    let mut same = venue();
    let firm = || define_firm(1, b"ACME");
    // A partition is final at once.
    let revertible = || REGISTRY.iter().filter(|feature| feature.name != "partition");
    for feature in revertible() {
        let (first, value) = match feature.rule_slot().map(|slot| slot as u32 + 1) {
            Some(1) => (define_rule(1, "state count: number = 0"), 1),
            Some(rule) => (define_rule(rule, format!("rule r{rule} state sent: number = 0 per firm")), rule.into()),
            None => (firm(), feature.highest.min(feature.lowest.max(101))),
        };
        changed.send(&[first, activate(feature.name, value), firm()]);
        same.send(&[firm(), firm(), firm()]);
        assert!(content(&changed.machine) != content(&same.machine));
    }
    assert_ne!(changed.machine.features().set_version, 0);
    for feature in revertible().rev() {
        changed.send(&[revert(feature.name)]);
        same.send(&[firm()]);
    }
    assert!(content(&changed.machine) == content(&same.machine));
    assert_eq!(changed.machine.features(), same.machine.features());
}

/// Regression: a lowered `quantity_max` left larger orders in the book, and the next snapshot could
/// not be loaded.
#[test]
fn orders_above_a_new_value_stay_trade_and_survive_a_snapshot() {
    let mut driver = venue();
    driver.send(&[risk_bounds(4, 8, 2)]);
    let sell = |number, price| command(1, 1, enter(number, b'S', 500, price));
    driver.send(&[sell(1, 30_000), sell(2, 40_000), sell(3, 50_000)]);
    driver.send(&[activate("quantity_max", 100), activate("price_max", 20_000)]);
    driver.reload().unwrap();
    let output = driver.send(&[
        sell(4, 30_000),
        command(1, 1, cancel(2, 0)),
        // A replacement is validated as a new order. As usual, an invalid one cancels the original.
        command(1, 1, replace(3, 5, 500, 20_000)),
        // A market order, which may trade at any price.
        command(2, 1, enter(1, b'B', 100, 2_000_000_000)),
    ]);
    assert_eq!(
        lines(&output),
        [
            "1: rejected #4 0x13",
            "1: canceled #2 500 U",
            "1: canceled #3 500 U",
            "2: accepted #1 B 100 AAAA @2000000000 tif 0 ref 4",
            "1: executed #1 100 @30000 A match 1",
            "2: executed #1 100 @30000 R match 1",
        ]
    );
    driver.reload().unwrap();
    // The order releases the exposure that it added, although the maximum price has changed since.
    driver.send(&[command(1, 1, cancel(1, 0))]);
    let exposure = driver.machine.tracked_session_exposure(SessionId(1)).unwrap();
    assert_eq!((exposure.open_orders, exposure.open_notional), (0, 0));
}

#[test]
fn invalid_feature_commands_are_refused_with_a_reason() {
    let mut driver = venue();
    let mut refused = |command| refusal(&mut driver, command);
    assert_eq!(refused(revert("quantity_max")), Some(Refusal::FeatureInactive));
    for value in [0, 1_000_000, u64::MAX] {
        assert_eq!(refused(activate("quantity_max", value)), Some(Refusal::Value));
    }
    let same = Some(Refusal::FeatureUnchanged);
    assert_eq!(refused(activate("quantity_max", 999_999)), same);
    // BBBB has lots of 10.
    assert_eq!(refused(activate("quantity_max", 9)), Some(Refusal::FeatureLot));
    assert_eq!(refused(activate("quantity_max", 10)), None);
    // A client retries after a lost response: the command takes effect once.
    assert_eq!(refused(activate("quantity_max", 10)), same);
    let default = Some(Refusal::FeatureDefault);
    assert_eq!(refused(activate("quantity_max", 999_999)), default);
    let mut of_client = activate("quantity_max", 50);
    of_client.session = 1;
    assert_eq!(refused(of_client), Some(Refusal::NotOperator));
    assert_eq!(refused(define_instrument(2, b"BBBB    ", 5, 11)), Some(Refusal::Value));
    assert_eq!(refused(revert("quantity_max")), None);
    assert_eq!(refused(revert("quantity_max")), Some(Refusal::FeatureInactive));
}

/// Scenario: old nodes ignored a command that new nodes applied, and diverged (tikv#8967). One
/// server of eight gave a reused flag its old meaning (Knight Capital, 2012).
#[test]
fn a_feature_that_this_binary_lacks_stops_it_by_name() {
    let error = |change: fn(&mut Command)| {
        let mut command = activate("looks_max", 7);
        change(&mut command);
        let mut records = Records::default();
        command.write(&mut records);
        let error = venue().try_apply(BatchKind::Commands, &records);
        error.unwrap_err()
    };
    let unknown = error(|command| {
        if let Request::ActivateFeature(body) = &mut command.request {
            body.feature = 99;
        }
        command.parts[0].2 = b"speed_bump".to_vec();
        command.parts[2].2 = b"7.1".to_vec();
    });
    assert_matches!(unknown, ApplyError::Feature { number: 99, .. });
    for part in ["speed_bump", "number 99", "release 7.1", "record 13"] {
        assert!(unknown.to_string().contains(part), "{unknown}");
    }
    // The same number with a different name, range, type or default is a different feature.
    let others: [fn(&mut Command); 5] = [
        |command| command.parts[0].2 = b"other".to_vec(),
        |command| command.parts.clear(),
        |command| edit(command).highest += 1,
        |command| edit(command).value_type = b'Z',
        |command| edit(command).default_value += 1,
    ];
    for change in others {
        assert_matches!(error(change), ApplyError::Feature { number: 4, .. });
    }
}

fn edit(command: &mut Command) -> &mut command::ActivateFeature {
    match &mut command.request {
        Request::ActivateFeature(body) => body,
        other => panic!("{other:?}"),
    }
}

/// A newer binary's snapshot is refused with the feature's name, and a forged one does not load.
#[test]
fn an_image_names_the_features_that_it_needs() {
    let mut driver = venue();
    driver.send(&[activate("looks_max", 7)]);
    let load = |change: &dyn Fn(&mut [u8])| {
        let mut image = SavedImage::of(&driver.machine);
        change(&mut image.0[1].1);
        let sections: Vec<_> = image.0.iter().map(|(tag, b)| (*tag, &b[..])).collect();
        StateMachine::load_image(Capacity::default(), &sections)
    };
    load(&|_| {}).unwrap();
    let venue = &SavedImage::of(&driver.machine).0[1].1;
    let name = venue.windows(9).position(|w| w == b"looks_max").unwrap();
    // The number is before the name; release, record and flags are between name and value.
    let number = name - 4;
    let value = name + 24 + 12 + 8 + 1;
    let error = load(&|bytes| bytes[number] = 77).unwrap_err();
    assert_matches!(error, LoadError::Feature { number: 77, .. }, "{error}");
    for part in ["looks_max", "release 0.1.0", "since record 13"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    let renamed = load(&|bytes| bytes[name] = b'b').unwrap_err();
    assert_matches!(renamed, LoadError::Feature { number: 4, .. }, "{renamed}");
    // Regression: the name's padding and the release were ignored, so the loaded state had another image.
    for at in [value, value + 7, name + 23, name + 24] {
        let error = load(&|bytes| bytes[at] ^= 0x80).unwrap_err();
        assert_matches!(error, LoadError::Value { .. }, "{error}");
    }
}

fn at(command: Command, time: u64) -> Command {
    command.option(PartTag::FEATURE_AT, time.to_le_bytes())
}

#[test]
fn a_planned_change_waits_for_its_time_or_the_next_day() {
    let mut driver = venue();
    let now = driver.timestamp;
    assert_eq!(refusal(&mut driver, at(activate("looks_max", 5), now)), Some(Refusal::FeatureTime));
    let output = driver.send(&[
        at(activate("quantity_max", 100), now + 1_000),
        at(activate("price_max", 500), 0),
        order(1, 500),
    ]);
    assert_eq!(
        lines(&output),
        [
            format!("-: feature 1: 999999 -> 100 P {}", now + 1_000),
            "-: feature 2: 1999999900 -> 500 P".to_owned(),
            "1: accepted #1 B 500 AAAA @10000 tif 0 ref 1".to_owned(),
        ]
    );
    driver.reload().unwrap();
    // An idle leader seals an empty batch at this time.
    assert_eq!(driver.machine.next_deadline(), Some(Timestamp(now + 1_000)));
    driver.timestamp = now + 999;
    assert_eq!(lines(&driver.send(&[])), ["-: feature 1: 999999 -> 100 A"]);
    assert_eq!(driver.machine.next_deadline(), None);
    assert_eq!(lines(&driver.send(&[order(2, 101)])), ["1: rejected #2 0x13"]);
    let output = driver.send(&[close_day(), at(revert("quantity_max"), 0), open_day(20_250_102)]);
    let changes = lines(&output).into_iter().filter(|line| line.contains("feature"));
    let changes: Vec<_> = changes.collect();
    assert_eq!(
        changes,
        ["-: feature 1: 100 -> 999999 P", "-: feature 1: 100 -> 999999 R", "-: feature 2: 1999999900 -> 500 A",]
    );
}

#[test]
fn plan_can_be_dropped_replaced_or_invalidated() {
    let mut driver = venue();
    let untouched = content(&driver.machine);
    driver.send(&[at(activate("quantity_max", 100), 0)]);
    assert!(content(&driver.machine) != untouched);
    let output = driver.send(&[revert("quantity_max")]);
    assert_eq!(lines(&output), ["-: feature 1: 999999 -> 999999 D"]);
    assert!(content(&driver.machine) == untouched);
    // Meanwhile an instrument's lot size grows, which invalidates the change.
    let soon = driver.timestamp + 10;
    driver.send(&[at(activate("quantity_max", 100), soon), define_instrument(2, b"BBBB    ", 5, 200)]);
    driver.timestamp = soon;
    assert_eq!(lines(&driver.send(&[])), ["-: feature 1: 999999 -> 999999 D FeatureLot"]);
    // The last command wins.
    let output = driver.send(&[at(activate("looks_max", 9), 0), activate("looks_max", 8)]);
    assert_eq!(output.len(), 3);
    let state = driver.machine.feature_state(Feature::of_name("looks_max").unwrap());
    assert!(state.active.is_some() && state.planned.is_none());
}

/// Without a guard, a venue notices a bad change only when participants complain. A guard reverts
/// it at the same record on every node.
#[test]
fn guard_reverts_after_the_record_that_trips_it() {
    let guard = |most, window| of_one_firm(Guarded::Rejects, 0x13, most, window).bytes();
    let guarded = |most| activate("quantity_max", 100).option(PartTag::FEATURE_GUARD, guard(most, 1_000_000));
    let mut driver = venue();
    driver.send(&[guarded(2), order(1, 101), order(2, 101)]);
    driver.reload().unwrap();
    // A reject for another reason does not count.
    let output = driver.send(&[command(1, 1, enter(3, b'B', 1, 33)), order(4, 101), order(5, 101)]);
    assert_eq!(
        lines(&output),
        [
            "1: rejected #3 0x1D",
            "1: rejected #4 0x13",
            "-: feature 1: 100 -> 999999 G",
            "1: accepted #5 B 101 AAAA @10000 tif 0 ref 1",
        ]
    );
    // The count restarts in each window.
    driver.send(&[guarded(1)]);
    for number in 6..16 {
        driver.timestamp += 1_000_000;
        assert_eq!(driver.send(&[order(number, 101)]).len(), 1);
    }
    let wrong = activate("looks_max", 5).option(PartTag::FEATURE_GUARD, guard(1, 0));
    assert_eq!(refusal(&mut driver, wrong), Some(Refusal::FeatureGuard));
    let many =
        (0..5).fold(activate("looks_max", 5), |command, most| command.option(PartTag::FEATURE_GUARD, guard(most, 1)));
    assert_eq!(refusal(&mut driver, many), Some(Refusal::FeatureGuard));
}

#[test]
fn a_post_only_order_rests_at_the_next_price_instead_of_being_cancelled() {
    let mut driver = venue();
    let post = |number, side, price| {
        let order = command(2, 1, enter(number, side, 10, price));
        order.option(PartTag::POST_ONLY, "P")
    };
    driver.send(&[command(1, 1, enter(1, b'S', 10, 10_000))]);
    let output = driver.send(&[
        post(1, b'B', 10_200),
        activate("post_only_reprice", 1),
        post(2, b'B', 10_200),
        // The lowest ask that does not trade.
        post(3, b'S', 9_000),
        revert("post_only_reprice"),
        post(4, b'B', 10_200),
    ]);
    assert_eq!(
        lines(&output),
        [
            "2: accepted #1 B 10 AAAA @10200 tif 0 ref 2 post=P",
            "2: canceled #1 10 G",
            "-: feature 5: 0 -> 1 A",
            "2: accepted #2 B 10 AAAA @10200 tif 0 ref 3 post=P",
            "2: active #2 @9900 Y ref 3",
            "2: accepted #3 S 10 AAAA @9000 tif 0 ref 4 post=P",
            "2: active #3 @10000 Y ref 4",
            "-: feature 5: 1 -> 0 R",
            "2: accepted #4 B 10 AAAA @10200 tif 0 ref 5 post=P",
            "2: canceled #4 10 G",
        ]
    );
}

/// From price-time to pro-rata and back, with live orders on an open day.
#[test]
fn an_allocation_changes_while_orders_rest() {
    let mut driver = venue();
    let shares = |letter: &[u8]| define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::ALLOCATION, letter);
    let sell = |session, number, quantity| command(session, 1, enter(number, b'S', quantity, 10_000));
    driver.send(&[sell(1, 1, 100), sell(2, 1, 300)]);
    assert_eq!(refusal(&mut driver, shares(b"P")), Some(Refusal::LiveOrders));
    driver.send(&[activate("live_allocation", 1), shares(b"P")]);
    let traded = |driver: &mut Driver, number| {
        let output = driver.send(&[command(3, 1, enter(number, b'B', 40, 10_000))]);
        let added = lines(&output).into_iter().filter(|line| line.contains(" A match"));
        added.map(|line| line[..16].to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(traded(&mut driver, 1), ["1: executed #1 1", "2: executed #1 3"]);
    driver.send(&[shares(b"F"), revert("live_allocation")]);
    assert_eq!(traded(&mut driver, 2), ["1: executed #1 4"]);
    assert_eq!(refusal(&mut driver, shares(b"P")), Some(Refusal::LiveOrders));
}

#[test]
fn final_feature_cannot_change() {
    let mut driver = venue();
    let guard = of_one_firm(Guarded::Rejects, 0, 0, 1_000).bytes();
    let inactive = Some(Refusal::FeatureInactive);
    assert_eq!(refusal(&mut driver, finalise("looks_max")), inactive);
    driver.send(&[activate("quantity_max", 100).option(PartTag::FEATURE_GUARD, guard), at(revert("quantity_max"), 0)]);
    // Regression: the history did not show that the planned change was dropped.
    assert_eq!(
        lines(&driver.send(&[finalise("quantity_max")])),
        ["-: feature 1: 100 -> 100 D", "-: feature 1: 100 -> 100 F"]
    );
    driver.reload().unwrap();
    let is_final = Some(Refusal::FeatureFinal);
    let commands = [
        revert("quantity_max"),
        at(revert("quantity_max"), 0),
        activate("quantity_max", 200),
        only_for(1, activate("quantity_max", 200)),
        finalise("quantity_max"),
    ];
    for command in commands {
        assert_eq!(refusal(&mut driver, command), is_final);
    }
    // Its guard is disarmed, and the planned revert is dropped.
    driver.send(&[order(1, 101), close_day(), open_day(20_250_102)]);
    assert_eq!(driver.machine.features().quantity_max, 100);
}

#[test]
fn dependencies_order_activations_and_reverts() {
    let mut driver = venue();
    let mut refused = |command| refusal(&mut driver, command);
    let first = "post_only_reprice";
    let second = "reprice_ticks_max";
    let needs = Some(Refusal::FeatureNeeds);
    assert_eq!(refused(activate(second, 5)), needs);
    assert_eq!(refused(only_for(2, activate(second, 5))), needs);
    assert_eq!(refused(only_for(2, activate(first, 1))), None);
    assert_eq!(refused(only_for(1, activate(second, 5))), needs);
    assert_eq!(refused(only_for(2, activate(second, 5))), None);
    let needed = Some(Refusal::FeatureNeeded);
    assert_eq!(refused(only_for(2, revert(first))), needed);
    assert_eq!(refused(only_for(2, revert(second))), None);
    assert_eq!(refused(only_for(2, revert(first))), None);
    assert_eq!(refused(activate(first, 1)), None);
    assert_eq!(refused(activate(second, 5)), None);
    assert_eq!(refused(revert(first)), needed);
    assert_eq!(refused(finalise(second)), needs);
}

/// Regression: `reprice_ticks_max` could not be planned for the same opening as
/// `post_only_reprice`, so repricing began without its limit.
#[test]
fn dependent_features_begin_and_end_at_the_same_opening() {
    let mut driver = venue();
    let first = "post_only_reprice";
    let second = "reprice_ticks_max";
    let soon = driver.timestamp + 1_000;
    let needs = Some(Refusal::FeatureNeeds);
    driver.send(&[at(activate(first, 1), soon)]);
    for too_early in [soon - 1, 0] {
        assert_eq!(refusal(&mut driver, at(activate(second, 5), too_early)), needs);
    }
    let open = |driver: &mut Driver, date| {
        let output = lines(&driver.send(&[close_day(), open_day(date)]));
        let changes = output.into_iter().filter(|line| line.contains("feature"));
        changes.collect::<Vec<_>>()
    };
    driver.send(&[at(activate(first, 1), 0)]);
    // Any time may come before the opening.
    let later = at(activate(second, 5), soon + 1_000_000);
    assert_eq!(refusal(&mut driver, later), needs);
    driver.send(&[at(activate(second, 5), 0)]);
    assert_eq!(open(&mut driver, 20_250_102), ["-: feature 5: 0 -> 1 A", "-: feature 8: 1999999900 -> 5 A"]);
    driver.send(&[at(revert(second), 0), at(revert(first), 0)]);
    assert_eq!(open(&mut driver, 20_250_103), ["-: feature 8: 5 -> 1999999900 R", "-: feature 5: 1 -> 0 R"]);
}

/// Regressions: `price_max=0.0001` was accepted, after which even an order at one tick was
/// rejected. `--without 9` was accepted in a cluster without that node.
#[test]
fn a_price_limit_below_a_tick_and_an_unknown_node_are_refused() {
    let mut driver = venue();
    let mut refused = |command| refusal(&mut driver, command);
    let tick = Some(Refusal::FeatureTick);
    assert_eq!(refused(activate("price_max", 99)), tick);
    assert_eq!(refused(only_for(2, activate("price_max", 4))), tick);
    assert_eq!(refused(activate("price_max", 100)), None);
    let coarse = define_instrument(2, b"BBBB    ", 200, 10);
    assert_eq!(refused(coarse), Some(Refusal::Value));
    let without = activate("looks_max", 5).option(PartTag::FEATURE_EXEMPT_NODE, 9u64.to_le_bytes());
    assert_eq!(refused(without), Some(Refusal::FeatureNode));
}

/// Feature-only orders cannot be represented without the feature.
#[test]
fn revert_cancels_feature_only_orders() {
    let mut driver = venue();
    let professional = |number, body: fn(&mut command::EnterOrder)| {
        let mut order = enter(number, b'B', 10, 10_000);
        body(&mut order);
        command(1, 1, order).option(PartTag::CUSTOMER_TYPE, "P")
    };
    let name = "professional_customers";
    let until = u64::MAX.to_le_bytes();
    let output = driver.send(&[
        professional(1, |_| {}),
        activate(name, 1),
        professional(2, |_| {}),
        order(3, 10),
        professional(4, |order| order.time_in_force = b'6').option(PartTag::EXPIRE_DATE_TIME, until),
    ]);
    assert_eq!(lines(&output)[0], "1: rejected #1 0x0F");
    let feature = Feature::of_name(name).unwrap();
    let places = 0..driver.machine.order_slots();
    let tried = places.filter_map(|place| driver.machine.dry_run_order(feature, place));
    let count = |wanted| tried.clone().filter(|tried| *tried == wanted).count();
    assert_eq!([DryRunResult::Kept, DryRunResult::FeatureOnly].map(count), [1, 2]);
    let output = driver.send(&[revert(name)]);
    assert_eq!(lines(&output), ["-: feature 9: 1 -> 0 R", "1: canceled #2 10 W", "1: canceled #4 10 W",]);
    // Between days no stream can report the cancel, so it waits for the next day.
    driver.send(&[
        activate(name, 1),
        professional(5, |order| order.time_in_force = b'6').option(PartTag::EXPIRE_DATE_TIME, until),
        close_day(),
        revert(name),
    ]);
    driver.reload().unwrap();
    let output = lines(&driver.send(&[open_day(20_250_102)]));
    assert!(output.contains(&"1: canceled #5 10 W".to_owned()), "{output:?}");
    // The order is cancelled before the day restates the carried-over orders.
    assert!(!output.iter().any(|line| line.contains("restated")), "{output:?}");
}

#[test]
fn instrument_can_override_a_value() {
    let mut driver = venue();
    let untouched = content(&driver.machine);
    let lot_10 = |number, quantity| {
        let mut body = enter(number, b'B', quantity, 10_000);
        body.symbol = *b"BBBB    ";
        command(1, 1, body)
    };
    driver.send(&[
        activate("quantity_max", 100),
        only_for(2, activate("quantity_max", 50)),
        only_for(1, activate("quantity_max", 200)),
    ]);
    driver.reload().unwrap();
    let output = driver.send(&[order(1, 200), order(2, 201), lot_10(3, 60), lot_10(4, 50)]);
    assert_eq!(
        lines(&output),
        [
            "1: accepted #1 B 200 AAAA @10000 tif 0 ref 1",
            "1: rejected #2 0x13",
            "1: rejected #3 0x13",
            "1: accepted #4 B 50 BBBB @10000 tif 0 ref 2",
        ]
    );
    let mut refused = |command| refusal(&mut driver, command);
    let scope = Some(Refusal::FeatureScope);
    assert_eq!(refused(only_for(7, activate("quantity_max", 50))), scope);
    assert_eq!(refused(only_for(1, activate("live_allocation", 1))), scope);
    assert_eq!(refused(at(only_for(1, activate("looks_max", 1)), 0)), scope);
    let same = Some(Refusal::FeatureUnchanged);
    assert_eq!(refused(only_for(2, activate("quantity_max", 50))), same);
    let lot = Some(Refusal::FeatureLot);
    assert_eq!(refused(only_for(2, activate("quantity_max", 9))), lot);
    let inactive = Some(Refusal::FeatureInactive);
    assert_eq!(refused(only_for(2, revert("looks_max"))), inactive);
    let mut other = venue();
    other.send(&[only_for(2, activate("quantity_max", 50)), only_for(2, revert("quantity_max"))]);
    assert!(content(&other.machine) == untouched);
    // The override ends with its instrument.
    let retire = operator(command::RetireInstrument { instrument: 2, _reserved: [0; 4] });
    other.send(&[only_for(2, activate("quantity_max", 50)), retire]);
    other.reload().unwrap();
    other.send(&[close_day(), open_day(20_250_102)]);
    assert_eq!(other.machine.features().set_version, 0);
    other.reload().unwrap();
}

/// Released entries. Logs refer to them permanently: only add lines here, never change one.
#[test]
fn released_features_never_change() {
    let released = [
        "1 quantity_max: N 1 to 999999, 999999 without it; I00 0.1.0",
        "2 price_max: P 1 to 1999999900, 1999999900 without it; I00 0.1.0",
        "3 displays_max: N 1 to 1000, 100 without it; I00 0.1.0",
        "4 looks_max: N 1 to 10000, 1000 without it; I00 0.1.0",
        "5 post_only_reprice: F 0 to 1, 0 without it; I00 0.1.0",
        "6 live_allocation: F 0 to 1, 0 without it; V00 0.1.0",
        "7 reduced_percent_min: N 0 to 100, 0 without it; V10 0.1.0",
        "8 reprice_ticks_max: N 1 to 1999999900, 1999999900 without it, needs 5; I00 0.1.0",
        "9 professional_customers: F 0 to 1, 0 without it; V01 0.1.0",
        "10 attribution: F 0 to 1, 0 without it; V00 0.1.0",
        "11 work_max: N 1 to 1000000, 10000 without it; V00 0.1.0",
        "12 rules: F 0 to 1, 0 without it; V00 0.2.0",
        "13 order_rule: N 0 to 4294967295, 0 without it, needs 12; V00 0.2.0",
        "14 reject_reasons: F 0 to 1, 0 without it; V00 0.2.0",
        "15 market_status: F 0 to 1, 0 without it; V00 0.2.0",
        "16 funds: F 0 to 1, 0 without it; V00 0.2.0",
        "17 instrument_limits: F 0 to 1, 0 without it; V00 0.2.0",
        "18 live_prices: F 0 to 1, 0 without it; V00 0.2.0",
        "19 partition: N 0 to 127, 0 without it; V00 0.2.0",
        "20 corrections_0_3: F 0 to 1, 0 without it; V00 0.3.0",
        "21 rules_2: F 0 to 1, 0 without it, needs 12; V00 0.3.0",
        "22 corrections_0_4: F 0 to 1, 0 without it, needs 20; V00 0.4.0",
        "23 corrections_0_5: F 0 to 1, 0 without it, needs 22; V00 0.5.0",
        "24 named_rules: F 0 to 1, 0 without it, needs 12; V00 0.5.0",
        "25 order_rule_2: N 0 to 4294967295, 0 without it, needs 24; V00 0.5.0",
        "26 order_rule_3: N 0 to 4294967295, 0 without it, needs 24; V00 0.5.0",
        "27 order_rule_4: N 0 to 4294967295, 0 without it, needs 24; V00 0.5.0",
    ];
    let entry = |feature: &Feature| {
        let body = feature.activation(feature.default);
        let needs = match body.needs {
            0 => String::new(),
            number => format!(", needs {number}"),
        };
        format!(
            "{} {}: {} {} to {}, {} without it{needs}; {}{}{} {}",
            body.feature,
            feature.name,
            body.value_type as char,
            body.lowest,
            body.highest,
            body.default_value,
            body.scope as char,
            body.migrates,
            body.withdraws,
            feature.release
        )
    };
    let entries: Vec<_> = REGISTRY.iter().map(entry).collect();
    if let Some(new) = entries.get(released.len()) {
        panic!("add \"{new}\" to the list in engine/core/tests/features/activation.rs");
    }
    assert_eq!(entries, released, "a released feature changed");
}

#[test]
fn every_feature_begins_with_the_default_of_its_entry() {
    for feature @ Feature { name, default, .. } in &REGISTRY {
        let value = Features::default().value(feature);
        assert_eq!(value, *default, "correct the default of `{name}` in engine/core/src/state/features/values.rs");
    }
}

#[test]
fn every_feature_is_documented() {
    for feature @ Feature { name, .. } in &REGISTRY {
        let (path, page) = if Feature::corrections().any(|correction| correction == feature) {
            ("docs/reference/corrections.md", include_str!("../../../../docs/reference/corrections.md"))
        } else {
            ("docs/reference/features.md", include_str!("../../../../docs/reference/features.md"))
        };
        assert!(page.contains(&format!("`{name}`")), "describe the feature `{name}` in {path}");
    }
}

#[test]
fn every_feature_that_is_named_as_a_correction_is_listed_as_one() {
    for feature @ Feature { name, .. } in REGISTRY.iter().filter(|feature| feature.name.starts_with("corrections_")) {
        let is_listed = Feature::corrections().any(|correction| correction == feature);
        assert!(is_listed, "add `{name}` to `Feature::corrections` in engine/core/src/state/features/registry.rs");
    }
}

/// A rollback to an earlier patch release is always possible (docs/reference/compatibility.md).
#[test]
fn every_feature_is_from_this_minor_release_or_an_earlier_one() {
    let numbers = |version: &str| Vec::from_iter(version.split(['.', '-']).map_while(|it| it.parse::<u16>().ok()));
    let this = numbers(env!("CARGO_PKG_VERSION"));
    for Feature { name, release, .. } in REGISTRY {
        let is_allowed = release.ends_with(".0") && numbers(release) <= this;
        assert!(is_allowed, "{name} is from {release}: a new feature raises the minor number (CONTRIBUTING.md)");
    }
}

/// Regression: `quantity_max=400` was in force, and another operator planned 50. The only way to
/// drop the plan was a revert, which lifted the limit immediately.
#[test]
fn a_plan_can_be_dropped_without_the_value_in_force() {
    let mut driver = venue();
    driver.send(&[activate("quantity_max", 400)]);
    let before = content(&driver.machine);
    let drop = || revert("quantity_max").option(PartTag::FEATURE_PLAN, [1]);
    let output = driver.send(&[at(activate("quantity_max", 50), 0), drop()]);
    assert_eq!(lines(&output)[1], "-: feature 1: 400 -> 400 D");
    assert!(content(&driver.machine) == before);
    let inactive = Some(Refusal::FeatureInactive);
    assert_eq!(refusal(&mut driver, drop()), inactive);
    assert_eq!(driver.machine.features().quantity_max, 400);
}

/// Regression: a new value had removed the old value's guard. The guard could not be set again,
/// because the feature already had that value.
#[test]
fn a_feature_in_force_can_get_other_guards() {
    let guarded = |value, most| {
        let guard = of_one_firm(Guarded::Rejects, 0, most, 1_000_000);
        activate("quantity_max", value).option(PartTag::FEATURE_GUARD, guard.bytes())
    };
    let mut driver = venue();
    driver.send(&[guarded(100, 5), activate("quantity_max", 90)]);
    let output = driver.send(&[at(activate("quantity_max", 80), 0), guarded(90, 0)]);
    assert_eq!(lines(&output)[1], "-: feature 1: 90 -> 90 A");
    let same = Some(Refusal::FeatureUnchanged);
    assert_eq!(refusal(&mut driver, guarded(90, 0)), same);
    let state = driver.machine.feature_state(Feature::of_name("quantity_max").unwrap());
    assert!(state.planned.is_some() && state.active.unwrap().guards.iter().count() == 1);
    driver.reload().unwrap();
    let output = driver.send(&[order(1, 91)]);
    assert_eq!(lines(&output), ["1: rejected #1 0x13", "-: feature 1: 90 -> 90 D", "-: feature 1: 90 -> 100 G",]);
}

/// Regression: a change was planned for the next day. The day was closed by mistake and reopened,
/// which applied the change.
#[test]
fn a_day_that_is_opened_again_is_not_the_next_one() {
    let mut driver = venue();
    let mut again = open_day(20_250_101);
    if let Request::DayOpen(body) = &mut again.request {
        body.session_name = *b"20250101B ";
    }
    driver.send(&[at(activate("quantity_max", 50), 0), close_day(), again]);
    assert_eq!(driver.machine.features().quantity_max, 999_999);
    driver.send(&[close_day(), open_day(20_250_102)]);
    assert_eq!(driver.machine.features().quantity_max, 50);
}

fn revert_last(name: &str) -> Command {
    revert(name).option(PartTag::FEATURE_LAST, [1])
}

/// Regression: a venue with a long-standing maximum price of 130 tried another value with a guard.
/// The guard tripped at night and removed the maximum price altogether, which no operator had
/// chosen.
#[test]
fn guard_reverts_only_its_own_change() {
    let mut driver = venue();
    let guarded = |value, counts| {
        let guard = of_one_firm(counts, 0, 0, 1_000_000).bytes();
        activate("quantity_max", value).option(PartTag::FEATURE_GUARD, guard)
    };
    driver.send(&[activate("quantity_max", 100), guarded(50, Guarded::Rejects)]);
    driver.reload().unwrap();
    // The first order also violates the previous limit, so the change did not cause its reject.
    let output = driver.send(&[order(1, 101), order(2, 51), order(3, 101)]);
    assert_eq!(
        lines(&output),
        ["1: rejected #1 0x13", "1: rejected #2 0x13", "-: feature 1: 50 -> 100 G", "1: rejected #3 0x13",]
    );
    // An operator reverts just after the guard, or sets another guard. Neither may remove the
    // limit.
    driver.reload().unwrap();
    for command in [revert_last("quantity_max"), guarded(100, Guarded::Rejects)] {
        assert_eq!(refusal(&mut driver, command), Some(Refusal::FeatureRestored));
    }
    // Meanwhile an instrument's lot size has grown above the previous value. The limit stays.
    let sell = |number, price| command(2, 1, enter(number, b'S', 1, price));
    driver.send(&[guarded(300, Guarded::TradesThrough), define_instrument(2, b"BBBB    ", 5, 200)]);
    let mut trade_through = |number, quantity| {
        let output = driver.send(&[
            sell(2 * number, 9_000),
            sell(2 * number + 1, 9_100),
            order(number, quantity),
            command(1, 1, cancel(number, 0)),
        ]);
        lines(&output).into_iter().find(|line| line.contains("feature"))
    };
    assert_eq!(trade_through(4, 100), None);
    let warned = trade_through(5, 101).unwrap();
    assert_eq!(warned, "-: feature 1: 300 -> 300 W FeatureLot");
}

/// Regression: an instrument's limit was 1,000, then 500. The revert removed it altogether.
#[test]
fn a_revert_restores_the_previous_value_of_an_instrument() {
    let mut driver = venue();
    let own = |value| only_for(1, activate("quantity_max", value));
    let last = || only_for(1, revert_last("quantity_max"));
    driver.send(&[own(1_000), own(500)]);
    driver.reload().unwrap();
    let output = driver.send(&[last()]);
    assert_eq!(lines(&output), ["-: feature 1 of 1: 500 -> 1000 R"]);
    driver.reload().unwrap();
    assert_eq!(refusal(&mut driver, last()), Some(Refusal::FeatureRestored));
    let output = driver.send(&[only_for(1, revert("quantity_max")), own(7), last()]);
    assert_eq!(lines(&output)[0], "-: feature 1 of 1: 1000 -> 999999 R");
    assert_eq!(lines(&output)[2], "-: feature 1 of 1: 7 -> 999999 R");
}

#[test]
fn operator_reverts_last_change_or_all() {
    let mut driver = venue();
    let untouched = content(&driver.machine);
    driver.send(&[activate("looks_max", 5), revert_last("looks_max")]);
    assert!(content(&driver.machine) == untouched);
    driver.send(&[activate("looks_max", 5), activate("looks_max", 6)]);
    let output = driver.send(&[revert_last("looks_max"), revert("looks_max")]);
    assert_eq!(lines(&output), ["-: feature 4: 6 -> 5 R", "-: feature 4: 5 -> 1000 R"]);
    assert!(content(&driver.machine) == untouched);
    driver.send(&[activate("looks_max", 5)]);
    let later = at(revert_last("looks_max"), 0);
    assert_eq!(refusal(&mut driver, later), Some(Refusal::Value));
}

/// Regression: a change was planned and announced for the next day. Another operator reverted the
/// current value, which dropped the plan without an event.
#[test]
fn a_plan_that_another_command_ends_is_reported() {
    let mut driver = venue();
    let plan = |value| at(activate("looks_max", value), 0);
    driver.send(&[activate("looks_max", 10), plan(20)]);
    let output = driver.send(&[plan(30), revert("looks_max")]);
    assert_eq!(
        lines(&output),
        [
            "-: feature 4: 10 -> 10 D",
            "-: feature 4: 10 -> 30 P",
            "-: feature 4: 10 -> 10 D",
            "-: feature 4: 10 -> 1000 R",
        ]
    );
}

/// Regression: an instrument with an override was retired and redefined on the next day. The
/// override was gone, and the change history did not show it.
#[test]
fn the_value_of_a_retired_instrument_ends_with_an_event() {
    let mut driver = venue();
    driver.send(&[only_for(2, activate("quantity_max", 50)), crate::risk::limits::retire(2), close_day()]);
    let output = lines(&driver.send(&[open_day(20_250_102)]));
    let ended = output.iter().filter(|line| line.contains("feature"));
    assert_eq!(ended.collect::<Vec<_>>(), ["-: feature 1 of 2: 50 -> 999999 E"]);
    assert_eq!(driver.machine.features().set_version, 0);
}
