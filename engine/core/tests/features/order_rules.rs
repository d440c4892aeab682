//! Order rules: what they see and decide, and how they are swapped with their state. `engine/rule` tests the language.

use crate::common::scaled::with_scale;
use crate::common::*;
use lockstep_core::image::{Section, StatePage};
use lockstep_core::{Capacity, Feature, Guard, Guarded, RULES_MAX, RuleRefusal, RuleStatus, StateMachine};
use lockstep_record::FirmId;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{ConfirmFeature, EnterOrder, RetireInstrument, SetBounds, SetFeatureOperators};
use lockstep_record::event::{Control, NullSink, Refusal};
use lockstep_record::{Idempotency, InstrumentId, PartTag, Policy, Price};
use lockstep_rule::{RejectCode, Scope};
use lockstep_test_support::thread_allocations;
use std::assert_matches;

const COUNTER: &str = "state count: number = 0
reject restricted if quantity > 100
next count = count + 1";

/// Upgrades a counter to one that counts halves and has a lower limit.
fn halves(upgrades: u32) -> String {
    format!(
        "upgrades {upgrades}
        state halves: number = 0
        reject restricted if quantity > 50
        next halves = halves + 0.5
        migrate halves = old.count * 0.5
        revert count = halves + halves"
    )
}

struct Venue {
    driver: Driver,
    number: u32,
}

impl Venue {
    /// The small venue, with this rule in force as number 1.
    fn with(source: &str) -> Self {
        Self::on(venue(), source)
    }

    fn on(driver: Driver, source: &str) -> Self {
        let mut venue = Self { driver, number: 0 };
        venue.apply(activate("rules", 1));
        if source.starts_with("version 2") {
            venue.apply(activate("rules_2", 1));
        }
        venue.deploy(source);
        venue
    }

