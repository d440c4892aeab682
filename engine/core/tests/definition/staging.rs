//! Staged definitions take effect at their commit, entirely or not at all.

use crate::common::*;
use lockstep_core::image::Section;
use lockstep_random::Random;
use lockstep_record::command::*;
use lockstep_record::event::{Control, Refusal};
use lockstep_record::*;

fn staged(commands: &[Command]) -> Vec<Command> {
    let stage = |(command, at): (&Command, u32)| command.clone().option(PartTag::STAGED, at.to_le_bytes());
    commands.iter().zip(0..).map(stage).collect()
}

fn commit(driver: &mut Driver, revision: Sequence, records: usize) -> Option<Refusal> {
    let commit = operator(CommitDefinition { revision: revision.0, records: records as u32, _reserved: 0 });
    refusal(driver, commit)
}

fn refusal(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let request = command.option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes());
    let results = driver.send(&[request]).into_iter();
    let mut results = results.filter_map(|output| match output {
        Output::Control(Control::OperatorResult { refusal, .. }) => Some(refusal),
        _ => None,
    });
    let result = results.next().expect("a result");
    assert_eq!(results.next(), None);
    result
}

/// Everything that a definition can change.
fn definition(driver: &Driver) -> String {
    let machine = &driver.machine;
    let firms: Vec<_> = machine.firms().collect();
    let capacity = (machine.bounds(), machine.risk_bounds());
    let mut image = content(machine);
    // That section has the count of refusals.
    image.0.retain(|(section, _)| *section != Section::Venue);
    format!("{capacity:?} {firms:?} {:?}", image.0)
}

fn retire(instrument: u32) -> Command {
    operator(RetireInstrument { instrument, _reserved: [0; 4] })
}

fn additions() -> [Command; 3] {
    [define_firm(3, b"NEW "), define_session(4, 3, b"DAVE  "), define_instrument(3, b"CCCC    ", 100, 1)]
}

#[test]
fn nothing_takes_effect_before_the_commit_also_across_a_snapshot() {
    let mut driver = venue();
    let before = definition(&driver);
    let revision = driver.machine.definition_revision();
    for command in staged(&additions()) {
        assert_eq!(refusal(&mut driver, command), None);
        driver.reload().unwrap();
    }
    assert_eq!(definition(&driver), before);
    assert_eq!(commit(&mut driver, revision, 3), None);
    let machine = &driver.machine;
    assert_eq!(machine.definition_revision(), machine.last_sequence());
    assert_eq!(machine.session(SessionId(4)).unwrap().firm, FirmId(3));
    assert_eq!(machine.find_instrument(*b"CCCC    "), Some(InstrumentId(3)));
}

#[test]
fn a_leader_change_or_a_missing_record_refuses_the_commit() {
    let mut driver = venue();
    let revision = driver.machine.definition_revision();
    let records = staged(&additions());
    driver.send(&records);
    driver.term_start();
    let before = definition(&driver);
    let incomplete = Some(Refusal::DefinitionIncomplete);
    assert_eq!(commit(&mut driver, revision, 3), incomplete);
    driver.send(&records[..1]);
    assert_eq!(refusal(&mut driver, records[2].clone()), incomplete);
    assert_eq!(commit(&mut driver, revision, 3), incomplete);
    assert_eq!(definition(&driver), before);
    assert!(driver.machine.firm_of(3).is_none());
}

#[test]
fn the_second_of_two_commits_from_one_revision_is_refused() {
    let mut driver = venue();
    let revision = driver.machine.definition_revision();
    driver.send(&staged(&[define_firm(3, b"ONE ")]));
    assert_eq!(commit(&mut driver, revision, 1), None);
    driver.reload().unwrap();
    driver.send(&staged(&[define_firm(3, b"TWO ")]));
    let stale = Some(Refusal::DefinitionStale);
    assert_eq!(commit(&mut driver, revision, 1), stale);
    assert_eq!(driver.machine.firm_of(3).unwrap().code, *b"ONE ");
}

