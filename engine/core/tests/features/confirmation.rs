//! The two-person rule: a venue can require a second operator's confirmation before a matching rule
//! changes.

use crate::common::*;
use lockstep_core::Feature;
use lockstep_record::command::{ConfirmFeature, SetFeatureOperators};
use lockstep_record::event::*;
use lockstep_record::*;

const MINUTE: u64 = 60_000_000_000;

fn refusal(driver: &mut Driver, who: &str, command: Command) -> Option<Refusal> {
    let request = command.option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes());
    let request = request.option(PartTag::OPERATOR, who);
    match driver.send(&[request]).last() {
        Some(Output::Control(Control::OperatorResult { refusal, .. })) => *refusal,
        other => panic!("no result: {other:?}"),
    }
}

fn operators(operators: u8) -> Command {
    operator(SetFeatureOperators { operators, _reserved: [0; 7] })
}

/// `feature`: 0 confirms the return to one operator.
fn confirm(feature: u32) -> Command {
    operator(ConfirmFeature { feature, _reserved: [0; 4] })
}

fn quantity_max(driver: &Driver) -> u32 {
    driver.machine.features().quantity_max
}

#[test]
fn an_activation_has_no_effect_until_another_user_confirms_it() {
    let mut driver = venue();
    let limit = |value| activate("quantity_max", value);
    assert_eq!(refusal(&mut driver, "ann (pid 5)", operators(2)), None);
    assert_eq!(refusal(&mut driver, "ann (pid 5)", limit(100)), None);
    assert_eq!(quantity_max(&driver), 999_999);
    driver.reload().unwrap();
    // The same user from another shell, with a note.
    let same = Some(Refusal::FeatureSameOperator);
    assert_eq!(refusal(&mut driver, "ann (pid 6): yes", confirm(1)), same);
    let other = "anna (pid 7)";
    let none = Some(Refusal::FeatureNotPending);
    let first = Some(Refusal::FeaturePending);
    assert_eq!(refusal(&mut driver, other, limit(200)), first);
    assert_eq!(refusal(&mut driver, other, confirm(2)), none);
    assert_eq!(refusal(&mut driver, other, confirm(1)), None);
    assert_eq!(quantity_max(&driver), 100);
    assert_eq!(refusal(&mut driver, other, confirm(1)), none);
    // A revert needs no confirmation.
    assert_eq!(refusal(&mut driver, other, revert("quantity_max")), None);
    assert_eq!(quantity_max(&driver), 999_999);
    driver.reload().unwrap();
}

#[test]
fn unconfirmed_change_expires_and_can_be_withdrawn() {
    let mut driver = venue();
    let one = "ann";
    let two = "ben";
    let none = Some(Refusal::FeatureNotPending);
    let limit = || activate("quantity_max", 100);
    refusal(&mut driver, one, operators(2));
    refusal(&mut driver, one, limit());
    driver.timestamp += 11 * MINUTE;
    driver.send(&[]);
    assert_eq!(refusal(&mut driver, two, confirm(1)), none);
    assert_eq!(refusal(&mut driver, two, limit()), None);
    assert_eq!(refusal(&mut driver, one, revert("quantity_max")), None);
    assert_eq!(refusal(&mut driver, one, confirm(1)), none);
    // One operator cannot end the two-person rule.
    assert_eq!(refusal(&mut driver, one, operators(1)), None);
    assert!(driver.machine.needs_confirmation());
    let same = Some(Refusal::FeatureSameOperator);
    assert_eq!(refusal(&mut driver, one, confirm(0)), same);
    assert_eq!(refusal(&mut driver, two, confirm(0)), None);
    assert_eq!(refusal(&mut driver, one, limit()), None);
    assert_eq!(quantity_max(&driver), 100);
}

/// Regression: one operator could make a feature final, which is irreversible, although an
/// activation needed two.
#[test]
fn one_operator_cannot_make_a_feature_final() {
    let mut driver = venue();
    let one = "ann (pid 5)";
    let two = "ben (pid 6)";
    let is_final = |driver: &Driver| {
        let feature = Feature::of_name("quantity_max").unwrap();
        let active = driver.machine.feature_state(feature).active;
        active.is_some_and(|active| active.is_final)
    };
    let last = || finalise("quantity_max");
    refusal(&mut driver, one, activate("quantity_max", 100));
    refusal(&mut driver, one, operators(2));
    assert_eq!(refusal(&mut driver, one, last()), None);
    assert!(!is_final(&driver));
    driver.reload().unwrap();
    let same = Some(Refusal::FeatureSameOperator);
    assert_eq!(refusal(&mut driver, one, confirm(1)), same);
    assert_eq!(refusal(&mut driver, two, confirm(1)), None);
    assert!(is_final(&driver));
    // The change is validated when it is confirmed.
    assert_eq!(refusal(&mut driver, one, last()), None);
    let done = Some(Refusal::FeatureFinal);
    assert_eq!(refusal(&mut driver, two, confirm(1)), done);
    driver.reload().unwrap();
}

