//! Changes that a rehearsal makes outside the log.

use crate::common::*;
use lockstep_core::Feature;
use lockstep_record::event::Refusal;
use lockstep_record::{InstrumentId, SessionId};

#[test]
fn a_supposed_value_is_validated_like_an_activation() {
    let mut driver = venue();
    // Instrument 2 has a lot size of 10.
    for (name, instrument, value, result) in [
        ("quantity_max", 0, 0, Err(Refusal::Value)),
        ("quantity_max", 0, 9, Err(Refusal::FeatureLot)),
        ("quantity_max", 2, 9, Err(Refusal::FeatureLot)),
        ("reprice_ticks_max", 0, 5, Err(Refusal::FeatureNeeds)),
        ("work_max", 1, 5, Err(Refusal::FeatureScope)),
        ("quantity_max", 1, 9, Ok(())),
        ("quantity_max", 0, 10, Ok(())),
        ("quantity_max", 0, 10, Err(Refusal::FeatureUnchanged)),
    ] {
        let feature = Feature::of_name(name).unwrap();
        let instrument = InstrumentId(instrument);
        let before = driver.machine.value_for(feature.number, instrument);
        assert_eq!(driver.machine.rehearse(feature, instrument, value), result, "{name}={value}");
        assert_eq!(driver.machine.value_for(feature.number, instrument), result.map_or(before, |()| value));
        driver.machine.check_invariants().unwrap();
    }
}

#[test]
fn a_recorded_login_needs_the_recorded_stream_numbers() {
    let mut recorded = venue();
    let mut rehearsed = venue();
    recorded.send(&[command(1, 1, enter(1, b'B', 10, 100))]);
    let next = recorded.machine.session(SessionId(1)).unwrap().next_outbound.0;
    let epoch_after_login = |driver: &mut Driver| {
        driver.send(&[login(1, &USERS[0], next)]);
        driver.machine.session(SessionId(1)).unwrap().epoch.0
    };
    assert_eq!(epoch_after_login(&mut rehearsed), 1);
    rehearsed.machine.copy_stream_numbers(&recorded.machine, SessionId(1));
    assert_eq!(epoch_after_login(&mut rehearsed), 2);
}