#[test]
fn an_order_between_staging_and_commit_can_refuse_the_whole_commit() {
    let mut driver = venue();
    let revision = driver.machine.definition_revision();
    let new_tick = define_instrument(1, b"AAAA    ", 50, 1);
    driver.send(&staged(&[define_firm(3, b"NEW "), new_tick]));
    driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000))]);
    let before = definition(&driver);
    assert_eq!(commit(&mut driver, revision, 2), Some(Refusal::LiveOrders));
    driver.reload().unwrap();
    assert_eq!(driver.machine.refused_definition(), Some(1));
    assert_eq!(definition(&driver), before);
    assert_eq!(driver.machine.definition_revision(), revision);
}

/// Regression: the refusal said that another entry had the new name.
#[test]
fn a_retired_id_is_refused_as_retired() {
    let mut driver = venue();
    driver.send(&[retire(2)]);
    for again in [(2, b"CCCC    "), (3, b"BBBB    ")] {
        let define = define_instrument(again.0, again.1, 100, 1);
        assert_eq!(refusal(&mut driver, define), Some(Refusal::Retired));
    }
}

#[test]
fn a_commit_counts_its_own_listings_against_the_capacity() {
    let mut driver = venue();
    let list = |at: u8| define_instrument(70_000 + u32::from(at), &[b'C' + at; 8], 100, 1);
    // The first is defined twice, and needs only one of the six free locates.
    let listings: Vec<_> = [0].into_iter().chain(0..7).map(list).collect();
    let revision = driver.machine.definition_revision();
    driver.send(&staged(&listings));
    assert_eq!(commit(&mut driver, revision, 8), Some(Refusal::InstrumentCapacity));
    assert_eq!(driver.machine.refused_definition(), Some(7));
}

/// A definition of one of few ids and names, so that records often depend on or contradict each other.
fn random_definition(random: &mut Random) -> Command {
    let mut below = |end: u64| random.below(end) as u32;
    let id = [1, 2, 3, 4, 9][below(5) as usize];
    let name = below(3) as usize;
    match below(9) {
        0 => define_firm(id, [b"ACME", b"NEW ", b"TWO "][name]),
        1 => define_session(id, 1 + below(3), [b"ALICE ", b"DAVE  ", b"erin  "][name]),
        2 | 3 => {
            let symbol = [b"AAAA    ", b"CCCC    ", b"DDDD    "][name];
            define_instrument(id, symbol, [100, 50][below(2) as usize], 1)
        }
        4 => set_schedule(id, [0, 0, 1_000, 0, 0], 0),
        5 => retire(id),
        6 => operator(SetThrottle { window: 1_000, session: id, messages_max: below(3) }),
        7 => operator(SetLimits {
            order_notional_max: 0,
            open_notional_max: 0,
            long_max: below(2).into(),
            short_max: 0,
            gross_max: 0,
            order_quantity_max: 50,
            open_orders_max: 0,
            id,
            scope: b"SF"[below(2) as usize],
            _reserved: [0; 3],
        }),
        _ if below(2) == 0 => risk_bounds(below(3), 0, 0),
        _ => operator(SetBounds {
            open_orders_max: 64,
            instruments_max: 7 + below(3),
            sessions_max: 9,
            firms_max: 9,
            price_levels_max: 32,
            _reserved: [0; 12],
        }),
    }
}

#[test]
fn a_commit_equals_its_records_in_sequence_or_changes_nothing() {
    let mut applied = 0;
    let mut refused_late = 0;
    for seed in 0..1_500 {
        let mut random = Random(seed);
        let mut driver = venue();
        driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000)), command(3, 1, enter(1, b'B', 5, 10_000))]);
        let count = 2 + random.below(3) as usize;
        let commands: Vec<_> = (0..count).map(|_| random_definition(&mut random)).collect();
        let before = definition(&driver);
        let revision = driver.machine.definition_revision();
        driver.send(&staged(&commands));
        let mut sequential = driver.copy();
        sequential.send(&commands);
        if commit(&mut driver, revision, count).is_none() {
            assert_eq!(sequential.machine.counters().refused, 0, "seed {seed}");
            assert!(definition(&driver) == definition(&sequential), "seed {seed}");
            applied += 1;
        } else {
            assert!(definition(&driver) == before, "seed {seed}");
            refused_late += u32::from(driver.machine.refused_definition() > Some(0));
        }
    }
    assert!(applied > 50 && refused_late > 200, "{applied} {refused_late}");
}
