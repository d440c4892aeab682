//! Compares random deployments, reverts, orders and operators' values with a simple model, across snapshots and terms.
//!
//! The model converts every state at once, and evaluates its rules in Rust. Each name has its own reject code, so a
//! response shows which rule has decided.

use super::order_rules::{at_day_open, guarded, page_sums, undo_of};
use crate::common::*;
use lockstep_core::{Feature, RULE_BUDGET, RULE_SLOTS, StateMachine};
use lockstep_random::Random;
use lockstep_record::command::EnterOrder;
use lockstep_record::event::{Control, Refusal};
use lockstep_record::{FirmId, InstrumentId, PartTag};
use lockstep_rule::{RejectCode, Rule, Schemas, Scope};
use lockstep_test_support::sized;
use std::collections::BTreeMap;

/// One more than there are slots. The empty name stands for the unnamed rule.
const NAMES: [&str; 5] = ["", "throttle", "band", "Ratio", "daily"];

/// One version of a rule.
#[derive(Clone, Copy)]
struct Version {
    /// An index into [`NAMES`] and [`RejectCode::ALL`].
    name: usize,
    number: u32,
    upgrades: Option<u32>,
    limit: i64,
    has_firms: bool,
    size: usize,
    schemas: Schemas,
}

/// The state of two instruments and two firms.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
struct States {
    count: [i64; 2],
    sent: [i64; 2],
    blocked: [bool; 2],
}

const INITIAL: States = States { count: [7; 2], sent: [1; 2], blocked: [false; 2] };

impl Version {
    fn source(&self, old: Option<&Self>, padding: usize) -> String {
        let Self { limit, .. } = self;
        let code = RejectCode::ALL[self.name].name();
        let mut source = if self.name == 0 { "version 2".to_owned() } else { format!("rule {}", NAMES[self.name]) };
        source.extend(old.map(|old| format!(" upgrades {}", old.number)));
        source += " state count: number = 7 next count = count + 3 on trade count = count - 4 on day count = 2 - count";
        source += &if self.has_firms {
            format!(
                " state sent: number = 1 per firm state blocked: bool = false per firm next sent = sent + 2
                on trade sent = sent - 1 on day sent = sent - 9 reject {code} if blocked or quantity + count + sent > {limit}"
            )
        } else {
            format!(" reject {code} if quantity + count > {limit}")
        };
        if let Some(old) = old {
            source += " migrate count = old.count + 5 revert count = count - 6";
            source += match (old.has_firms, self.has_firms) {
                (true, true) => " migrate sent = old.sent - 3 revert sent = sent + 4",
                (true, false) => " revert sent = 11 revert blocked = false",
                (false, _) => "",
            };
        }
        source + " let padding = time" + &" + time".repeat(padding)
    }

    fn rejects(&self, states: &States, order: Order) -> bool {
        let of_firm = if self.has_firms { states.sent[order.firm] } else { 0 };
        (self.has_firms && states.blocked[order.firm])
            || order.quantity + states.count[order.instrument] + of_firm > self.limit
    }

    /// The states that `to` has after a swap from this version.
    fn converted(&self, states: States, to: &Self) -> States {
        let (count, sent) = if to.upgrades == Some(self.number) {
            (5, -3)
        } else if self.upgrades == Some(to.number) {
            (-6, 4)
        } else {
            return INITIAL;
        };
        let count = states.count.map(|it| it + count);
        match (self.has_firms, self.upgrades == Some(to.number)) {
            (true, _) => States { count, sent: states.sent.map(|it| it + sent), ..states },
            (false, true) => States { count, sent: [11; 2], blocked: [false; 2] },
            (false, false) => States { count, ..INITIAL },
        }
    }
}

#[derive(Clone, Copy)]
struct Order {
    instrument: usize,
    firm: usize,
    quantity: i64,
}

