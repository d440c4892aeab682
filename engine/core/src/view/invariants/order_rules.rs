//! Checks that the stored order rules agree with each other and with the features.

use crate::state::features::order_rule::RULE_BUDGET;
use crate::state::features::stored_rule::StoredRule;
use crate::state::features::values::RULE_SLOTS;
use crate::state::machine::StateMachine;
use lockstep_rule::{Scope, State};

impl StateMachine {
    pub(super) fn check_order_rules(&self) -> Result<(), &'static str> {
        let rules = &self.order_rules;
        let mut last = 0;
        for StoredRule { number, since, rule } in &rules.stored {
            if !self.features.rules || !self.admits_language(rule.version()) {
                return Err("a rule is stored without the feature that its language needs");
            }
            if *number <= last || rule.upgrades() >= Some(*number) || since.sequence > self.applied.sequence {
                return Err("a rule is out of order, upgrades a later one or has an invalid sequence");
            }
            let upgraded = rule.upgrades().and_then(|number| rules.find(number));
            if upgraded.is_some_and(|upgraded| rule.upgraded_schemas() != Some(upgraded.schemas())) {
                return Err("a rule's migration was checked against another schema");
            }
            last = *number;
        }
        if (0..RULE_SLOTS).map(|slot| self.reserved_operations(slot)).sum::<usize>() > RULE_BUDGET {
            return Err("the rules exceed their budget of operations");
        }
        (0..RULE_SLOTS).try_for_each(|slot| self.check_rule_slot(slot))
    }

    fn check_rule_slot(&self, slot: usize) -> Result<(), &'static str> {
        let rules = &self.order_rules;
        let used = self.slot_use(slot);
        for number in used.numbers() {
            let rule =
                rules.find(number).ok_or("the rule in force, the previous one or a planned one is not stored")?;
            if slot != 0 && rule.name().is_none() {
                return Err("a slot for named rules has an unnamed one");
            }
        }
        let mut names = used.numbers().filter_map(|it| rules.find(it)?.name());
        if names.any(|name| self.rule_slot_of(name) != Some(slot)) {
            return Err("two slots have rules of the same name");
        }
        if rules.rule_in(slot).map(|stored| stored.number) != used.in_force {
            return Err("a slot and its feature disagree");
        }
        let schemas = rules.rule_in(slot).map(|stored| *stored.rule.schemas()).unwrap_or_default();
        let fits = |scope, state: &State| State::from_bytes(&state.to_bytes(), &schemas[scope]).is_some();
        let mut instruments = self.instruments.defined().filter_map(|id| rules.state(slot, id));
        let mut firms = self.firms.defined().filter_map(|(firm, _)| rules.firm_state(slot, firm));
        if instruments.all(|state| fits(Scope::Instrument, &state)) && firms.all(|state| fits(Scope::Firm, &state)) {
            Ok(())
        } else {
            Err("a state does not fit its rule")
        }
    }
}
