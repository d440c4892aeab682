//! Defines order rules, and swaps the rule in force together with its state (decision 0117).
//!
//! The feature `rules` admits definitions, and the value of the feature `order_rule` is the number of the rule in
//! force. `order_rule.rs` applies that rule to orders.
//!
//! **Invariant:** a swap cannot fail. Migrations are type-checked at the definition, and a rule that a revert, a guard,
//! a plan or a confirmation can put in force is never evicted.

use crate::matching::reports::outbox::Outbox;
use crate::state::features::active::{PreviousValue, Since};
use crate::state::features::order_rule::{OrderRules, RULES_MAX, RuleStatus, StoredRule};
use crate::state::features::registry::{Feature, ORDER_RULE, RULES, RULES_2};
use crate::state::machine::StateMachine;
use crate::table::in_steps;
use lockstep_record::command::{ActivateFeature, ArchivedDefineRule};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Locate, PartTag, Record};
use lockstep_rule::{Rule, Version};

impl StateMachine {
    /// The number that the next definition must have. `None` if all numbers are used.
    pub fn next_rule_number(&self) -> Option<u32> {
        self.order_rules.stored.last().map_or(Some(1), |last| last.number.checked_add(1))
    }

    /// How the stored rule with this number is used.
    pub fn rule_status(&self, number: u32) -> RuleStatus {
        let state = self.active.get(Feature::get(ORDER_RULE));
        let value = u64::from(number);
        let pending = self.pending_change().and_then(|pending| pending.record().body::<ActivateFeature>());
        if self.features.order_rule == number {
            RuleStatus::InForce
        } else if state.planned.is_some_and(|planned| planned.value == Some(value)) {
            RuleStatus::Planned
        } else if pending.is_some_and(|body| body.feature == ORDER_RULE && body.value == value) {
            RuleStatus::Pending
        } else if self.is_previous_rule(number) {
            RuleStatus::Previous
        } else {
            RuleStatus::Unused
        }
    }

    fn is_previous_rule(&self, number: u32) -> bool {
        let active = self.active.get(Feature::get(ORDER_RULE)).active;
        active.is_some_and(|active| active.earlier == PreviousValue::Value(number.into()))
    }