#[derive(Clone, Copy)]
struct Plan {
    version: Version,
    /// 0: the next day.
    at: u64,
    is_guarded: bool,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    in_force: Option<Version>,
    /// What a revert restores, unless the last change was reverted.
    previous: Option<Option<Version>>,
    plan: Option<Plan>,
    is_guarded: bool,
    states: States,
}

impl Slot {
    fn name(&self) -> Option<usize> {
        self.in_force.or(self.plan.map(|plan| plan.version)).map(|version| version.name)
    }

    fn size(&self) -> usize {
        let versions = [self.in_force, self.previous.flatten(), self.plan.map(|plan| plan.version)];
        versions.into_iter().flatten().map(|version| version.size).max().unwrap_or(0)
    }

    fn states_under(&self, to: &Version) -> States {
        self.in_force.map_or(INITIAL, |from| from.converted(self.states, to))
    }

    fn deploy(&mut self, version: Version, is_guarded: bool) {
        let states = self.states_under(&version);
        *self = Self { in_force: Some(version), previous: Some(self.in_force), plan: None, is_guarded, states };
    }

    fn reverted(&self) -> Self {
        let in_force = self.previous.flatten();
        Self { in_force, states: in_force.map_or(INITIAL, |to| self.states_under(&to)), ..Self::default() }
    }

    fn rejects(&self, order: Order) -> bool {
        self.in_force.is_some_and(|version| version.rejects(&self.states, order))
    }
}

/// A record, and what it means to the model.
#[derive(Clone, Copy)]
#[expect(clippy::large_enum_variant, reason = "a batch has only a few steps")]
enum Step {
    Define,
    Deploy { slot: usize, plan: Plan, is_planned: bool },
    Undo(usize),
    SwitchOff(usize),
    Set { slot: usize, rule: u32, scope: Scope, id: usize, value: i64 },
    Enter(Order),
    Roll,
}

#[derive(Default)]
struct Model {
    slots: [Slot; RULE_SLOTS],
    /// How often each case has occurred.
    seen: BTreeMap<&'static str, u32>,
}

impl Model {
    fn saw(&mut self, case: &'static str) {
        *self.seen.entry(case).or_default() += 1;
    }

    fn begin_batch(&mut self, now: u64) {
        self.apply_plans(|at| at != 0 && at <= now);
    }

    fn apply_plans(&mut self, is_due: impl Fn(u64) -> bool) {
        for at in 0..RULE_SLOTS {
            if let Some(plan) = self.slots[at].plan.filter(|plan| is_due(plan.at)) {
                self.slots[at].deploy(plan.version, plan.is_guarded);
                self.saw("a plan falls due");
            }
        }
    }

    /// Applies a step, and compares the record's output with the expected one.
    fn apply(&mut self, step: Step, output: &[Output]) {
        let expected = match step {
            Step::Enter(order) => return self.enter(order, output),
            Step::Define => None,
            Step::Deploy { slot, plan, is_planned } => self.deploy(slot, plan, is_planned),
            Step::Undo(slot) => match &mut self.slots[slot] {
                slot if slot.previous.is_some() => {
                    *slot = slot.reverted();
                    None
                }
                slot if slot.plan.is_some() => slot.plan.take().and(None),
                Slot { in_force: None, .. } => Some(Refusal::FeatureInactive),
                _ => Some(Refusal::FeatureRestored),
            },
            Step::SwitchOff(slot) => {
                std::mem::take(&mut self.slots[slot]).name().is_none().then_some(Refusal::FeatureInactive)
            }
            Step::Set { slot, rule, scope, id, value } => self.set(slot, rule, scope, id, value),
            Step::Roll => {
                self.apply_plans(|at| at == 0);
                for States { count, sent, .. } in self.slots.iter_mut().map(|slot| &mut slot.states) {
                    (*count, *sent) = (count.map(|it| 2 - it), sent.map(|it| it - 9));
                }
                None
            }
        };
        let refusal = output.iter().find_map(|it| match it {
            Output::Control(Control::OperatorResult { refusal, .. }) => Some(*refusal),
            _ => None,
        });
        assert_eq!(refusal, Some(expected));
        self.saw(expected.map_or("applied", Refusal::text));
    }