    /// Sends an operator's command. The state is then reloaded from its image.
    fn refusal(&mut self, command: Command) -> Option<Refusal> {
        let output = self.driver.send(&[command.option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes())]);
        self.driver.reload().unwrap();
        let result = |output: &Output| match output {
            Output::Control(Control::OperatorResult { refusal, .. }) => Some(*refusal),
            _ => None,
        };
        output.iter().find_map(result).unwrap()
    }

    #[track_caller]
    fn apply(&mut self, command: Command) {
        assert_eq!(self.refusal(command), None);
    }

    #[track_caller]
    fn define(&mut self, source: &str) -> u64 {
        let number = self.driver.machine.next_rule_number().unwrap();
        self.apply(define_rule(number, source));
        number.into()
    }

    #[track_caller]
    fn deploy(&mut self, source: &str) {
        let number = self.define(source);
        self.apply(activate("order_rule", number));
    }

    /// Sends an order of session 1, with the next number.
    fn enter(&mut self, order: EnterOrder) -> Vec<String> {
        self.number += 1;
        lines(&self.driver.send(&[command(1, 1, EnterOrder { user_ref_num: self.number, ..order })]))
    }

    fn accepts(&mut self, order: EnterOrder) -> bool {
        self.enter(order)[0].contains("accepted")
    }

    /// Sends orders that leave the book as it is.
    fn count(&mut self, orders: u32) {
        for _ in 0..orders {
            assert!(self.accepts(EnterOrder { time_in_force: b'3', ..buy(1) }));
        }
    }

    /// The rule in force and an instrument's state, as in `2: count=5`.
    fn state_of(&self, instrument: u32) -> String {
        let machine = &self.driver.machine;
        let stored = machine.rule_in_force(0).unwrap();
        let state = machine.rule_state(0, InstrumentId(instrument)).unwrap();
        let values =
            stored.rule.schemas()[Scope::Instrument].values(&state).map(|(name, value)| format!(" {name}={value}"));
        format!("{}:{}", stored.number, String::from_iter(values))
    }

    /// A firm's state, as in `orders=2 trades=1`.
    fn firm_state(&self, firm: u32) -> String {
        let machine = &self.driver.machine;
        let (_, state) = machine.firm_rule_state(0, FirmId(firm)).unwrap();
        let values = machine.rule_in_force(0).unwrap().rule.schemas()[Scope::Firm].values(&state);
        Vec::from_iter(values.map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    fn state(&self) -> String {
        self.state_of(1)
    }
}

fn buy(quantity: u32) -> EnterOrder {
    enter(0, b'B', quantity, 10_000)
}

fn undo() -> Command {
    undo_of("order_rule")
}

pub(super) fn undo_of(name: &str) -> Command {
    revert(name).option(PartTag::FEATURE_LAST, [1])
}

pub(super) fn at_day_open(command: Command) -> Command {
    command.option(PartTag::FEATURE_AT, 0u64.to_le_bytes())
}

pub(super) fn by(operator: &str, command: Command) -> Command {
    command.option(PartTag::OPERATOR, operator)
}

pub(super) fn two_operators() -> Command {
    operator(SetFeatureOperators { operators: 2, _reserved: [0; 7] })
}

pub(super) fn confirm(name: &str) -> Command {
    by("ben", operator(ConfirmFeature { feature: Feature::of_name(name).unwrap().number, _reserved: [0; 4] }))
}

/// Guards an activation against the first reject.
pub(super) fn guarded(command: Command) -> Command {
    let guard = Guard { firms: 1, ..Guard::new(Guarded::Rejects, 0, 0, 1_000) };
    command.option(PartTag::FEATURE_GUARD, guard.bytes())
}

#[test]
fn a_rule_is_the_last_check_and_only_accepted_orders_advance_its_state() {
    let mut venue = Venue::with(COUNTER);
    let output = venue.driver.send(&[
        command(1, 1, enter(1, b'B', 101, 10_001)),
        command(1, 1, enter(2, b'B', 101, 10_000)),
        command(1, 1, enter(3, b'B', 100, 10_000)),
        command(1, 1, replace(3, 4, 101, 10_000)),
        command(1, 1, replace(3, 5, 90, 10_000)),
        command(1, 1, modify(5, b'B', 80)),
        command(1, 1, cancel(5, 0)),
    ]);
    let kinds = Vec::from_iter(lines(&output).iter().map(|line| line.split(' ').nth(1).unwrap().to_owned()));
    assert_eq!(kinds, ["rejected", "rejected", "accepted", "rejected", "replaced", "modified", "canceled"]);
    assert_eq!(
        [0, 1, 3].map(|at| output[at].to_string()),
        ["1: rejected #1 0x1D", "1: rejected #2 0x22", "1: rejected #4 0x22"]
    );
    assert_eq!([venue.state_of(1), venue.state_of(2)], ["1: count=2", "1: count=0"]);
}

#[test]
fn each_reject_statement_sends_its_code() {
    for code in RejectCode::ALL {
        let mut venue = Venue::with(&format!("reject {} if is_buy", code.name()));
        assert_eq!(venue.enter(buy(1)), [format!("1: rejected #1 {:#04X}", code as u8)]);
    }
}

#[test]
fn each_input_has_its_real_value() {
    let mut driver = venue();
    driver.send(&[
        set_reference(1, 15_000),
        command(2, 1, enter(1, b'S', 5, 12_000)),
        command(3, 1, enter(1, b'B', 1, 12_000)),
        command(3, 1, enter(2, b'B', 1, 9_000)),
        // Hidden orders within the spread.
        command(3, 1, EnterOrder { display: b'N', ..enter(3, b'B', 1, 9_500) }),
        command(2, 1, EnterOrder { display: b'N', ..enter(2, b'S', 1, 11_000) }),
    ]);
    driver.timestamp = 2_000_000_000;
    let short = EnterOrder { side: b'T', time_in_force: b'3', price: Price::MARKET.0, ..buy(7) };
    for (condition, order) in [
        ("has_price and price == 1 and quantity == 7", buy(7)),
        ("is_buy and not is_short and not is_ioc and not is_replace", buy(7)),
        ("is_market and is_short and is_ioc and not is_buy", short),
        ("symbol == \"AAAA\" and firm == \"ACME\" and time > 2 and time < 2.001", buy(7)),
        ("has_bid and has_ask and bid == 0.9 and ask == 1.2", buy(7)),
        ("has_last and has_reference and last == 1.2 and reference == 1.5", buy(7)),
    ] {
        let mut venue = Venue::on(driver.copy(), &format!("reject restricted if {condition}"));
        assert_eq!(venue.enter(order), ["1: rejected #1 0x22"], "{condition}");
    }
}

#[test]
fn a_limit_means_the_same_after_a_change_of_scale() {
    let mut venue = Venue::with("reject fat_finger if quantity > 0.5 or has_price and price > 0.5");
    assert!(!venue.accepts(enter(0, b'B', 1, 5_000)));
    venue.apply(with_scale(define_instrument(1, b"AAAA    ", 1, 1), (2, -3)));
    let verdicts =
        [(500, 50), (501, 50), (500, 51)].map(|(quantity, price)| venue.accepts(enter(0, b'B', quantity, price)));
    assert_eq!(verdicts, [true, false, false]);
}

#[test]
fn a_swap_in_the_middle_of_a_batch_converts_every_instrument_in_both_directions() {
    let mut venue = Venue::with(COUNTER);
    venue.count(2);
    assert!(venue.accepts(EnterOrder { symbol: *b"BBBB    ", ..buy(10) }));
    venue.define(&halves(1));
    let order = |number| command(2, 1, enter(number, b'B', 60, 10_000));
    let output = lines(&venue.driver.send(&[order(1), activate("order_rule", 2), order(2)]));
    assert_eq!(output[1..], ["-: feature 13: 1 -> 2 A", "2: rejected #2 0x22"]);
    assert_eq!(venue.driver.machine.next_deadline(), None, "no conversion stays queued");
    assert_eq!([venue.state_of(1), venue.state_of(2)], ["2: halves=1.5", "2: halves=0.5"]);
    venue.apply(undo());
    assert_eq!([venue.state_of(1), venue.state_of(2)], ["1: count=3", "1: count=1"]);
    // Only the last change can be reverted, but either rule can be activated again and again.
    assert_eq!(venue.refusal(undo()), Some(Refusal::FeatureRestored));
    for command in [activate("order_rule", 2), activate("order_rule", 1), undo(), activate("order_rule", 1)] {
        venue.count(1);
        venue.apply(command);
    }
    assert_eq!(venue.state(), "1: count=7");
}

#[test]
fn a_refused_definition_or_swap_leaves_the_rule_and_its_state() {
    let mut venue = Venue::with(COUNTER);
    venue.count(3);
    venue.define(COUNTER);
    venue.define(&halves(2));
    let mut later_language = define_rule(4, COUNTER);
    if let Request::DefineRule(body) = &mut later_language.request {
        body.language += 1;
    }
    for (command, why) in [
        (define_rule(4, "reject restricted if quantity"), Refusal::RuleInvalid),
        (define_rule(4, [0xFF, 0, b'(']), Refusal::RuleInvalid),
        // Rule 3 has no field `count`, and there is no rule 9.
        (define_rule(4, halves(3)), Refusal::RuleInvalid),
        (define_rule(4, halves(9)), Refusal::RuleInvalid),
        (later_language, Refusal::RuleInvalid),
        (define_rule(3, COUNTER), Refusal::RuleNumber),
        (Command { session: 1, ..define_rule(4, COUNTER) }, Refusal::NotOperator),
        (activate("order_rule", 3), Refusal::RuleUpgrade),
        (activate("order_rule", 4), Refusal::RuleUnknown),
        (only_for(1, activate("order_rule", 2)), Refusal::FeatureScope),
        (revert("rules"), Refusal::FeatureNeeded),
    ] {
        assert_eq!(venue.refusal(command), Some(why));
        assert_eq!((venue.state(), venue.driver.machine.rules().len()), ("1: count=3".to_owned(), 3));
    }
}

/// Rule 2 upgrades a rule that is not in force when it is restored.
#[test]
fn a_rule_without_a_migration_starts_fresh_and_can_be_reverted() {
    let mut venue = Venue::with(COUNTER);
    venue.deploy(&halves(1));
    venue.count(3);
    venue.deploy(COUNTER);
    venue.count(1);
    assert_eq!(venue.state(), "3: count=1");
    venue.apply(undo());
    assert_eq!(venue.state(), "2: halves=0");
}

#[test]
fn state_outlasts_days_and_capacities_but_not_its_instrument() {
    let mut venue = Venue::with(&COUNTER.replace("= 0", "= 10"));
    venue.count(2);
    assert!(venue.accepts(EnterOrder { symbol: *b"BBBB    ", time_in_force: b'3', ..buy(10) }));
    venue.apply(operator(RetireInstrument { instrument: 2, _reserved: [0; 4] }));
    let larger = SetBounds {
        open_orders_max: 64,
        instruments_max: 100,
        sessions_max: 8,
        firms_max: 8,
        price_levels_max: 32,
        _reserved: [0; 12],
    };
    // Without a reload, which would clear the state at the free locate.
    venue.driver.send(&[roll_day(20_250_102), define_instrument(70_000, b"CCCC    ", 100, 1)]);
    assert_eq!(venue.driver.machine.instrument_at(lockstep_record::Locate(2)), Some(InstrumentId(70_000)));
    venue.driver.send(&[operator(larger), close_day(), open_day(20_250_103)]);
    assert_eq!([venue.state_of(1), venue.state_of(70_000)], ["1: count=12", "1: count=10"]);
}

#[test]
fn a_scheduled_swap_migrates_the_state_of_its_own_time() {
    let mut venue = Venue::with(COUNTER);
    let number = venue.define(&halves(1));
    venue.apply(at_day_open(activate("order_rule", number)));
    venue.count(3);
    venue.apply(roll_day(20_250_102));
    assert_eq!(venue.state(), "2: halves=1.5");
}

#[test]
fn a_guard_counts_only_orders_that_the_previous_rule_would_accept() {
    for is_replace in [false, true] {
        let mut venue = Venue::with(COUNTER);
        assert!(venue.accepts(buy(1)));
        let number = venue.define(&halves(1));
        venue.apply(guarded(activate("order_rule", number)));
        venue.count(2);
        let mut send = |number, quantity| {
            let new = enter(number, b'B', quantity, 10_000);
            let replacement = replace(1, number, quantity, 10_000);
            let order = if is_replace { command(1, 1, replacement) } else { command(1, 1, new) };
            lines(&venue.driver.send(&[order]))
        };
        assert_eq!(send(4, 101), ["1: rejected #4 0x22"]);
        assert_eq!(send(5, 51), ["1: rejected #5 0x22", "-: feature 13: 2 -> 1 G"]);
        assert_eq!(venue.state(), "1: count=3");
    }
}

#[test]
fn the_guard_of_a_limit_ignores_orders_that_the_rule_would_reject() {
    let mut venue = Venue::with(COUNTER);
    venue.apply(guarded(activate("quantity_max", 50)));
    assert_eq!(venue.enter(buy(101)), ["1: rejected #1 0x13"]);
    assert_eq!(venue.enter(buy(51)), ["1: rejected #2 0x13", "-: feature 1: 50 -> 999999 G"]);
    assert_eq!(venue.state(), "1: count=0");
}

/// Scenario: a hostile operator needs no second one to define rules, and floods the table so that an approved change or
/// a revert would find no rule.
#[test]
fn definitions_evict_no_rule_that_is_in_use() {
    let mut venue = Venue::with(COUNTER);
    venue.count(1);
    venue.deploy("upgrades 1\nstate count: number = 0");
    venue.deploy(&halves(2));
    let [planned, pending] = [COUNTER; 2].map(|source| venue.define(source));
    venue.apply(at_day_open(activate("order_rule", planned)));
    venue.apply(two_operators());
    venue.apply(by("ann", activate("order_rule", pending)));
    // In one batch, so that no reload repairs the index of the rule in force.
    venue.driver.send(&Vec::from_iter((6..50).map(|number| define_rule(number, COUNTER))));
    let machine = &venue.driver.machine;
    let kept = Vec::from_iter(machine.rules().iter().map(|it| (it.number, machine.rule_status(it.number).0)));
    use RuleStatus::*;
    assert_eq!(kept[..5], [(2, Previous), (3, InForce), (4, Planned), (5, Pending), (38, Unused)]);
    assert_eq!((kept.len(), venue.state()), (RULES_MAX, "3: halves=0.5".to_owned()));

    let mut confirmed = Venue { driver: venue.driver.copy(), number: 0 };
    confirmed.apply(confirm("order_rule"));
    assert_eq!(confirmed.state(), "5: count=0");
    // Rule 2 is loaded and restored without the rule that it upgrades.
    venue.apply(undo());
    assert_eq!(venue.state(), "2: count=1");
}

/// Rule numbers restart at 1, so a change that outlived `rules` would put an unreviewed source in force.
#[test]
fn reverting_the_feature_leaves_nothing_that_an_older_release_cannot_load() {
    let mut venue = Venue::with(COUNTER);
    venue.apply(undo());
    venue.apply(at_day_open(activate("order_rule", 1)));
    venue.apply(two_operators());
    venue.apply(by("ann", activate("order_rule", 1)));
    let key = Idempotency { key: 9, fingerprint: 0, is_first: true, is_last: true };
    let mut refused = define_rule(2, "?");
    refused.parts.push((PartTag::IDEMPOTENCY_KEY.0, Policy::Ignore, key.encode().to_vec()));
    assert_eq!(venue.refusal(refused), Some(Refusal::RuleInvalid));

    venue.apply(revert("rules"));
    let machine = &venue.driver.machine;
    assert_eq!(machine.command_result(9).unwrap().refusal, Some(Refusal::Unspecified));
    assert_eq!((machine.features().set_version, machine.pending_change()), (0, None));
    assert!(SavedImage::of(machine).0.iter().all(|(section, _)| *section != Section::Rules));
    assert_eq!(venue.refusal(define_rule(1, COUNTER)), Some(Refusal::UnknownKind));
}

pub(super) fn page_sums(machine: &StateMachine) -> Vec<u64> {
    let next = |page: &StatePage| (page.next != Default::default()).then(|| machine.page(page.next));
    std::iter::successors(Some(machine.page(Default::default())), next).map(|page| page.sum).collect()
}

#[test]
fn a_different_state_changes_the_digest_the_hash_and_the_page_checksum() {
    let sums = |source: &str, orders| {
        let mut venue = Venue::with(source);
        venue.count(orders);
        let machine = &venue.driver.machine;
        (machine.digest(), machine.state_hash(), page_sums(machine))
    };
    let per_firm = format!("version 2 {}", COUNTER.replace("= 0", "= 0 per firm"));
    let one = sums(&per_firm, 1);
    let other = sums(&per_firm.replace("+ 1", "+ 2"), 1);
    assert!(one.0 != other.0 && one.1 != other.1 && one.2 != other.2);
    // The events are the same: the states differ from the swap on, or from the first order on.
    for (from, to, orders) in [("= 0", "= 1", 0), ("+ 1", "+ 2", 1)] {
        let one = sums(COUNTER, orders);
        let other = sums(&COUNTER.replace(from, to), orders);
        assert!(one.0 != other.0 && one.1 != other.1 && one.2 != other.2, "{to}");
    }
}

#[test]
fn a_damaged_section_is_refused_or_loads_as_a_valid_state() {
    let mut venue = Venue::with(COUNTER);
    venue.count(3);
    venue.deploy(&halves(1));
    venue.apply(activate("rules_2", 1));
    venue.deploy("version 2 upgrades 2 state halves: number = 0 state a: bool = true per firm");
    venue.deploy("version 2 upgrades 3 state halves: number = 0 state a: bool = true per firm");
    let mut image = SavedImage::of(&venue.driver.machine);
    let mut refused = 0;
    let length = image.0.last().unwrap().1.len();
    for at in 0..length {
        image.0.last_mut().unwrap().1[at] ^= 1 << (at % 8);
        let sections = Vec::from_iter(image.0.iter().map(|(tag, bytes)| (*tag, &bytes[..])));
        match StateMachine::load_image(Capacity::default(), &sections) {
            Ok(machine) => assert!(SavedImage::of(&machine) == image, "byte {at}"),
            Err(_) => refused += 1,
        }
        image.0.last_mut().unwrap().1[at] ^= 1 << (at % 8);
    }
    assert!(refused > length / 2, "{refused} of {length}");
}

#[test]
fn orders_and_a_revert_by_a_guard_do_not_allocate() {
    let mut venue = Venue::with(COUNTER);
    let number = venue.define(&halves(1));
    venue.apply(guarded(activate("order_rule", number)));
    let mut records = Records::default();
    command(1, 1, enter(1, b'B', 1, 10_000)).write(&mut records);
    for (number, quantity) in [(2, 2), (3, 101), (4, 51)] {
        command(1, 1, replace(number.min(3) - 1, number, quantity, 10_000)).write(&mut records);
    }
    let batch = venue.driver.batch(BatchKind::Commands, records.count);
    let allocations = records.with(|bytes| {
        let before = thread_allocations();
        venue.driver.machine.apply(&batch, bytes, &mut NullSink).unwrap();
        thread_allocations() - before
    });
    assert_eq!((allocations, venue.state()), (0, "1: count=2".to_owned()));
}

#[test]
fn a_supposed_rule_needs_no_record() {
    let mut venue = Venue { driver: venue(), number: 0 };
    assert_matches!(venue.driver.machine.rehearse_rule(halves(1).as_bytes(), 1), Err(RuleRefusal::Invalid(_)));
    for (number, source) in (1..).zip([COUNTER, &halves(1)]) {
        let machine = &mut venue.driver.machine;
        machine.rehearse_rule(source.as_bytes(), number).unwrap();
        machine.rehearse(Feature::of_name("order_rule").unwrap(), InstrumentId(0), number.into()).unwrap();
        venue.count(2);
    }
    assert_eq!(venue.state(), "2: halves=2");
}

/// Counts for each firm and each instrument.
const TALLY: &str = "version 2
state prints: number = 0
state volume: number = 0
state days: number = 0
state orders: number = 0 per firm
state bought: number = 0 per firm
reject restricted if quantity > 100
next orders = orders + 1
on trade prints = prints + 1
on trade volume = volume + quantity
on trade bought = if is_buy then bought + quantity else bought - quantity
on day days = days + 1
on day orders = orders * 0.5";

/// Upgrades [`TALLY`] to a rule with a lower limit, in which a firm's `orders` count tenfold.
fn tenfold(upgrades: u32) -> String {
    format!(
        "version 2 upgrades {upgrades}
        state tens: number = 1 per firm
        reject restricted if quantity > 50
        next tens = tens + 10
        on day tens = tens + 1000
        migrate tens = old.orders * 10
        revert orders = tens * 0.1
        revert bought = 0 revert prints = 0 revert volume = 0 revert days = 0"
    )
}

/// The market data show an auction as one trade. Its executions would tell how many orders took part, hidden ones too.
#[test]
fn an_auction_is_one_trade_for_an_instrument_and_a_firm_gets_its_own_executions() {
    let mut venue = Venue::with(TALLY);
    let hidden =
        |number, quantity| command(2, 1, EnterOrder { display: b'N', ..enter(number, b'S', quantity, 10_000) });
    venue.driver.send(&[hidden(1, 3), hidden(2, 4), command(1, 1, enter(1, b'B', 7, 10_000))]);
    assert_eq!(venue.state(), "1: prints=2 volume=7 days=0");
    venue.apply(set_state(1, b'V'));
    venue.driver.send(&[hidden(3, 5), hidden(4, 6), command(1, 1, enter(2, b'B', 11, 10_000))]);
    venue.apply(set_state(1, b'T'));
    assert_eq!(venue.state(), "1: prints=3 volume=18 days=0");
    assert_eq!([1, 2].map(|firm| venue.firm_state(firm)), ["orders=2 bought=18", "orders=4 bought=-18"]);
}

#[test]
fn the_day_update_runs_at_a_roll_and_an_opening_but_not_when_a_date_is_reopened() {
    let mut venue = Venue::with(TALLY);
    venue.count(8);
    let mut reopening = open_day(20_250_103);
    if let Request::DayOpen(body) = &mut reopening.request {
        body.session_name = *b" 20250103B";
    }
    for command in [roll_day(20_250_102), close_day(), open_day(20_250_103), close_day(), reopening] {
        venue.apply(command);
    }
    assert_eq!([venue.state(), venue.firm_state(1)], ["1: prints=0 volume=0 days=2", "orders=2 bought=0"]);
}

/// The rolls share a batch, so no slice runs between them. Instrument 2 has no order that would convert its state.
#[test]
fn a_deferred_day_update_reads_the_inputs_of_its_own_day() {
    const RULE: &str = r#"version 2 state closes: number = 0 state names: number = 0
        on day closes = closes * 10 + (if has_previous_close then previous_close else 7)
        on day names = names * 10 + (if symbol == "NEW" then 2 else 1)"#;
    let mut venue = Venue::with(RULE);
    venue.driver.send(&[
        roll_day(20_250_102),
        command(2, 1, enter(1, b'S', 1, 20_000)),
        command(1, 1, enter(1, b'B', 1, 20_000)),
        define_instrument(2, b"NEW     ", 100, 1),
        roll_day(20_250_103),
    ]);
    assert!(venue.driver.machine.next_deadline().is_some(), "the roll leaves the statements to slices");
    let mut loaded = Venue { driver: venue.driver.copy(), number: 0 };
    loaded.driver.reload().unwrap();
    for _ in 0..3 {
        assert_eq!([1, 2].map(|id| venue.state_of(id)), ["1: closes=72 names=11", "1: closes=77 names=12"]);
        assert_eq!(venue.driver.machine.state_hash(), loaded.driver.machine.state_hash());
        venue.driver.send(&[]);
        loaded.driver.send(&[]);
    }
    assert_eq!(venue.driver.machine.next_deadline(), None);
}

/// Regression: after a reopening, SEC Rule 201 compared with the close of the same date.
#[test]
fn the_previous_close_outlasts_a_reopening_and_follows_the_next_date() {
    const RULE: &str = "version 2 state seen: number = 0 next seen = if has_previous_close then previous_close else 0";
    for (is_corrected, after_reopening) in [(false, "1: seen=0.9"), (true, "1: seen=1")] {
        let mut venue = Venue::with(RULE);
        let mut epochs = 2..;
        let mut trade = |venue: &mut Venue, price| {
            let epoch = epochs.next().unwrap();
            let order = |side: u8| command(1, epoch, enter(side.into(), side, 1, price));
            venue.driver.send(&[login(1, &USERS[0], 1), order(b'B'), order(b'S')]);
            venue.state()
        };
        trade(&mut venue, 10_000);
        venue.apply(close_day());
        venue.apply(open_day(20_250_103));
        if is_corrected {
            ["corrections_0_3", "corrections_0_4"].into_iter().for_each(|name| venue.apply(activate(name, 1)));
        }
        assert_eq!(trade(&mut venue, 9_000), "1: seen=1");
        let mut reopening = open_day(20_250_103);
        if let Request::DayOpen(body) = &mut reopening.request {
            body.session_name = *b" 20250103B";
        }
        venue.apply(close_day());
        venue.apply(reopening);
        assert_eq!(trade(&mut venue, 8_000), after_reopening);
        venue.apply(close_day());
        venue.apply(open_day(20_250_104));
        assert_eq!(trade(&mut venue, 7_000), "1: seen=0.8");
    }
}

#[test]
fn a_firm_keeps_its_state_under_a_new_code_and_a_new_firm_begins_with_the_initial_one() {
    let mut venue = Venue::with(TALLY);
    venue.count(2);
    let number = venue.define(&tenfold(1));
    // In one batch, so that the migration is still pending.
    venue.driver.send(&[activate("order_rule", number), define_firm(1, b"NEW "), define_firm(3, b"LATE")]);
    assert_eq!([1, 2, 3].map(|firm| venue.firm_state(firm)), ["tens=20", "tens=0", "tens=1"]);
}

/// One node has converted few firms, and the other has just loaded a snapshot, in which all are converted.
#[test]
fn the_progress_of_a_conversion_over_all_firms_shows_nowhere() {
    let mut venue = Venue::with(TALLY);
    let all_firms = SetBounds {
        open_orders_max: 64,
        instruments_max: 100,
        sessions_max: 8,
        firms_max: 65_535,
        price_levels_max: 32,
        _reserved: [0; 12],
    };
    for command in [operator(all_firms), define_firm(65_535, b"LAST"), define_session(4, 65_535, b"FOURTH")] {
        venue.apply(command);
    }
    venue.driver.send(&[login(4, b"FOURTH", 1)]);
    venue.define(&tenfold(1));
    let mut lazy = venue.driver.copy();
    let order = |number| command(4, 1, EnterOrder { time_in_force: b'3', ..enter(number, b'B', 1, 10_000) });
    let mut commands = vec![order(1), order(2)];
    // More conversions than can be pending, and definitions that evict a rule meanwhile.
    for round in 0..6 {
        commands.extend([activate("order_rule", 2), roll_day(20_250_102 + round), order(3 + round), undo()]);
    }
    commands.extend((3..20).map(|number| define_rule(number, COUNTER)));
    commands.push(activate("order_rule", 19));
    for (step, command) in commands.into_iter().enumerate() {
        assert_eq!(lines(&lazy.send(std::slice::from_ref(&command))), lines(&venue.driver.send(&[command])));
        venue.driver.reload().unwrap();
        let sums = |machine: &StateMachine| (machine.digest(), machine.state_hash(), page_sums(machine));
        assert_eq!(sums(&lazy.machine), sums(&venue.driver.machine), "step {step}");
        if step == 25 {
            assert_eq!(venue.firm_state(65_535), "orders=608 bought=0");
        }
    }
}

/// With `corrections_0_4` a swap reads no instrument, so its digest cannot depend on one. The next order's does.
#[test]
fn instruments_are_converted_after_the_swap_even_in_an_idle_venue() {
    let digests = ["old.count * 0.5", "old.count"].map(|migration| {
        let mut venue = Venue::with(COUNTER);
        venue.driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
        // The 65th order adds its state to the digest.
        venue.count(64);
        let number = venue.define(&halves(1).replace("old.count * 0.5", migration));
        let mut at_once = venue.driver.copy();
        at_once.send(&[activate("order_rule", number), command(2, 1, enter(1, b'B', 1, 10_000))]);
        venue.driver.send(&[activate("order_rule", number)]);
        let at_swap = venue.driver.machine.digest();
        let state = venue.state();
        assert!(venue.driver.machine.next_deadline().is_some());
        venue.driver.send(&[]);
        venue.driver.send(&[]);
        assert_eq!((venue.driver.machine.next_deadline(), venue.state()), (None, state));
        (at_swap, at_once.machine.digest(), Venue { driver: at_once, number: 0 }.state())
    });
    let [half, whole] = digests;
    assert!(half.0 == whole.0 && half.1 != whole.1);
    assert_eq!([half.2, whole.2], ["2: halves=32.5", "2: halves=64.5"]);
}

#[test]
fn a_guard_restores_the_states_of_firms_without_allocating() {
    let mut venue = Venue::with(TALLY);
    let number = venue.define(&tenfold(1));
    venue.count(1);
    venue.apply(guarded(activate("order_rule", number)));
    let mut records = Records::default();
    // The previous rule rejects the second order too, so only the third trips the guard. The last one trades.
    for (number, side, quantity) in [(2, b'B', 1), (3, b'B', 101), (4, b'B', 51), (5, b'S', 1)] {
        command(1, 1, enter(number, side, quantity, 10_000)).write(&mut records);
    }
    let batch = venue.driver.batch(BatchKind::Commands, records.count);
    let allocations = records.with(|bytes| {
        let before = thread_allocations();
        venue.driver.machine.apply(&batch, bytes, &mut NullSink).unwrap();
        thread_allocations() - before
    });
    assert_eq!(allocations, 0);
    assert_eq!([venue.state(), venue.firm_state(1)], ["1: prints=1 volume=1 days=0", "orders=3 bought=0"]);
}

#[test]
fn version_2_needs_its_feature_whose_revert_leaves_only_what_release_0_2_can_load() {
    let upgrade = "version 2 upgrades 1 state count: number = 0 state sent: number = 0 per firm next sent = sent + 1";
    let mut venue = Venue::with(COUNTER);
    venue.count(3);
    assert_eq!(venue.refusal(define_rule(2, upgrade)), Some(Refusal::RuleInvalid));
    venue.apply(activate("rules_2", 1));
    let mut mislabelled = define_rule(2, upgrade);
    if let Request::DefineRule(body) = &mut mislabelled.request {
        body.language = 1;
    }
    assert_eq!(venue.refusal(mislabelled), Some(Refusal::RuleInvalid));
    let section = |venue: &Venue| SavedImage::of(&venue.driver.machine).0.pop().unwrap();
    let before = section(&venue);
    venue.deploy(upgrade);
    venue.count(2);
    assert_eq!([venue.state(), venue.firm_state(1)], ["2: count=3", "sent=2"]);
    assert_eq!(venue.refusal(revert("rules_2")), Some(Refusal::FeatureNeeded));
    venue.apply(undo());
    venue.apply(revert("rules_2"));
    assert!(before.0 == Section::Rules && section(&venue) == before);
}

#[test]
fn a_rule_of_version_2_is_rehearsed_without_its_features() {
    let mut venue = Venue { driver: venue(), number: 0 };
    let machine = &mut venue.driver.machine;
    machine.rehearse_rule(TALLY.as_bytes(), 1).unwrap();
    machine.rehearse(Feature::of_name("order_rule").unwrap(), InstrumentId(0), 1).unwrap();
    venue.count(2);
    assert_eq!(venue.firm_state(1), "orders=2 bought=0");
}
