//! Named rules and an operator's values: the cases that `named_rules_model.rs` does not draw.

use super::order_rules::{at_day_open, by, confirm, guarded, two_operators, undo_of};
use crate::common::*;
use lockstep_core::{Feature, RULE_SLOTS, RULES_MAX, RuleStatus, StateMachine};
use lockstep_random::Random;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{ConfirmFeature, EnterOrder, RetireInstrument};
use lockstep_record::event::{Control, Delivery, Event, EventSink, NullSink, Refusal, RejectingRule};
use lockstep_record::{FirmId, Idempotency, InstrumentId, PartTag, Policy};
use lockstep_rule::Scope;
use lockstep_test_support::{sized, thread_allocations};

const SLOTS: [&str; RULE_SLOTS] = ["order_rule", "order_rule_2", "order_rule_3", "order_rule_4"];
const COUNTS: &str =
    "state count: number = 0 state sent: number = 0 per firm next count = count + 1 next sent = sent + 1";

fn allowed() -> Driver {
    let mut driver = venue();
    driver.send(&["rules", "rules_2", "named_rules", "corrections_0_3"].map(|name| activate(name, 1)));
    driver
}

/// Sends an operator's command. The state is then reloaded from its image.
fn result(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let refusal = refusal(driver, command);
    driver.reload().unwrap();
    refusal
}

#[track_caller]
fn apply(driver: &mut Driver, command: Command) {
    assert_eq!(result(driver, command), None);
}

#[track_caller]
fn define(driver: &mut Driver, source: &str) -> u64 {
    let number = driver.machine.next_rule_number().unwrap();
    apply(driver, define_rule(number, source));
    number.into()
}

#[track_caller]
fn deploy(driver: &mut Driver, slot: usize, source: &str) {
    let number = define(driver, source);
    apply(driver, activate(SLOTS[slot], number));
}

fn order(number: u32, quantity: u32) -> Command {
    command(1, 1, EnterOrder { time_in_force: b'3', ..enter(number, b'B', quantity, 10_000) })
}

/// The rule in a slot with the state of the first instrument and firm, as in `2 band: count=5 sent=1`.
fn state(driver: &Driver, slot: usize) -> String {
    let machine = &driver.machine;
    let stored = machine.rule_in_force(slot).unwrap();
    let states = [machine.rule_state(slot, InstrumentId(1)), machine.firm_rule_state(slot, FirmId(1)).map(|it| it.1)];
    let states = states.map(Option::unwrap_or_default);
    let values = Scope::ALL.into_iter().zip(&states).flat_map(|(scope, it)| stored.rule.schemas()[scope].values(it));
    let values = String::from_iter(values.map(|(name, value)| format!(" {name}={value}")));
    format!("{} {}:{values}", stored.number, stored.label())
}

#[test]
fn only_an_upgrade_gives_the_unnamed_rule_a_name_and_its_revert_takes_it_away() {
    let driver = &mut allowed();
    deploy(driver, 0, &format!("version 2 {COUNTS}"));
    driver.send(&[order(1, 1)]);
    let fresh = define(driver, &format!("rule band {COUNTS}"));
    assert_eq!(result(driver, activate("order_rule", fresh)), Some(Refusal::RuleName));
    deploy(driver, 0, &format!("rule band upgrades 1 {COUNTS}"));
    assert_eq!(state(driver, 0), "3 band: count=1 sent=1");
    for source in ["version 2", "rule other upgrades 3"] {
        let number = define(driver, &format!("{source} {COUNTS}"));
        assert_eq!(result(driver, activate("order_rule", number)), Some(Refusal::RuleName), "{source}");
    }
    // Regression: the name was free while its rule was the previous one, whose guard could then no longer restore it.
    let copy = &mut driver.copy();
    apply(copy, activate("order_rule", 1));
    assert_eq!(result(copy, activate("order_rule_2", fresh)), Some(Refusal::RuleName));
    apply(driver, undo_of("order_rule"));
    assert_eq!(state(driver, 0), "1 order_rule: count=1 sent=1");
    apply(driver, activate("order_rule_2", fresh));
    assert_eq!(result(driver, activate("order_rule", 3)), Some(Refusal::RuleName));
}

/// Regression: once the unnamed version was evicted, a return to a release without named rules cost the rule its state.
#[test]
fn an_upgrade_takes_the_name_away_and_keeps_the_state() {
    let driver = &mut allowed();
    deploy(driver, 0, &format!("rule band {COUNTS}"));
    deploy(driver, 1, &format!("rule other {COUNTS}"));
    driver.send(&[order(1, 1)]);
    let unnamed = define(driver, &format!("version 2 upgrades 2 {COUNTS}"));
    assert_eq!(result(driver, activate("order_rule_2", unnamed)), Some(Refusal::RuleName));
    apply(driver, revert("order_rule_2"));
    deploy(driver, 0, &format!("version 2 upgrades 1 {COUNTS}"));
    deploy(driver, 0, &format!("version 2 upgrades 4 {COUNTS}"));
    apply(driver, revert("named_rules"));
    assert_eq!(state(driver, 0), "5 order_rule: count=1 sent=1");
}

