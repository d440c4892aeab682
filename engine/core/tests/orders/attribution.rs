//! The `attribution` feature: a new order option, and a new field that is sent only to sessions at
//! protocol level 1.

use crate::common::*;
use lockstep_core::Capacity;
use lockstep_core::image::LoadError;
use lockstep_record::PartTag;
use lockstep_record::event::*;
use std::assert_matches;

const FEATURE: &str = "attribution";

fn order(session: u32, number: u32, side: u8, shows: Option<&str>) -> Command {
    let order = command(session, 1, enter(number, side, 10, 10_000));
    match shows {
        Some(letter) => order.option(PartTag::ATTRIBUTED, letter),
        None => order,
    }
}

#[test]
fn level_1_session_receives_contra_firm() {
    let mut driver = venue();
    let output = driver.send(&[
        activate(FEATURE, 1),
        set_protocol_level(2, 1),
        order(1, 1, b'S', Some("Y")),
        order(1, 2, b'S', Some("N")),
        order(1, 3, b'S', None),
        order(1, 4, b'S', Some("X")),
        command(2, 1, enter(1, b'B', 30, 10_000)).option(PartTag::ATTRIBUTED, "Y"),
    ]);
    assert_eq!(
        lines(&output),
        [
            "-: feature 10: 0 -> 1 A",
            "1: accepted #1 S 10 AAAA @10000 tif 0 ref 1 attributed=Y",
            "1: accepted #2 S 10 AAAA @10000 tif 0 ref 2 attributed=N",
            "1: accepted #3 S 10 AAAA @10000 tif 0 ref 3",
            "1: rejected #4 0x0F",
            "2: accepted #1 B 30 AAAA @10000 tif 0 ref 4 attributed=Y",
            // Session 1 is at level 0, so its messages are unchanged.
            "1: executed #1 10 @10000 A match 1",
            "2: executed #1 10 @10000 R match 1 with 'ACME'",
            "1: executed #2 10 @10000 A match 2",
            "2: executed #1 10 @10000 R match 2 with ''",
            "1: executed #3 10 @10000 A match 3",
            "2: executed #1 10 @10000 R match 3 with ''",
        ]
    );
}

/// A replacement inherits the option and can clear it. The same applies in auctions.
#[test]
fn replacement_inherits_attribution() {
    let mut driver = venue();
    let hides = command(1, 1, replace(2, 4, 10, 10_000)).option(PartTag::ATTRIBUTED, "N");
    let output = driver.send(&[
        activate(FEATURE, 1),
        set_protocol_level(2, 1),
        order(1, 1, b'S', Some("Y")),
        order(1, 2, b'S', Some("Y")),
        command(1, 1, replace(1, 3, 10, 10_000)),
        hides,
        set_state(1, b'V'),
        order(2, 1, b'B', None),
        order(2, 2, b'B', None),
        set_state(1, b'T'),
    ]);
    let attributed = lines(&output).into_iter().filter(|line| line.contains(" with "));
    assert_eq!(
        attributed.collect::<Vec<_>>(),
        ["2: executed #1 10 @10000 H match 1 with 'ACME'", "2: executed #2 10 @10000 H match 2 with ''",]
    );
}

/// Scenario: old nodes ignored what new nodes applied (tikv#8967). Until the feature is active, a
/// binary that supports it must behave like one that does not.
#[test]
fn without_the_feature_its_option_and_its_record_are_unknown() {
    let mut driver = venue();
    let unknown = Some(Refusal::UnknownKind);
    assert_eq!(refusal(&mut driver, set_protocol_level(2, 1)), unknown);
    let output = driver.send(&[order(1, 1, b'S', Some("Y"))]);
    assert_eq!(lines(&output), ["1: rejected #1 0x0F"]);
    driver.send(&[activate(FEATURE, 1), order(1, 2, b'S', Some("Y"))]);
    assert_eq!(refusal(&mut driver, set_protocol_level(2, 2)), Some(Refusal::Value));
    assert_eq!(refusal(&mut driver, set_protocol_level(7, 1)), Some(Refusal::Undefined));
    assert_eq!(refusal(&mut driver, set_protocol_level(2, 1)), None);
    driver.reload().unwrap();
    assert_eq!(driver.machine.session(lockstep_record::SessionId(2)).unwrap().protocol_level, 1);
    // The revert resets all protocol levels, and no message has the field any more.
    driver.send(&[revert(FEATURE)]);
    driver.reload().unwrap();
    let output = driver.send(&[order(2, 1, b'B', None)]);
    assert_eq!(lines(&output)[2], "2: executed #1 10 @10000 R match 1");
    assert_eq!(refusal(&mut driver, set_protocol_level(2, 1)), unknown);
}

/// The streams of level 0 sessions are byte-identical regardless of the other sessions' levels.
#[test]
fn level_0_streams_are_unchanged() {
    let play = |level| {
        let mut driver = venue();
        let shows = |number| (number % 3 == 0).then_some("Y");
        let mut commands = vec![activate(FEATURE, 1), set_protocol_level(2, level)];
        for number in 1..=30 {
            let session = 1 + number % 3;
            let side = b"BS"[number as usize / 2 % 2];
            commands.push(order(session, number, side, shows(number)));
        }
        driver.send(&commands)
    };
    let old = play(0);
    let new = play(1);
    assert_eq!(old.len(), new.len());
    let mut attributed = 0;
    for (old, new) in old.into_iter().zip(new) {
        let plain = match new {
            Output::Event { session: 2, number, time_ns, message: Message::ExecutedWith(with) } => {
                attributed += 1;
                let message = Message::Executed(with.executed);
                Output::Event { session: 2, number, time_ns, message }
            }
            other => other,
        };
        assert_eq!(plain, old);
    }
    assert!(attributed > 5, "too few trades of session 2");
}

/// An image must not contain protocol levels without the feature: a binary that lacks it could not
/// read them.
#[test]
fn a_level_without_the_feature_does_not_load() {
    let mut driver = venue();
    driver.send(&[activate(FEATURE, 1), set_protocol_level(2, 1)]);
    let with = SavedImage::of(&driver.machine);
    driver.send(&[revert(FEATURE)]);
    let mut forged = SavedImage::of(&driver.machine);
    // Combine the sessions section of one image with the remaining sections of the other.
    forged.0[2] = with.0[2].clone();
    let sections: Vec<_> = forged.0.iter().map(|(tag, b)| (*tag, &b[..])).collect();
    let error = lockstep_core::StateMachine::load_image(Capacity::default(), &sections).unwrap_err();
    assert_matches!(error, LoadError::Value { .. }, "{error}");
}
