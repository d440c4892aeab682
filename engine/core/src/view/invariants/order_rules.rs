//! Checks that the stored order rules agree with each other and with the features.

use crate::state::features::order_rule::StoredRule;
use crate::state::features::registry::{Feature, ORDER_RULE};
use crate::state::machine::StateMachine;
use lockstep_rule::{Scope, State, Version};

impl StateMachine {
    pub(super) fn check_order_rules(&self) -> Result<(), &'static str> {
        let rules = &self.order_rules;
        let feature = Feature::get(ORDER_RULE);
        if !self.features.rules && !rules.stored.is_empty() {
            return Err("a rule is stored without the feature `rules`");
        }
        if !self.features.rules_2 && rules.stored.iter().any(|stored| stored.rule.version() == Version::Two) {
            return Err("a rule of version 2 is stored without the feature `rules_2`");
        }
        let firm_entries = if self.features.rules_2 { self.bounds.firms_max as usize + 1 } else { 0 };
        if rules.firms.len() != firm_entries {
            return Err("the feature `rules_2` and the table of the firms' states disagree");
        }
        let mut last = 0;
        for StoredRule { number, since, rule } in &rules.stored {
            if *number <= last || rule.upgrades() >= Some(*number) || since.sequence > self.applied.sequence {
                return Err("a rule is out of order, upgrades a later one or has an invalid sequence");
            }
            let upgraded = rule.upgrades().and_then(|number| rules.find(number));
            if upgraded.is_some_and(|upgraded| rule.upgraded_schemas() != Some(upgraded.schemas())) {
                return Err("a rule's migration was checked against another schema");
            }
            last = *number;
        }
        let state = self.active.get(feature);
        let previous = state.active.and_then(|active| active.earlier.value(feature));
        let used = [Some(self.features.value(feature)), previous, state.planned.and_then(|planned| planned.value)];
        if used.into_iter().flatten().any(|number| number != 0 && rules.find(number as u32).is_none()) {
            return Err("the rule in force, the previous one or a planned one is not stored");
        }
        let length = if rules.in_force.is_some() { self.bounds.instruments_max as usize + 1 } else { 0 };
        if rules.in_force != rules.index_of(self.features.order_rule) || rules.instruments.len() != length {
            return Err("the rule in force and the table of its states disagree");
        }
        let schemas = self.rule_in_force().map(|stored| *stored.rule.schemas()).unwrap_or_default();
        let fits = |scope, state: &State| State::from_bytes(&state.to_bytes(), &schemas[scope]).is_some();
        let mut instruments = self.instruments.defined().filter_map(|id| rules.state(id));
        let mut firms = self.firms.defined().filter_map(|(firm, _)| rules.firm_state(firm));
        if instruments.all(|state| fits(Scope::Instrument, &state)) && firms.all(|state| fits(Scope::Firm, &state)) {
            Ok(())
        } else {
            Err("a state does not fit its rule")
        }
    }
}