/// Collects what a trace and the metrics get.
#[derive(Default)]
struct Blamed(Vec<String>);

impl EventSink for Blamed {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        let kind = format!("{event:?}");
        self.0.extend(kind.split('(').next().map(str::to_owned));
    }

    fn control(&mut self, _: &Control) {}

    fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        self.0.push(format!("{} {} {}", rule.slot, rule.number, rule.name));
    }
}

fn apply_with(driver: &mut Driver, commands: &[Command], sink: &mut impl EventSink) -> u64 {
    let mut records = Records::default();
    commands.iter().for_each(|command| command.write(&mut records));
    let batch = driver.batch(BatchKind::Commands, records.count);
    records.with(|bytes| {
        let before = thread_allocations();
        driver.machine.apply(&batch, bytes, sink).unwrap();
        thread_allocations() - before
    })
}

#[test]
fn the_sink_learns_which_rule_has_refused_an_order_a_replacement_or_a_change() {
    let driver = &mut allowed();
    deploy(driver, 0, "reject fat_finger if quantity > 100");
    deploy(driver, 2, "rule size reject restricted if quantity < 10 or is_short");
    deploy(driver, 1, "rule throttle state sent: number = 0 reject message_rate if sent >= 3 next sent = sent + 1");
    let sell = |number, quantity| command(1, 1, enter(number, b'S', quantity, 10_000));
    driver.send(&[sell(1, 50), sell(2, 50), sell(3, 50)]);
    for (request, expected) in [
        (sell(4, 101), &["0 1 order_rule", "Rejected"][..]),
        (sell(5, 5), &["2 2 size", "Rejected"]),
        (command(1, 1, replace(1, 6, 60, 10_000)), &["1 3 throttle", "Rejected"]),
        // The throttle rejects the order at any size. That neither stops a reduction, nor lets it evade the other rule.
        (command(1, 1, cancel(1, 40)), &["Canceled"]),
        (command(1, 1, cancel(1, 5)), &["2 2 size", "Canceled"]),
        (command(1, 1, modify(2, b'T', 50)), &["2 2 size", "Canceled"]),
        (command(1, 1, modify(3, b'B', 5)), &[]),
        (sell(7, 0), &["Rejected"]),
    ] {
        let mut blamed = Blamed::default();
        apply_with(driver, std::slice::from_ref(&request), &mut blamed);
        assert_eq!(blamed.0, expected, "{request:?}");
    }
    assert_eq!(driver.machine.open_order_count(), 1);
}

#[test]
fn four_rules_an_operators_values_and_a_guard_do_not_allocate() {
    let driver = &mut allowed();
    (0..RULE_SLOTS).for_each(|slot| deploy(driver, slot, &format!("rule r{slot} {COUNTS}")));
    let strict = define(driver, &format!("rule r2 upgrades 3 {COUNTS} reject restricted if quantity > 5"));
    apply(driver, guarded(activate(SLOTS[2], strict)));
    let commands = [order(1, 1), set_rule_fields(SLOTS[2], 5, [1, 0], "sent=7"), order(2, 6), order(3, 6)];
    assert_eq!(apply_with(driver, &commands, &mut NullSink), 0);
    assert_eq!([2, 3].map(|slot| state(driver, slot)), ["3 r2: count=2 sent=8", "4 r3: count=2 sent=2"]);
}

#[test]
fn values_for_no_defined_firm_or_instrument_are_refused_and_the_others_change_the_digest_at_once() {
    let driver = &mut allowed();
    deploy(driver, 1, &format!("rule r {COUNTS}"));
    for ids in [[0, 0], [1, 1], [3, 0], [0, 3], [u32::MAX, 0], [0, u32::MAX], [1, 3]] {
        assert_eq!(result(driver, set_rule_fields(SLOTS[1], 1, ids, "sent=1")), Some(Refusal::Undefined), "{ids:?}");
    }
    for feature in ["order_rule", "funds"] {
        assert_eq!(result(driver, set_rule_fields(feature, 1, [1, 0], "sent=1")), Some(Refusal::RuleNotInForce));
    }
    let [one, other] = ["sent=1", "sent=2"].map(|values| {
        let mut copy = driver.copy();
        apply(&mut copy, set_rule_fields(SLOTS[1], 1, [1, 0], values));
        copy.machine.digest()
    });
    assert_ne!(one, other);
}