    fn deploy(&mut self, at: usize, plan: Plan, is_planned: bool) -> Option<Refusal> {
        let Plan { version, .. } = plan;
        let slot = self.slots[at];
        let others = || self.slots.iter().enumerate().filter(move |(other, _)| *other != at).map(|(_, slot)| slot);
        if version.upgrades.is_some() && version.upgrades != slot.in_force.map(|it| it.number) {
            return Some(Refusal::RuleUpgrade);
        }
        if slot.name().is_some_and(|name| name != version.name)
            || others().any(|other| other.name() == Some(version.name))
            || (version.name == 0 && at != 0)
        {
            return Some(Refusal::RuleName);
        }
        if others().map(Slot::size).sum::<usize>() + version.size > RULE_BUDGET {
            return Some(Refusal::RuleBudget);
        }
        if is_planned {
            self.slots[at].plan = Some(plan);
        } else {
            self.slots[at].deploy(version, plan.is_guarded);
        }
        None
    }

    fn set(&mut self, slot: usize, rule: u32, scope: Scope, id: usize, value: i64) -> Option<Refusal> {
        let Slot { in_force, states, .. } = &mut self.slots[slot];
        match (in_force.filter(|version| version.number == rule), scope) {
            (None, _) => return Some(Refusal::RuleNotInForce),
            (Some(_), Scope::Instrument) => states.count[id] = value,
            (Some(version), Scope::Firm) if !version.has_firms => return Some(Refusal::RuleFields),
            (Some(_), Scope::Firm) => (states.sent[id], states.blocked[id]) = (value, value > 15),
        }
        None
    }

    fn enter(&mut self, order: Order, output: &[Output]) {
        let rejecting = Vec::from_iter((0..RULE_SLOTS).filter(|slot| self.slots[*slot].rejects(order)));
        let first = rejecting.iter().filter_map(|slot| self.slots[*slot].name()).min_by_key(|name| NAMES[*name]);
        let reason = output.iter().find_map(|it| match it {
            Output::Event { message: Message::Rejected(rejected), .. } => Some(rejected.reason as u16),
            _ => None,
        });
        assert_eq!(reason, first.map(|name| RejectCode::ALL[name] as u16));
        let trips = |slot: &Slot| slot.is_guarded && !slot.reverted().rejects(order);
        match rejecting[..] {
            [] => self.accept(order, output),
            [only] if trips(&self.slots[only]) => {
                self.slots[only] = self.slots[only].reverted();
                self.saw("a guard reverts");
            }
            _ if rejecting.iter().any(|slot| trips(&self.slots[*slot])) => self.saw("another rule shields a guard"),
            _ => self.saw("rejected"),
        }
        if self.slots.iter().all(|slot| slot.in_force.is_some()) {
            self.saw("four rules decide");
        }
    }

    /// The trades are those that the clients see. Session 1 is the first firm's, and session 2 the second's.
    fn accept(&mut self, order: Order, output: &[Output]) {
        let executions = Vec::from_iter(output.iter().filter_map(|it| match it {
            Output::Event { session, message: Message::Executed(_), .. } => Some(*session as usize - 1),
            _ => None,
        }));
        for States { count, sent, .. } in self.slots.iter_mut().map(|slot| &mut slot.states) {
            count[order.instrument] += 3 - 4 * (executions.len() as i64 / 2);
            sent[order.firm] += 2;
            executions.iter().for_each(|firm| sent[*firm] -= 1);
        }
        self.saw(if executions.is_empty() { "accepted" } else { "traded" });
    }

