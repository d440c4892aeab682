//! One version of an order rule, as the state stores it.

use crate::state::features::active::Since;
use crate::state::features::registry::Feature;
use lockstep_rule::Rule;

/// A rule that has passed the type check.
#[derive(Clone, Debug)]
pub struct StoredRule {
    /// From 1, in the order of definition.
    pub number: u32,
    /// The record that defined it.
    pub since: Since,
    pub rule: Rule,
}

impl StoredRule {
    /// What commands, traces and metrics call the rule: its name, or `order_rule` if it has none.
    pub fn label(&self) -> &str {
        self.rule.name().unwrap_or(Feature::of_rule_slot(0).name)
    }
}

/// How a stored rule is used. Only an unused one can be evicted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RuleStatus {
    InForce,
    /// A revert would put the rule back in force.
    Previous,
    /// The rule's activation is scheduled.
    Planned,
    /// The rule's activation awaits a second operator.
    Pending,
    Unused,
}
