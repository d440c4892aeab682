//! Defines order rules, and swaps the rule in a slot together with its state (decisions 0117 and 0175).
//!
//! The feature `rules` admits definitions, and the value of a slot's feature is the number of the rule in force there.
//! `order_rule.rs` applies those rules to orders.
//!
//! **Invariant:** a swap cannot fail. Migrations are type-checked at the definition, and a rule that a revert, a guard,
//! a plan or a confirmation can put in force is never evicted.
//!
//! **Invariant:** a change of one named rule changes no other, and takes none of the operations that another's revert
//! or plan needs.

use crate::matching::reports::outbox::Outbox;
use crate::state::features::active::{PreviousValue, Since};
use crate::state::features::order_rule::{RULE_BUDGET, RULES_MAX};
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::features::stored_rule::{RuleStatus, StoredRule};
use crate::state::features::values::RULE_SLOTS;
use crate::state::machine::StateMachine;
use crate::table::in_steps;
use lockstep_record::command::{ActivateFeature, ArchivedDefineRule};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Locate, PartTag, Record};
use lockstep_rule::{Rule, Scope, Version};

/// The numbers of the rules that one slot uses.
#[derive(Clone, Copy)]
pub(crate) struct SlotUse {
    pub in_force: Option<u32>,
    pub previous: Option<u32>,
    pub planned: Option<u32>,
}

impl SlotUse {
    pub fn numbers(self) -> impl Iterator<Item = u32> {
        [self.in_force, self.previous, self.planned].into_iter().flatten()
    }
}

impl StateMachine {
    /// The number that the next definition must have. `None` if all numbers are used.
    pub fn next_rule_number(&self) -> Option<u32> {
        self.defined_rules().next_back().map_or(Some(1), |number| number.checked_add(1))
    }

    /// The numbers of the stored rules that records have defined, in ascending order.
    fn defined_rules(&self) -> impl DoubleEndedIterator<Item = u32> {
        let rules = &self.order_rules;
        rules.stored.iter().map(|stored| stored.number).filter(|number| Some(*number) != rules.rehearsed.rule)
    }

    /// How the stored rule with this number is used, and in which slot. An unused rule has none.
    pub fn rule_status(&self, number: u32) -> (RuleStatus, Option<usize>) {
        let slot_with =
            |role: fn(SlotUse) -> Option<u32>| (0..RULE_SLOTS).find(|slot| role(self.slot_use(*slot)) == Some(number));
        let pending = self.pending_change().and_then(|pending| pending.record().body::<ActivateFeature>());
        let pending = pending.filter(|body| body.value == u64::from(number));
        let uses = [
            (RuleStatus::InForce, slot_with(|it| it.in_force)),
            (RuleStatus::Planned, slot_with(|it| it.planned)),
            (RuleStatus::Pending, pending.and_then(|body| Feature::of_number(body.feature.to_native())?.rule_slot())),
            (RuleStatus::Previous, slot_with(|it| it.previous)),
        ];
        uses.into_iter().find(|(_, slot)| slot.is_some()).unwrap_or((RuleStatus::Unused, None))
    }

    pub(crate) fn slot_use(&self, slot: usize) -> SlotUse {
        let state = self.active.get(Feature::of_rule_slot(slot));
        let previous = match state.active.map(|active| active.earlier) {
            Some(PreviousValue::Value(number)) => Some(number as u32),
            _ => None,
        };
        SlotUse {
            in_force: Some(self.features.order_rules[slot]).filter(|number| *number != 0),
            previous,
            planned: state.planned.and_then(|planned| planned.value).map(|number| number as u32),
        }
    }

    /// The slot in which a rule of this name is in force, planned or the previous one.
    pub fn rule_slot_of(&self, name: &str) -> Option<usize> {
        let has_name = |number| self.order_rules.find(number).and_then(Rule::name) == Some(name);
        (0..RULE_SLOTS).find(|slot| self.slot_use(*slot).numbers().any(has_name))
    }