#[test]
fn values_need_a_second_operator_and_reach_only_the_version_that_the_first_one_meant() {
    let driver = &mut allowed();
    deploy(driver, 1, &format!("rule r {COUNTS}"));
    let next = define(driver, &format!("rule r upgrades 1 {COUNTS}"));
    apply(driver, at_day_open(activate(SLOTS[1], next)));
    apply(driver, two_operators());
    let request = |rule, values| by("anna", set_rule_fields(SLOTS[1], rule, [1, 0], values));
    assert_eq!(result(driver, request(1, "sent=true")), Some(Refusal::RuleFields));
    apply(driver, request(1, "sent=5"));
    assert_eq!(result(driver, confirm(SLOTS[0])), Some(Refusal::FeatureNotPending));
    let own = operator(ConfirmFeature { feature: Feature::of_rule_slot(1).number, _reserved: [0; 4] });
    assert_eq!(result(driver, by("anna", own)), Some(Refusal::FeatureSameOperator));
    assert_eq!(state(driver, 1), "1 r: count=0 sent=0");
    apply(driver, confirm(SLOTS[1]));
    assert_eq!(state(driver, 1), "1 r: count=0 sent=5");
    assert!(driver.machine.needs_confirmation());

    apply(driver, request(1, "sent=7"));
    apply(driver, roll_day(20_250_102));
    assert_eq!(result(driver, confirm(SLOTS[1])), Some(Refusal::RuleNotInForce));
    assert_eq!(state(driver, 1), "2 r: count=0 sent=5");
}

#[test]
fn unconfirmed_values_end_with_their_instrument() {
    let driver = &mut allowed();
    deploy(driver, 1, &format!("rule r {COUNTS}"));
    apply(driver, two_operators());
    apply(driver, by("anna", set_rule_fields(SLOTS[1], 1, [0, 1], "count=5")));
    driver.send(&[operator(RetireInstrument { instrument: 1, _reserved: [0; 4] }), close_day(), open_day(20_250_102)]);
    assert_eq!(result(driver, confirm(SLOTS[1])), Some(Refusal::FeatureNotPending));
}

/// Release 0.4.0 would take a stored record of an unknown kind for the request to return to one operator.
#[test]
fn the_revert_of_the_feature_leaves_nothing_that_release_0_4_cannot_load() {
    let driver = &mut venue();
    driver.send(&[activate("rules", 1), define_rule(1, "state count: number = 0"), activate("order_rule", 1)]);
    assert_eq!(result(driver, define_rule(2, "rule r let a = 1")), Some(Refusal::RuleInvalid));
    assert_eq!(result(driver, set_rule_fields(SLOTS[0], 1, [0, 1], "count=1")), Some(Refusal::UnknownKind));
    let rules = |driver: &Driver| SavedImage::of(&driver.machine).0.pop().unwrap();
    let before = rules(driver);
    apply(driver, activate("named_rules", 1));
    deploy(driver, 3, "rule r let a = 1");
    let key = Idempotency { key: 9, fingerprint: 0, is_first: true, is_last: true };
    let mut refused = set_rule_fields(SLOTS[0], 1, [0, 1], "other=1");
    refused.parts.push((PartTag::IDEMPOTENCY_KEY.0, Policy::Ignore, key.encode().to_vec()));
    assert_eq!(result(driver, refused), Some(Refusal::RuleFields));
    assert_eq!(result(driver, revert("named_rules")), Some(Refusal::FeatureNeeded));
    apply(driver, revert(SLOTS[3]));
    apply(driver, at_day_open(revert("named_rules")));
    apply(driver, two_operators());
    apply(driver, by("anna", set_rule_fields(SLOTS[0], 1, [0, 1], "count=1")));
    apply(driver, roll_day(20_250_102));
    assert!(driver.machine.pending_change().is_none() && rules(driver) == before);
    assert_eq!(driver.machine.command_result(9).unwrap().refusal, Some(Refusal::Unspecified));
}

#[test]
fn a_definition_finds_an_unused_rule_while_the_slots_use_as_many_as_they_can() {
    let driver = &mut allowed();
    for (slot, feature) in SLOTS.into_iter().enumerate() {
        let source = format!("rule r{slot} {COUNTS}");
        (0..2).for_each(|_| deploy(driver, slot, &source));
        let planned = define(driver, &source);
        apply(driver, at_day_open(activate(feature, planned)));
    }
    apply(driver, two_operators());
    let pending = define(driver, &format!("rule r0 {COUNTS}"));
    apply(driver, by("anna", activate(SLOTS[0], pending)));
    (0..2 * RULES_MAX).for_each(|_| _ = define(driver, "rule flood let a = 1"));
    let used = (1..=13).filter(|number| driver.machine.rule_status(*number).0 != RuleStatus::Unused);
    assert_eq!(used.filter(|number| driver.machine.rules().iter().any(|it| it.number == *number)).count(), 13);
}