/// Regression: a harmful value was in force while another was pending confirmation. The revert
/// dropped only the pending value and reported "applied".
#[test]
fn revert_removes_active_and_pending_values() {
    let mut driver = venue();
    let one = "ann";
    let two = "ben";
    let none = Some(Refusal::FeatureNotPending);
    refusal(&mut driver, one, activate("quantity_max", 100));
    refusal(&mut driver, one, operators(2));
    for waiting in [activate("quantity_max", 200), finalise("quantity_max")] {
        assert_eq!(refusal(&mut driver, one, waiting), None);
        assert_eq!(refusal(&mut driver, two, revert("quantity_max")), None);
        assert_eq!(quantity_max(&driver), 999_999);
        assert_eq!(refusal(&mut driver, two, confirm(1)), none);
        assert_eq!(refusal(&mut driver, one, activate("quantity_max", 100)), None);
        assert_eq!(refusal(&mut driver, two, confirm(1)), None);
    }
    // An instrument's override is independent of the venue's value.
    assert_eq!(refusal(&mut driver, one, activate("quantity_max", 200)), None);
    let own = only_for(1, revert("quantity_max"));
    assert_eq!(refusal(&mut driver, two, own), Some(Refusal::FeatureInactive));
    assert_eq!(refusal(&mut driver, two, confirm(1)), None);
    assert_eq!(quantity_max(&driver), 200);
}

/// Regression: raising a limit from 1,000 to 2,000 needed two operators, but one could remove it
/// with `revert --default`.
#[test]
fn one_operator_can_undo_the_latest_change_and_nothing_else() {
    let limit = |value| activate("quantity_max", value);
    let end = || revert("quantity_max");
    let last = || end().option(PartTag::FEATURE_LAST, [1]);
    let own = |command| only_for(1, command);
    let planned = end().option(PartTag::FEATURE_AT, 0u64.to_le_bytes());
    let day = 24 * 60 * MINUTE;
    // Changes, ns until the reverts, reverts of one operator, and instrument 1's limit without and with a second one.
    let cases = [
        (vec![limit(500), limit(1_000)], 0, vec![last()], [500, 500]),
        (vec![limit(500), limit(1_000)], 0, vec![end()], [1_000, 999_999]),
        (vec![limit(500), limit(1_000)], 0, vec![last(), last(), end()], [500, 999_999]),
        (vec![limit(500)], 0, vec![planned], [500, 999_999]),
        (vec![limit(500)], day - MINUTE, vec![last()], [999_999, 999_999]),
        (vec![limit(500)], day + MINUTE, vec![last()], [500, 999_999]),
        (vec![own(limit(500)), own(limit(700))], 0, vec![own(last())], [500, 500]),
        (vec![own(limit(500)), own(limit(700))], 0, vec![own(end())], [700, 999_999]),
        (vec![own(limit(500))], day + MINUTE, vec![own(last())], [500, 999_999]),
        // The instrument never had the venue's current value.
        (vec![limit(900), own(limit(500)), limit(5_000)], 0, vec![own(last())], [500, 5_000]),
        // One undo does not make the change before it the latest one.
        (vec![limit(900), own(limit(500))], 0, vec![own(last()), last()], [900, 999_999]),
    ];
    for (case, (changes, age, reverts, expected)) in cases.into_iter().enumerate() {
        let mut driver = venue();
        driver.send(&changes);
        refusal(&mut driver, "ann", operators(2));
        driver.timestamp += age;
        let mut date = 20_250_101;
        let mut in_force = |driver: &mut Driver| {
            date += 1;
            driver.send(&[close_day(), open_day(date)]);
            driver.reload().unwrap();
            driver.machine.value_for(1, InstrumentId(1))
        };
        for revert in reverts {
            refusal(&mut driver, "ann", revert);
        }
        refusal(&mut driver, "ann", confirm(1));
        let alone = in_force(&mut driver);
        refusal(&mut driver, "ben", confirm(1));
        assert_eq!([alone, in_force(&mut driver)], expected, "case {case}");
    }
}