    /// The slot in which a rule belongs: that of its name, that of the rule in force which it upgrades, or else a free
    /// one. `None` if none is free. The first slot is taken last, because an unnamed rule can have no other.
    pub fn slot_for_rule(&self, rule: &Rule) -> Option<usize> {
        let Some(name) = rule.name() else {
            return Some(0);
        };
        let upgraded = |number| self.features.order_rules.iter().position(|in_force| *in_force == number);
        let is_free = |slot: &usize| self.slot_use(*slot).numbers().next().is_none();
        let free = || (1..RULE_SLOTS).chain([0]).find(is_free);
        self.rule_slot_of(name).or_else(|| rule.upgrades().and_then(upgraded)).or_else(free)
    }

    /// A slot's part of [`RULE_BUDGET`]: the size of the largest rule that it has, or can get without an activation.
    pub fn reserved_operations(&self, slot: usize) -> usize {
        let rules = self.slot_use(slot).numbers().filter_map(|number| self.order_rules.find(number));
        rules.map(Rule::size).max().unwrap_or(0)
    }

    /// Whether the feature that a version of the language needs, besides `rules`, is active.
    pub fn admits_language(&self, version: Version) -> bool {
        Feature::of_language(version).is_none_or(|feature| self.features.value(feature) != 0)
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
        // Without its feature, a rule gets the same refusal as from a release that lacks its version.
        if !self.admits_language(rule.version()) || body.language != rule.version() as u16 {
            return Err(Refusal::RuleInvalid);
        }
        if self.defined_rules().count() == RULES_MAX {
            let oldest = self.defined_rules().find(|number| self.rule_status(*number).0 == RuleStatus::Unused);
            let oldest = oldest.expect("the slots cannot use all stored rules");
            self.order_rules.remove(|stored| stored.number == oldest);
        }
        self.store_rule(number, self.since(out.timestamp), rule);
        Ok(())
    }

    /// Type-checks a source, and its migrations against the stored rule that it upgrades.
    pub(super) fn check_rule(&self, source: &[u8]) -> Result<Rule, lockstep_rule::Error> {
        Rule::check(source, |number| self.order_rules.find(number).map(|rule| *rule.schemas()))
    }

    pub(super) fn store_rule(&mut self, number: u32, since: Since, rule: Rule) {
        self.order_rules.stored.push(StoredRule { number, since, rule });
    }

    /// Checks whether a rule can replace the one in a slot. A rule that upgrades another is refused if its migration
    /// would not run, except on the way back from the rule that replaced it.
    pub(super) fn check_rule_swap(&self, slot: usize, number: u32) -> Result<(), Refusal> {
        if !self.features.rules || (slot != 0 && !self.features.named_rules) {
            return Err(Refusal::FeatureNeeds);
        }
        let rules = &self.order_rules;
        let used = self.slot_use(slot);
        let rule = rules.find(number).ok_or(Refusal::RuleUnknown)?;
        let in_force = used.in_force.and_then(|number| rules.find(number));
        let is_back = used.previous == Some(number) || in_force.and_then(Rule::upgrades) == Some(number);
        if !is_back && rule.upgrades().is_some_and(|old| Some(old) != used.in_force) {
            return Err(Refusal::RuleUpgrade);
        }
        let holder = in_force.or_else(|| rules.find(used.planned?));
        // An upgrade, or the way back from it, can add or remove a name. No other swap changes one.
        let keeps_name = holder.is_none_or(|holder| match (holder.name(), rule.name()) {
            (None, Some(_)) | (Some(_), None) => is_back || rule.upgrades().is_some(),
            (old, new) => old == new,
        });
        let own_slot = rule.name().map_or(Some(0), |name| self.rule_slot_of(name));
        if !keeps_name || own_slot.is_some_and(|own| own != slot) {
            return Err(Refusal::RuleName);
        }
        let others: usize = (0..RULE_SLOTS).filter(|it| *it != slot).map(|it| self.reserved_operations(it)).sum();
        // A rehearsal must not refuse the recorded changes of other rules.
        if others + rule.size() > RULE_BUDGET && rules.rehearsed.slot.is_none() {
            return Err(Refusal::RuleBudget);
        }
        Ok(())
    }

