//! Loading an image restores the state, and a corrupt image is rejected.

use super::*;
use core::assert_matches;

/// Live orders of every kind: plain, reserve, good-till-time, hidden, on another channel, and
/// stops.
fn varied() -> StateMachine {
    let mut machine = busy();
    let timed = EnterOrder { time_in_force: b'6', ..order(15, b'B', 3, 9_000) };
    let till: &[(PartTag, &[u8])] = &[(PartTag::EXPIRE_TIME, &9u32.to_le_bytes())];
    apply(&mut machine, 1, &timed, till);
    let hidden = EnterOrder { display: b'N', ..order(16, b'S', 3, 10_300) };
    apply(&mut machine, 1, &hidden, &[]);
    // A pegged order without a current price: its offset would make the price negative.
    let market = EnterOrder { display: b'N', ..order(17, b'B', 3, 10_100) };
    let follows: &[(PartTag, &[u8])] = &[
        (PartTag::PRICE_TYPE, b"P"),
        (PartTag::PEG_OFFSET, &(-20_000i32).to_le_bytes()),
        (PartTag::USER_REF_IDX, &[4]),
    ];
    apply(&mut machine, 1, &market, follows);
    assert_eq!(machine.extensions.live(), 5);
    machine
}

/// Triggered stops that cannot activate because the instrument is halted.
fn triggered() -> StateMachine {
    let mut machine = varied();
    set_state(&mut machine, b'H');
    instrument(&mut machine).last_price.0 = 11_000;
    machine.stops.traded(1, 11_000, u32::MAX);
    machine.check_invariants().unwrap();
    assert!(machine.stops.any_triggered());
    machine
}

/// A state during a closing auction, with on-close orders, market orders, exposed reserves, a
/// schedule, collars and daily statistics.
fn called() -> StateMachine {
    let mut machine = varied();
    let schedule = SetSchedule {
        instrument: 1,
        pre_open_ms: u32::MAX,
        opening_auction_ms: u32::MAX,
        trading_ms: 1_000,
        closing_auction_ms: u32::MAX,
        closed_ms: 2_000,
        random_end_ms: 10,
        _reserved: 0,
    };
    apply(&mut machine, 0, &schedule, &[]);
    let instrument =
        DefineInstrument { symbol: *b"AAAA    ", instrument: 1, tick_size: 100, lot_size: 1, _reserved: [0; 12] };
    let parameters: &[(PartTag, &[u8])] = &[
        (PartTag::STATIC_COLLAR, &1_000u32.to_le_bytes()),
        (PartTag::DYNAMIC_COLLAR, &500u32.to_le_bytes()),
        (PartTag::COLLAR_ACTION, b"V"),
        (PartTag::AUCTION_DURATION, &7u32.to_le_bytes()),
        (PartTag::INDICATION_INTERVAL, &10u32.to_le_bytes()),
    ];
    apply(&mut machine, 0, &instrument, parameters);
    let close = |number, side, price| EnterOrder { cross_type: b'C', ..order(number, side, 6, price) };
    apply(&mut machine, 1, &close(17, b'B', 10_500), &[]);
    apply(&mut machine, 1, &close(18, b'S', 2_000_000_000), &[]);
    let auction = StartAuction {
        instrument: 1,
        duration_ms: 5,
        random_end_ms: 5,
        state: b'L',
        next_state: b'T',
        _reserved: [0; 2],
    };
    apply(&mut machine, 0, &auction, &[]);
    apply(&mut machine, 1, &order(19, b'S', 3, 2_000_000_000), &[]);
    assert!(machine.next_deadline().is_some());
    machine
}

fn set_state(machine: &mut StateMachine, state: u8) {
    let body = SetInstrumentState { instrument: 1, state, _reserved: [0; 3] };
    apply(machine, 0, &body, &[]);
}

#[test]
fn loaded_image_round_trips_and_behaves_identically() {
    for mut machine in [StateMachine::new(Capacity::default()), empty(), busy(), varied(), triggered(), called()] {
        let image = Captured::of(&machine);
        let mut loaded = image.load().unwrap();
        loaded.check_invariants().unwrap();
        assert_eq!(Captured::of(&loaded), image);
        assert_eq!(loaded.state_hash(), machine.state_hash());
        if machine.pool.live() == 0 {
            continue;
        }
        for machine in [&mut machine, &mut loaded] {
            apply(machine, 1, &order(20, b'S', 30, 9_000), &[]);
            apply(machine, 1, &order(21, b'B', 30, 10_400), &[]);
            cancel(machine, 21);
            set_state(machine, b'T');
            assert!(!machine.stops.any_triggered());
        }
        assert_eq!(loaded.digest, machine.digest);
        assert_eq!(Captured::of(&loaded), Captured::of(&machine));
    }
}