    fn compare(&self, machine: &StateMachine) {
        for (at, Slot { in_force, states, .. }) in self.slots.iter().enumerate() {
            assert_eq!(machine.rule_in_force(at).map(|it| it.number), in_force.map(|it| it.number), "slot {at}");
            let Some(version) = in_force else { continue };
            let text = |scope, state| Vec::from_iter(version.schemas[scope].values(&state).map(|it| it.1.to_string()));
            for id in 0..2 {
                let of_instrument = machine.rule_state(at, InstrumentId(id as u32 + 1)).unwrap();
                assert_eq!(text(Scope::Instrument, of_instrument), [states.count[id].to_string()], "slot {at}");
                let of_firm = machine.firm_rule_state(at, FirmId(id as u32 + 1)).map(|it| text(Scope::Firm, it.1));
                let expected = vec![states.sent[id].to_string(), states.blocked[id].to_string()];
                assert_eq!(of_firm, version.has_firms.then_some(expected), "slot {at}");
            }
        }
    }
}

/// Draws the records of a run.
struct Script {
    random: Random,
    rules: u32,
    orders: u32,
    days: u32,
    epoch: u32,
}

impl Script {
    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }

    /// The next records. They are drawn from the model before the batch, so some of them are stale.
    fn draw(&mut self, model: &Model, machine: &StateMachine) -> Vec<(Command, Step)> {
        let slot = self.below(RULE_SLOTS);
        let feature = Feature::of_rule_slot(slot).name;
        let one = match self.below(100) {
            0..=21 => return self.deployment(model, machine),
            22..=25 => (undo_of(feature), Step::Undo(slot)),
            26 => (revert(feature), Step::SwitchOff(slot)),
            27..=30 => {
                self.days += 1;
                let date = 20_260_101 + self.days / 300 * 10_000 + self.days / 25 % 12 * 100 + self.days % 25;
                (roll_day(date), Step::Roll)
            }
            31..=45 => {
                let rule = model.slots[slot].in_force.map_or(0, |it| it.number);
                let (id, value) = (self.below(2), self.below(60) as i64 - 40);
                let scope = Scope::ALL[self.below(2)];
                let (ids, text) = match scope {
                    Scope::Firm => ([id as u32 + 1, 0], format!("blocked={} sent={value}", value > 15)),
                    Scope::Instrument => ([0, id as u32 + 1], format!("count={value}")),
                };
                (set_rule_fields(feature, rule, ids, &text), Step::Set { slot, rule, scope, id, value })
            }
            _ => {
                let order =
                    Order { instrument: self.below(2), firm: self.below(2), quantity: 10 + 10 * self.below(15) as i64 };
                let rests = machine.open_order_count() < 20 && self.below(2) == 0;
                let (side, time_in_force) = if rests { (b'S', b'0') } else { (b'B', b'3') };
                let symbol = [*b"AAAA    ", *b"BBBB    "][order.instrument];
                self.orders += 1;
                let body =
                    EnterOrder { symbol, time_in_force, ..enter(self.orders, side, order.quantity as u32, 10_000) };
                (command(order.firm as u32 + 1, self.epoch, body), Step::Enter(order))
            }
        };
        vec![one]
    }

    fn deployment(&mut self, model: &Model, machine: &StateMachine) -> Vec<(Command, Step)> {
        let now = machine.last_timestamp().0;
        // An earlier definition in the batch could evict the rule that this one would upgrade.
        let may_upgrade = machine.next_rule_number() == Some(self.rules + 1);
        let name = self.below(NAMES.len());
        let own = model.slots.iter().position(|slot| slot.name() == Some(name));
        let old = own.and_then(|slot| model.slots[slot].in_force).filter(|_| may_upgrade && self.below(8) != 0);
        let slot = own.filter(|_| self.below(8) != 0).unwrap_or_else(|| self.below(RULE_SLOTS));
        self.rules += 1;
        let mut version = Version {
            name,
            number: self.rules,
            upgrades: old.map(|old| old.number),
            limit: 90 + self.below(120) as i64,
            has_firms: self.below(4) != 0,
            size: 0,
            schemas: Schemas::default(),
        };
        let source = version.source(old.as_ref(), [0, 0, 40, 150][self.below(4)]);
        let rule = Rule::check(source.as_bytes(), |_| old.map(|old| old.schemas)).unwrap();
        (version.size, version.schemas) = (rule.size(), *rule.schemas());
        let plan =
            Plan { version, at: [0, now + 2 + self.below(9) as u64][self.below(2)], is_guarded: self.below(3) == 0 };
        let is_planned = self.below(4) == 0;
        let mut activation = activate(Feature::of_rule_slot(slot).name, version.number.into());
        if plan.is_guarded {
            activation = guarded(activation);
        }
        activation = match (is_planned, plan.at) {
            (false, _) => activation,
            (true, 0) => at_day_open(activation),
            (true, at) => activation.option(PartTag::FEATURE_AT, at.to_le_bytes()),
        };
        vec![(define_rule(version.number, source), Step::Define), (activation, Step::Deploy { slot, plan, is_planned })]
    }
}