    /// Whether a rule that needs this feature is in force, or could be put in force without an activation.
    pub(super) fn uses_language_of(&self, feature: &Feature) -> bool {
        let mut rules = self.order_rules.stored.iter().filter(|stored| needs(stored, feature));
        rules.any(|stored| self.rule_status(stored.number).0 != RuleStatus::Unused)
    }

    /// Completes a change of a feature's value, if it concerns order rules.
    pub(super) fn follow_rule_feature<S: EventSink>(&mut self, feature: &Feature, out: &mut Outbox<'_, S>) {
        if let Some(slot) = feature.rule_slot() {
            return self.swap_rule(slot, out);
        }
        // A revert removes every trace of the feature, so that a release without it can load the image.
        match feature.id {
            FeatureId::Rules if !self.features.rules => self.delete_rules(out),
            FeatureId::Rules2 if !self.features.rules_2 => self.order_rules.remove(|stored| needs(stored, feature)),
            FeatureId::NamedRules if !self.features.named_rules => {
                self.order_rules.remove(|stored| needs(stored, feature));
                self.drop_unconfirmed_fields();
                self.erase_refusals(&[
                    Refusal::RuleName,
                    Refusal::RuleBudget,
                    Refusal::RuleNotInForce,
                    Refusal::RuleFields,
                ]);
            }
            _ => {}
        }
    }

    /// Converts the state of every instrument and firm for the rule that the slot's feature now names.
    fn swap_rule<S: EventSink>(&mut self, slot: usize, out: &mut Outbox<'_, S>) {
        let rules = &mut self.order_rules;
        let number = self.features.order_rules[slot];
        if number == 0 {
            Scope::ALL.into_iter().for_each(|scope| rules.slots[slot].states_mut(scope).abandon());
        } else if let to = rules.index_of(number).expect("an activated rule is stored")
            && let Some(conversion) = rules.conversion_to(slot, to)
        {
            rules.defer(slot, Scope::Instrument, conversion);
            if !rules.stored[to].rule.schemas()[Scope::Firm].is_empty() {
                rules.defer(slot, Scope::Firm, conversion);
            }
            if !self.features.converts_rule_state_in_slices() {
                // The digest of earlier releases has every instrument's new state, so none can wait.
                let progress = &mut || out.sink.progress();
                let states = &mut rules.slots[slot].instruments;
                states.convert_used(&rules.stored, |id| self.instruments.is_defined(Locate(id)), progress);
                for id in in_steps(self.instruments.defined(), progress) {
                    out.digest.rule_state(states.get_mut(&rules.stored, id.0));
                }
            }
        }
        rules.update_is_converting();
        rules.set_in_force(self.features.order_rules);
    }

    fn delete_rules<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        self.order_rules.remove(|_| true);
        // Numbers restart at 1, so an approved change could otherwise put another source in force.
        let feature = Feature::get(FeatureId::OrderRule);
        if self.active.get(feature).planned.is_some() {
            self.drop_plan(feature, Some(Refusal::FeatureNeeds), out);
        }
        self.drop_pending(FeatureId::OrderRule.number(), 0);
        self.erase_refusals(&[Refusal::RuleInvalid, Refusal::RuleNumber, Refusal::RuleUnknown, Refusal::RuleUpgrade]);
    }

    /// Removes these reasons from the stored results of commands, because an earlier release does not know them.
    fn erase_refusals(&mut self, erased: &[Refusal]) {
        let refusals = self.command_results.refusals_mut().filter(|refusal| erased.contains(refusal));
        refusals.for_each(|refusal| *refusal = Refusal::Unspecified);
    }
}

impl Feature {
    /// Whether stored rules can need this feature. Its revert deletes them.
    pub fn admits_rules(&self) -> bool {
        matches!(self.id, FeatureId::Rules | FeatureId::Rules2 | FeatureId::NamedRules)
    }

    /// The feature that admits a version of the rule language. The first version needs only `rules`.
    pub fn of_language(version: Version) -> Option<&'static Self> {
        match version {
            Version::One => None,
            Version::Two => Some(Self::get(FeatureId::Rules2)),
            Version::Three => Some(Self::get(FeatureId::NamedRules)),
        }
    }
}

fn needs(stored: &StoredRule, feature: &Feature) -> bool {
    Feature::of_language(stored.rule.version()) == Some(feature)
}
