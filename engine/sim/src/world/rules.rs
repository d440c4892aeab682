//! An operator who defines, upgrades and reverts order rules and sets their fields, also while nodes crash.
//!
//! A fault counts only when the auditor has found its swap in the log.

use super::World;
use super::faults::command_node;
use crate::invariant::Violation;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use lockstep_admin_api::protocol::{
    Command, DefineRule, FeatureEvent, FeatureGuard, FeatureTime, FeatureValue, RevertFeature, RuleValue, SetRuleFields,
};
use lockstep_core::{StateMachine, StoredRule};
use std::time::Duration;

/// With the unnamed rule, they take every slot.
const NAMES: [&str; 3] = ["band", "ratio", "throttle"];

// The verdicts of all rules depend on their state, so a wrong state also shows in the clients' streams.
const COUNTER: &str = "
state count: number = 0
state is_odd: bool = false
reject message_rate if is_odd and quantity > 800
next count = count + 1
next is_odd = not is_odd
";
const TURNOVER: &str = "
state turnover: number = 0
reject fat_finger if turnover > 5 and has_price and has_bid and price > bid and quantity > 700
next turnover = if turnover > 10 then 0 else turnover + quantity * 0.001
";
const TO_TURNOVER: &str = "
migrate turnover = if old.is_odd then old.count * 0.5 else 0
revert count = turnover + turnover
revert is_odd = turnover > 5
";
const TO_COUNTER: &str = "
migrate count = old.turnover + 1
revert turnover = count - 1
";

const RATIO: &str = "
state count: number = 0
state orders: number = 0 per firm
state trades: number = 0 per firm
reject message_rate if orders > trades * 2 and quantity > 800
next orders = orders + 1
on trade count = count + 1
on trade trades = trades + 1
on day orders = orders * 0.5
";
const VOLUME: &str = "
state average: number = 0
state net: number = 0 per firm
reject restricted if is_buy == (net > 0) and has_price and price > average and quantity > 700
on trade average = average * 0.9 + price * 0.1
on trade net = if is_buy then net + quantity else net - quantity
on day net = -net
";
const COUNTER_TO_RATIO: &str = "
revert is_odd = count > 5
";
const TO_VOLUME: &str = "
migrate net = old.orders - old.trades
revert count = 0
revert orders = abs(net)
revert trades = 1
";
const VOLUME_TO_RATIO: &str = "
migrate orders = abs(old.net) * 0.01
revert average = count
revert net = trades - orders
";

#[derive(Debug, Default)]
pub(super) struct RuleSwaps {
    /// The swaps in the log that were counted as faults.
    counted: u64,
    /// Whether nodes have crashed since the last command was sent.
    has_crashed: bool,
}

impl World {
    /// Sends the next command that deploys or reverts a rule.
    pub(super) fn change_rule(&mut self, at: usize, random: &mut Random) -> Result<(), Violation> {
        self.count_swaps()?;
        let machine = self.auditor.machine();
        // The unnamed rule gets half of the commands, because only it can have every version of the language.
        let name = random.happens(50).then(|| *random.pick(&NAMES));
        let in_force = machine.rules_in_force().find(|stored| stored.rule.name() == name);
        let newest = machine.rules().iter().rfind(|stored| stored.rule.name() == name);
        let command = match (in_force, newest) {
            _ if !machine.features().rules => activate("rules", "on".to_owned()),
            _ if !machine.features().rules_2 => activate("rules_2", "on".to_owned()),
            _ if name.is_some() && !machine.features().named_rules => activate("named_rules", "on".to_owned()),
            (None, Some(newest)) if newest.rule.upgrades().is_none() => {
                activate(newest.label(), newest.number.to_string())
            }
            (None, _) => define(name, None, random),
            (Some(in_force), _) => match (random.below(23), swap(machine, in_force)) {
                (0, _) => revert(in_force, true),
                (1..=3, _) => revert(in_force, false),
                (4..=12, Some(swap)) => with_conditions(swap, self.true_ns(), random),
                (20.., _) if machine.features().named_rules => set_field(in_force, random),
                _ => define(name, Some(in_force), random),
            },
        };
        command_node(self, at, command, None);
        Ok(())
    }

    /// Kills the leader, a follower or all nodes while a swap is on its way to the log.
    pub(super) fn crash_during_swap(&mut self, random: &mut Random) -> Result<(), Violation> {
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        if self.send_swap(leader)?.is_none() {
            return Ok(());
        }
        self.rush(random.around(Duration::from_millis(2)))?;
        let victims = match random.below(4) {
            0 => (0..self.machines.len()).collect(),
            1 => vec![(leader + 1) % self.machines.len()],
            _ => vec![leader],
        };
        self.trace.note(format_args!("nodes {victims:?} are killed during the swap"));
        victims.into_iter().for_each(|at| self.kill(at));
        self.rule_swaps.has_crashed = true;
        Ok(())
    }