/// Corrupts every byte of every section with several values. Each image is either rejected or loads
/// into a valid state that serializes to exactly these bytes. Nothing panics.
#[test]
fn corrupt_image_is_rejected_or_round_trips() {
    for machine in [triggered(), called()] {
        damage(&Captured::of(&machine));
    }
}

/// The fields that only some images have.
#[test]
fn optional_fields_are_validated() {
    let mut machine = busy();
    let leader_state = HandoverBody { closes_at: 99 };
    apply(&mut machine, 0, &leader_state, &[]);
    let members = SetMembers::with_voters([1, 2, 0, 0, 0, 0, 0]);
    apply(&mut machine, 0, &members, &[]);
    let report = ReportMember {
        node: 2,
        binary_hash: [7; 16],
        features: crate::supported_features(&Capacity::default()),
        state_bytes_max: 0,
        release: [1, 2, 3],
        image_version: 8,
    };
    apply(&mut machine, 0, &report, &[]);
    let operators = |operators| SetFeatureOperators { operators, _reserved: [0; 7] };
    apply(&mut machine, 0, &operators(2), &[]);
    // This change awaits a second operator.
    apply(&mut machine, 0, &operators(1), &[]);
    let absent = session(&mut machine);
    (absent.connected, absent.reconnect_by) = (false, Some(Timestamp(9)));
    let login = GatewayLogin { token: 1, grace_ns: 4 };
    absent.through_gateway = Some(crate::state::sessions::gateway::GatewayConnection::new(login));
    machine.risk.grace.deadline = Timestamp(5);
    let image = Captured::of(&machine);
    assert_eq!(Captured::of(&image.load().unwrap()), image);
    damage(&image);
    machine.risk.grace.deadline = Timestamp(10);
    assert!(Captured::of(&machine).load().is_err());
}

fn damage(image: &Captured) {
    let mut refused = 0;
    let mut other = 0;
    for section in 0..image.sections.len() {
        for at in 0..image.sections[section].len() {
            for change in [1u8, 0x80, 0xFF] {
                let mut damaged = image.clone();
                damaged.sections[section][at] ^= change;
                if is_bound(section, at) {
                    continue; // would allocate much memory; see below
                }
                match damaged.load() {
                    Err(_) => refused += 1,
                    Ok(machine) => {
                        assert_eq!(Captured::of(&machine), damaged, "section {section} byte {at}");
                        other += 1;
                    }
                }
            }
        }
        for length in 0..image.sections[section].len() {
            let mut cut = image.clone();
            cut.sections[section].truncate(length);
            assert!(cut.load().is_err(), "section {section} cut to {length}");
        }
        let mut longer = image.clone();
        longer.sections[section].push(0);
        assert_matches!(longer.load(), Err(LoadError::Trailing { .. }));
    }
    assert!(refused > 500 && other > 300, "{refused} {other}");
}

fn is_bound(section: usize, at: usize) -> bool {
    (section == 1 && at < 20) || (section == 4 && at < 12)
}

#[test]
fn rejects_excess_capacity_and_misordered_sections() {
    let image = Captured::of(&varied());
    let mut huge = image.clone();
    huge.sections[1][..4].copy_from_slice(&(1u32 << 26).to_le_bytes());
    let sections = huge.tags.iter().zip(&huge.sections);
    let sections: Vec<_> = sections.map(|(tag, bytes)| (*tag, &bytes[..])).collect();
    let capacity = Capacity { state_bytes_max: 1 << 30, ..Capacity::default() };
    let refused = StateMachine::load_image(capacity, &sections).unwrap_err();
    assert_matches!(refused, LoadError::Capacity(_), "{refused}");
    let mut newer = image.clone();
    newer.sections[0][0] += 1;
    let found = IMAGE_VERSION + 1;
    assert_eq!(newer.load().unwrap_err(), LoadError::Version { found });
    let mut swapped = image.clone();
    swapped.tags.swap(2, 3);
    assert_matches!(swapped.load(), Err(LoadError::Section { .. }));
    let mut short = image.clone();
    short.tags.pop();
    let last = *image.tags.last().unwrap();
    let missing = LoadError::Section { wanted: last, found: None };
    assert_eq!(short.load().unwrap_err(), missing);
    let mut double = image;
    double.tags.push(last);
    double.sections.push(Vec::new());
    let section = last;
    assert_eq!(double.load().unwrap_err(), LoadError::Unknown { section });
}