    /// Stores a rule. It has no effect until it is activated, so it needs no second operator.
    pub(crate) fn define_rule<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedDefineRule,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let number = body.rule.to_native();
        if self.next_rule_number() != Some(number) {
            return Err(Refusal::RuleNumber);
        }
        let source = record.parts().find(PartTag::RULE_SOURCE).ok_or(Refusal::RuleInvalid)?;
        let rule = self.check_rule(source.value).map_err(|_| Refusal::RuleInvalid)?;
        // Without `rules_2`, a rule of version 2 gets the same refusal as from a release that lacks that feature.
        let is_version_known = rule.version() == Version::One || self.features.rules_2;
        if !is_version_known || body.language != rule.version() as u16 {
            return Err(Refusal::RuleInvalid);
        }
        self.store_rule(number, self.since(out.timestamp), rule);
        Ok(())
    }

    /// Type-checks a source, and its migrations against the stored rule that it upgrades.
    pub(super) fn check_rule(&self, source: &[u8]) -> Result<Rule, lockstep_rule::Error> {
        Rule::check(source, |number| self.order_rules.find(number).map(|rule| *rule.schemas()))
    }

    pub(super) fn store_rule(&mut self, number: u32, since: Since, rule: Rule) {
        if self.order_rules.stored.len() == RULES_MAX {
            let mut numbers = self.order_rules.stored.iter().map(|stored| stored.number);
            let oldest = numbers.find(|number| self.rule_status(*number) == RuleStatus::Unused);
            let oldest = oldest.expect("at most four rules are in use");
            self.order_rules.remove(|stored| stored.number == oldest);
        }
        self.order_rules.stored.push(StoredRule { number, since, rule });
    }

    /// Checks whether a rule can replace the one in force. A rule that upgrades another is refused if its migration
    /// would not run, except on the way back from the rule that replaced it.
    pub(super) fn check_rule_swap(&self, number: u32) -> Result<(), Refusal> {
        if !self.features.rules {
            return Err(Refusal::FeatureNeeds);
        }
        let rules = &self.order_rules;
        let in_force = self.features.order_rule;
        let upgrades = rules.find(number).ok_or(Refusal::RuleUnknown)?.upgrades();
        let is_back = self.is_previous_rule(number) || rules.find(in_force).and_then(Rule::upgrades) == Some(number);
        if is_back || upgrades.is_none_or(|old| old == in_force) { Ok(()) } else { Err(Refusal::RuleUpgrade) }
    }

    /// Whether a rule that needs the feature `rules_2` is in force, or could be put in force without an activation.
    pub(super) fn uses_rule_of_version_2(&self) -> bool {
        let mut rules = self.order_rules.stored.iter().filter(|stored| stored.rule.version() == Version::Two);
        rules.any(|stored| self.rule_status(stored.number) != RuleStatus::Unused)
    }

    /// Completes a change of a feature's value, if it concerns order rules.
    pub(super) fn follow_rule_feature<S: EventSink>(&mut self, feature: &Feature, out: &mut Outbox<'_, S>) {
        match feature.number {
            ORDER_RULE => self.swap_rule(out),
            RULES if !self.features.rules => self.delete_rules(out),
            // The table is filled now, so that no swap has to.
            RULES_2 if self.features.rules_2 => {
                self.order_rules.firms.grow(self.bounds.firms_max, &mut || out.sink.progress())
            }
            RULES_2 => {
                self.order_rules.firms.clear();
                self.order_rules.remove(|stored| stored.rule.version() == Version::Two);
            }
            _ => {}
        }
    }

    /// Converts the state of every instrument and firm for the rule that `Features::order_rule` now names.
    fn swap_rule<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let rules = &mut self.order_rules;
        let to = rules.index_of(self.features.order_rule);
        assert_eq!(to.is_some(), self.features.order_rule != 0, "an activated rule is stored");
        if to.is_none() {
            rules.instruments.clear();
        } else if let Some(conversion) = to.and_then(|to| rules.conversion_to(to)) {
            let progress = &mut || out.sink.progress();
            rules.instruments.grow(self.bounds.instruments_max, progress);
            rules.instruments.defer(&rules.stored, conversion);
            rules.firms.defer(&rules.stored, conversion);
            if !self.features.corrections_0_4 {
                // The digest of earlier releases has every instrument's new state, so none can wait.
                rules.instruments.convert_used(&rules.stored, |id| self.instruments.is_defined(Locate(id)), progress);
                for id in in_steps(self.instruments.defined(), progress) {
                    out.digest.rule_state(rules.instruments.get_mut(&rules.stored, id.0));
                }
            }
        }
        rules.set_in_force(self.features.order_rule);
    }

    /// Removes every trace of rules from the state, so that a release without them can load its image.
    fn delete_rules<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let OrderRules { mut instruments, mut firms, .. } = core::mem::take(&mut self.order_rules);
        instruments.clear();
        firms.clear();
        self.order_rules = OrderRules { instruments, firms, ..OrderRules::default() };
        // Numbers restart at 1, so an approved change could otherwise put another source in force.
        let feature = Feature::get(ORDER_RULE);
        if self.active.get(feature).planned.is_some() {
            self.drop_plan(feature, Some(Refusal::FeatureNeeds), out);
        }
        self.drop_pending(ORDER_RULE, 0);
        for refusal in self.command_results.refusals_mut() {
            if matches!(
                refusal,
                Refusal::RuleInvalid | Refusal::RuleNumber | Refusal::RuleUnknown | Refusal::RuleUpgrade
            ) {
                *refusal = Refusal::Unspecified;
            }
        }
    }
}