    /// Sends a swap that converts the state, if there is one. Returns the number of swaps that the log has before it.
    pub(super) fn send_swap(&mut self, at: usize) -> Result<Option<u64>, Violation> {
        self.count_swaps()?;
        let machine = self.auditor.machine();
        let Some(swap) = machine.rules_in_force().find_map(|in_force| swap(machine, in_force)) else {
            return Ok(None);
        };
        command_node(self, at, Command::ActivateFeature(swap), None);
        Ok(Some(self.auditor.rule_swaps()))
    }

    fn count_swaps(&mut self) -> Result<(), Violation> {
        self.read_log()?;
        let now = RuleSwaps { counted: self.auditor.rule_swaps(), has_crashed: false };
        let before = std::mem::replace(&mut self.rule_swaps, now);
        let new = before.counted..self.rule_swaps.counted;
        if before.has_crashed && !new.is_empty() {
            self.trace.count_fault(FaultKind::RuleCrash);
        }
        new.for_each(|_| self.trace.count_fault(FaultKind::Rules));
        Ok(())
    }
}

/// The activation of the newest rule that upgrades the one in force, or else of the rule that this one upgrades.
fn swap(machine: &StateMachine, in_force: &StoredRule) -> Option<FeatureValue> {
    let is_related = |other: &&StoredRule| {
        other.rule.upgrades() == Some(in_force.number) || in_force.rule.upgrades() == Some(other.number)
    };
    let value = machine.rules().iter().rfind(is_related)?.number.to_string();
    Some(FeatureValue { name: in_force.label().to_owned(), value, discard_state: true, ..FeatureValue::default() })
}

/// Sometimes schedules the swap, or guards it.
fn with_conditions(mut swap: FeatureValue, now_ns: u64, random: &mut Random) -> Command {
    swap.at = match random.below(8) {
        0 => Some(FeatureTime::DayOpen),
        1 => Some(FeatureTime::Time(now_ns + random.below(1_000_000_000))),
        _ => None,
    };
    if random.happens(30) {
        swap.guards.push(FeatureGuard {
            counts: FeatureEvent::Rejects,
            reason: None,
            threshold: 0,
            window_ns: 1_000_000_000,
            firms: Some(1),
            lifetime_ns: None,
            warn_only: false,
        });
    }
    Command::ActivateFeature(swap)
}

/// Each upgrade changes the schema. Most lead to version 2, which only a revert leaves again.
fn define(name: Option<&str>, upgraded: Option<&StoredRule>, random: &mut Random) -> Command {
    let source = match upgraded.map(|old| (old.number, old.rule.source())) {
        None => COUNTER.to_owned(),
        Some((old, source)) if source.contains(RATIO) => format!("version 2 upgrades {old}{VOLUME}{TO_VOLUME}"),
        Some((old, source)) if source.contains(VOLUME) => format!("version 2 upgrades {old}{RATIO}{VOLUME_TO_RATIO}"),
        Some((old, source)) if source.contains(TURNOVER) => format!("upgrades {old}{COUNTER}{TO_COUNTER}"),
        Some((old, _)) if random.happens(25) => format!("upgrades {old}{TURNOVER}{TO_TURNOVER}"),
        Some((old, _)) => format!("version 2 upgrades {old}{RATIO}{COUNTER_TO_RATIO}"),
    };
    let source = name.map_or(source.clone(), |name| format!("rule {name} {}", source.trim_start_matches("version 2")));
    Command::DefineRule(DefineRule { source })
}

fn activate(name: &str, value: String) -> Command {
    Command::ActivateFeature(FeatureValue { name: name.to_owned(), value, ..FeatureValue::default() })
}

fn revert(in_force: &StoredRule, default: bool) -> Command {
    let name = in_force.label().to_owned();
    Command::RevertFeature(RevertFeature { name, symbol: None, at: None, default, planned: false, discard_state: true })
}

/// Sets the rule's first field for firms if it has one, or else that for instruments. Both are numbers.
fn set_field(in_force: &StoredRule, random: &mut Random) -> Command {
    let [of_instruments, of_firms] = in_force.rule.schemas().0.each_ref().map(|it| it.fields().next());
    let (name, _) = of_firms.or(of_instruments).expect("every rule has state");
    Command::SetRuleFields(SetRuleFields {
        name: in_force.label().to_owned(),
        rule: in_force.number,
        firm: of_firms.map(|_| 1.into()),
        symbol: of_firms.is_none().then(|| crate::venue::SYMBOLS[0].to_owned()),
        values: vec![RuleValue { name: name.to_owned(), value: random.below(10).to_string() }],
    })
}