#[test]
fn a_rehearsed_rule_gets_the_recorded_values_and_leaves_the_recorded_changes_of_others_alone() {
    let driver = &mut allowed();
    deploy(driver, 1, &format!("rule r {COUNTS}"));
    driver.send(&[order(1, 1)]);
    let source = driver.machine.source_as_deployed(format!("rule r {COUNTS} let a = 1").as_bytes()).unwrap();
    driver.machine.rehearse_rule(source.as_bytes(), 3).unwrap();
    driver.machine.rehearse(Feature::of_rule_slot(1), InstrumentId(0), 3).unwrap();
    let recorded = [
        define_rule(2, format!("rule other {COUNTS}")),
        activate(SLOTS[2], 2),
        set_rule_fields(SLOTS[1], 1, [1, 0], "sent=7"),
        order(2, 1),
    ];
    apply_with(driver, &recorded, &mut NullSink);
    assert_eq!([1, 2].map(|slot| state(driver, slot)), ["3 r: count=2 sent=8", "2 other: count=1 sent=1"]);
}

/// Regression: without `corrections_0_4`, each swap converted every instrument before the next record.
#[test]
fn a_swap_converts_instruments_in_slices_whatever_the_corrections() {
    let driver = &mut allowed();
    deploy(driver, 1, "rule r state count: number = 0");
    let number = define(driver, "rule r upgrades 1 state count: number = 0 migrate count = old.count + 1");
    assert_eq!(driver.machine.next_deadline(), None);
    driver.send(&[activate(SLOTS[1], number)]);
    assert!(driver.machine.next_deadline().is_some(), "no conversion is left for later");
    assert_eq!(state(driver, 1), "2 r: count=1");
}

/// Any record about the rule in `slot` or about the feature `flag`, whether or not it makes sense.
fn any_command(random: &mut Random, machine: &StateMachine, step: u32, [slot, flag]: [&str; 2]) -> Command {
    let stored = |random: &mut Random| match machine.rules() {
        [] => 1,
        rules if random.below(2) == 0 => rules[rules.len() - 1].number,
        rules => random.pick(rules).number,
    };
    let change = match random.below(40) {
        0..=9 => {
            let head = *random.pick(&["", "version 2", "rule a", "rule b", "rule c", "rule d", "rule e"]);
            let upgrades = if random.below(2) == 0 { format!("upgrades {}", stored(random)) } else { String::new() };
            let more = *random.pick(&["", "on day count = 1", "state sent: number = 0 per firm on day sent = 1"]);
            let padding = " + time".repeat(*random.pick(&[0, 90, 180]));
            let body =
                format!("state count: number = 0 reject restricted if quantity > 5 {more} let a = time{padding}");
            return define_rule(machine.next_rule_number().unwrap(), format!("{head} {upgrades} {body}"));
        }
        10..=21 => activate(slot, stored(random).into()),
        22..=24 => guarded(activate(slot, stored(random).into())),
        25..=26 => undo_of(slot),
        27 => revert(slot),
        28..=31 => activate(flag, 1),
        32 if step > 700 && random.below(2) == 0 => return finalise([slot, flag][random.below(2) as usize]),
        32 => revert(flag),
        33 => set_rule_fields(slot, stored(random), [0, 1], "count=3"),
        34 => return roll_day(20_260_101 + step / 300 * 10_000 + step / 25 % 12 * 100 + step % 25),
        35..=37 => return order(step + 1, 9),
        _ => return define_instrument(3 + step % 2, [b"CCCC    ", b"DDDD    "][step as usize % 2], 1, 1),
    };
    match random.below(10) {
        0 | 1 => at_day_open(change),
        2 => change.option(PartTag::FEATURE_AT, (machine.last_timestamp().0 + 2 + random.below(9)).to_le_bytes()),
        _ => change,
    }
}

/// `Driver::send` checks the invariants, which include the budget and that no name is in force twice.
#[test]
fn no_sequence_of_records_about_rules_stops_a_node_or_spoils_its_snapshot() {
    let mut most = 0;
    for seed in 0..sized(10, 1_000) {
        let random = &mut Random(seed);
        let driver = &mut allowed();
        driver.send(&[continuous_calendar()]);
        for step in 0..800 {
            let features =
                [*random.pick(&SLOTS), *random.pick(&["rules", "rules_2", "named_rules", "corrections_0_4"])];
            let command = any_command(random, &driver.machine, step, features);
            match step {
                600 if seed % 2 == 0 => driver.send(&[two_operators()]),
                601.. if random.below(2) == 0 => {
                    driver.send(&[by("anna", command), confirm(features[random.below(2) as usize])])
                }
                _ => driver.send(&[command]),
            };
            if step % 16 == 0 {
                driver.reload().unwrap();
            }
            most = most.max(driver.machine.rules_in_force().count());
        }
    }
    assert_eq!(most, RULE_SLOTS);
}
