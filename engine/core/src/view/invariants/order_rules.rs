//! Checks that the stored order rules agree with each other and with the features.

use crate::state::machine::StateMachine;
use crate::state::order_rule::StoredRule;
use crate::state::registry::{Feature, ORDER_RULE};
use lockstep_rule::State;

impl StateMachine {
    pub(super) fn check_order_rules(&self) -> Result<(), &'static str> {
        let rules = &self.order_rules;
        let feature = Feature::get(ORDER_RULE);
        if !self.features.rules && !rules.stored.is_empty() {
            return Err("a rule is stored without the feature `rules`");
        }
        let mut last = 0;
        for StoredRule { number, since, rule } in &rules.stored {
            if *number <= last || rule.upgrades() >= Some(*number) || since.sequence > self.position.sequence {
                return Err("a rule is out of order, upgrades a later one or has an invalid sequence");
            }
            let upgraded = rule.upgrades().and_then(|number| rules.find(number));
            if upgraded.is_some_and(|upgraded| rule.upgraded_schema() != Some(upgraded.schema())) {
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
        let length = rules.in_force.map_or(0, |_| self.instruments.id_end() as usize);
        if rules.in_force != rules.index_of(self.features.order_rule) || rules.states.len() != length {
            return Err("the rule in force and the table of its states disagree");
        }
        let fits = |id| {
            let in_force = self.rule_in_force().zip(rules.state(id));
            in_force.is_none_or(|(stored, state)| State::from_bytes(&state.to_bytes(), stored.rule.schema()).is_some())
        };
        if self.instruments.defined().all(fits) { Ok(()) } else { Err("a state does not fit its rule") }
    }
}