/// Runs one seed on `driver`, which is often replaced by its snapshot, and on a copy that never is.
fn run(driver: Driver, seed: u64, batches: u32, model: &mut Model) -> Driver {
    let mut driver = venue_of(driver);
    let mut features = vec!["rules", "rules_2", "named_rules"];
    // Named rules do not need the corrections.
    features.extend(["corrections_0_3", "corrections_0_4"].into_iter().filter(|_| !seed.is_multiple_of(4)));
    driver.send(&Vec::from_iter(features.into_iter().map(|name| activate(name, 1))));
    driver.send(&[continuous_calendar()]);
    let mut lazy = driver.copy();
    let mut script = Script { random: Random(seed), rules: 0, orders: 0, days: 0, epoch: 1 };
    model.slots = Default::default();
    for _ in 0..batches {
        if script.below(25) == 0 {
            for node in [&mut driver, &mut lazy] {
                node.term_start();
                node.send(&[login(1, &USERS[0], 0), login(2, &USERS[1], 0)]);
            }
            script.epoch += 1;
            model.begin_batch(driver.timestamp);
        }
        let draws = 1 + script.below(5);
        let (commands, steps): (Vec<_>, Vec<_>) = (0..draws).flat_map(|_| script.draw(model, &driver.machine)).unzip();
        let commands = Vec::from_iter(commands.into_iter().zip(&steps).map(|(command, step)| match step {
            Step::Enter(_) => command,
            _ => command.option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes()),
        }));
        let outputs = driver.send_by_record(&commands).unwrap();
        lazy.send(&commands);
        model.begin_batch(driver.timestamp);
        steps.into_iter().zip(&outputs[1..]).for_each(|(step, output)| model.apply(step, output));
        if script.below(3) == 0 {
            driver.reload().unwrap();
        }
        model.compare(&driver.machine);
        let sums = |machine: &StateMachine| (machine.digest(), machine.state_hash(), page_sums(machine));
        assert_eq!(sums(&lazy.machine), sums(&driver.machine));
    }
    driver
}

#[test]
fn random_changes_of_several_rules_agree_with_the_model() {
    let mut model = Model::default();
    for seed in 0..sized(12, 1_500) {
        println!("seed {seed}");
        run(Driver::default(), seed, 200, &mut model);
    }
    let refusals = [Refusal::RuleName, Refusal::RuleBudget, Refusal::RuleNotInForce, Refusal::RuleFields];
    let cases = ["a plan falls due", "a guard reverts", "another rule shields a guard", "four rules decide", "traded"];
    for case in cases.into_iter().chain(refusals.map(Refusal::text)) {
        assert!(model.seen.get(case) >= Some(&10), "{case}: {:?}", model.seen);
    }
}

/// For the released logs.
pub(crate) fn named_rules_day(driver: Driver) -> Driver {
    run(driver, 1, 120, &mut Model::default())
}
