//! The indexes of firms, sessions and positions.

use super::*;
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::risk::rates::Rates;
use lockstep_test_support::thread_scans;

/// Regression: each definition searched all firms or sessions for its name, so an import of 10,000 customers stopped
/// matching for 30 s.
#[test]
fn a_sign_up_an_import_and_a_login_scan_no_table() {
    let firm = DefineFirm { firm: 2, code: *b"NEW " };
    let session = DefineSession {
        session: 2,
        firm: 2,
        user: *b"BOB   ",
        cancel_on_disconnect: 0,
        order_entry: 1,
        _reserved: [0; 8],
    };
    let mut single = empty();
    let mut staged = empty();
    let before = thread_scans();

    apply_unchecked(&mut single, 0, &firm, &[]);
    apply_unchecked(&mut single, 0, &session, &[]);
    apply_unchecked(&mut staged, 0, &firm, &[(PartTag::STAGED, &0u32.to_le_bytes())]);
    apply_unchecked(&mut staged, 0, &session, &[(PartTag::STAGED, &1u32.to_le_bytes())]);
    let commit = CommitDefinition { revision: staged.definition_revision().0, records: 2, _reserved: 0 };
    apply_unchecked(&mut staged, 0, &commit, &[]);
    for machine in [&mut single, &mut staged] {
        apply_unchecked(machine, 2, &Login { user: session.user, ..login(6) }, &[]);
        assert!(machine.next_session_of(FirmId(2), SessionId(1)).unwrap().connected);
        assert_eq!(machine.find_firm(firm.code), Some(FirmId(2)));
        assert_eq!(machine.find_session(session.user), Some(SessionId(2)));
        assert_eq!((machine.session_count(), machine.free_session_id()), (2, None));
    }

    assert_eq!(thread_scans(), before);
    single.check_invariants().unwrap();
    assert!(thread_scans() > before, "scans are counted");
}

/// Regression: each deadline scanned all sessions twice, and every lost link can have a deadline of its own.
#[test]
fn the_end_of_a_grace_period_scans_no_table() {
    let mut machine = empty();
    session(&mut machine).connected = false;
    machine.await_reconnect(SessionId(1), Timestamp(machine.applied.timestamp.0 + 2));
    let before = thread_scans();
    for is_awaited in [true, false] {
        apply_unchecked(&mut machine, 0, &DefineFirm { firm: 1, code: *b"ACME" }, &[]);
        assert_eq!(session(&mut machine).reconnect_by.is_some(), is_awaited);
    }
    assert_eq!(thread_scans(), before);
    machine.check_invariants().unwrap();
}

/// Regression: each settlement, and each listing during the purge after a roll, looked up every firm's position.
#[test]
fn a_settlement_and_a_locate_without_positions_scan_no_firms() {
    let mut machine = empty();
    guard(&mut machine);
    machine.risk.positions.claim(FirmId(1), Locate(1)).unwrap();
    machine.risk.positions.claim(FirmId(2), Locate(1)).unwrap();
    phase(&mut machine).contract.expires_at = Some(Timestamp(1));
    let before = thread_scans();
    apply_unchecked(&mut machine, 0, &SettleInstrument { instrument: 1, price: 100, _reserved: 0 }, &[]);
    assert_eq!(phase(&mut machine).contract.settlement_price, Some(Price(100)));
    machine.risk.positions.begin_day();
    machine.purge_positions_at(Locate(2));
    assert_eq!((thread_scans(), machine.risk.positions.live()), (before, 2));
    machine.purge_positions_at(Locate(1));
    assert_eq!(machine.risk.positions.live(), 0);
}

#[test]
fn an_outdated_index_violates_the_invariants() {
    let changes: [fn(&mut StateMachine); 5] = [
        |m| (session(m).connected, session(m).reconnect_by) = (false, Some(crate::state::NEVER)),
        |m| m.firms.ids.count += 1,
        |m| m.sessions.get_mut(SessionId(1)).user[0] += 1,
        |m| m.sessions.get_mut(SessionId(1)).permitted_count = 0,
        |m| m.sessions.get_mut(SessionId(1)).credential_sequence.0 += 1,
    ];
    for change in changes {
        let mut machine = empty();
        change(&mut machine);
        assert!(machine.check_invariants().is_err());
    }
}

#[test]
fn a_feature_that_concerns_no_instrument_scans_none() {
    let mut machine = empty();
    let before = thread_scans();
    machine.rehearse(Feature::get(FeatureId::Rules), InstrumentId(0), 1).unwrap();
    apply_unchecked(&mut machine, 0, &RevertFeature { feature: FeatureId::Rules.number(), instrument: 0 }, &[]);
    assert!(!machine.features.rules && !machine.has_funds_drop_copy());
    assert_eq!(thread_scans(), before);
    machine.rehearse(Feature::get(FeatureId::QuantityMax), InstrumentId(0), 7).unwrap();
    assert!(thread_scans() > before && machine.features.fast_quantity_max == 7);
    for (own, lowest) in [(3, 3), (9, 7)] {
        machine.rehearse(Feature::get(FeatureId::QuantityMax), InstrumentId(1), own).unwrap();
        assert_eq!(machine.features.fast_quantity_max, lowest);
    }
}

#[test]
fn rates_recount_orders_only_if_their_currency_gets_another_index() {
    let currency = |code: &str| Currency::new(code.as_bytes()).unwrap();
    let mut machine = empty();
    guard(&mut machine);
    let rates = |codes: &[&str]| Rates::new(currency("USD"), codes.iter().map(|it| currency(it)).zip(1..)).unwrap();
    machine.store_rates(rates(&["GBP", "JPY"]), &mut || ());
    let mut entry = *machine.directory.get(Locate(1));
    entry.data.quote_currency = currency("JPY");
    machine.set_directory_entry(Locate(1), entry);
    apply(&mut machine, 1, &order(1, b'B', 10, 10_000), &[]);
    for (codes, recounted) in [(&["EUR", "GBP", "JPY"][..], 0), (&["CHF", "GBP", "JPY"], 0), (&["CHF", "JPY"], 1)] {
        let mut visited = 0;
        machine.store_rates(rates(codes), &mut || visited += 1);
        assert_eq!((visited, machine.rates()), (recounted, rates(codes)));
        machine.check_invariants().unwrap();
    }
}

/// Regression: every raise of a capacity wrote 16 bytes for each order of `open_orders_max`.
#[test]
fn a_table_whose_capacity_stays_is_not_written() {
    let mut machine = busy();
    let bounds = machine.bounds;
    machine.grow(&bounds, &mut || panic!("a table was written"));
}

#[test]
fn many_staged_records_take_only_small_allocations() {
    let mut machine = empty();
    for position in 0..5_000u32 {
        let firm = DefineFirm { firm: 2, code: position.to_le_bytes() };
        apply_unchecked(&mut machine, 0, &firm, &[(PartTag::STAGED, &position.to_le_bytes())]);
    }
    assert_eq!(machine.staging.records.largest_allocation(), Some(64 << 10));
    let codes = machine.staging.records.iter().map(|bytes| u32::from_le_bytes(*bytes.last_chunk().unwrap()));
    assert!(codes.eq(0..5_000));
}
