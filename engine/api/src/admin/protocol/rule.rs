//! The arguments and replies of commands about order rules. The feature `order_rule` puts a rule in force.

use super::SinceView;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DefineRule {
    /// The rule's text; at most 3,584 bytes.
    pub source: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowRuleState {
    /// The instrument's symbol or name. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// List the state of all firms instead; empty unless the rule has fields for firms.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub firms: bool,
}

/// A stored order rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleView {
    /// The value of the feature `order_rule` that puts it in force.
    pub number: u32,
    pub status: RuleStatus,
    /// The version of the rule language.
    pub language: u32,
    /// The rule whose state it migrates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrades: Option<u32>,
    /// The record that defined it.
    pub since: SinceView,
    pub source: String,
    /// The state that it keeps for each instrument.
    pub fields: Vec<RuleField>,
    /// The state that it keeps for each firm.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firm_fields: Vec<RuleField>,
}

/// How a rule is used. A revert restores the `previous` one, the activation of a `planned` one is scheduled, and that
/// of a `pending` one awaits a second operator. Only a rule that is merely `defined` can be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RuleStatus {
    InForce,
    Previous,
    Planned,
    Pending,
    Defined,
}

/// A field of a rule's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleField {
    pub name: String,
    /// `number` or `bool`.
    #[serde(rename = "type")]
    pub value_type: String,
}

/// An instrument's or a firm's state under the rule in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleStateView {
    /// Empty for a firm.
    pub symbol: String,
    /// The code, if it is a firm's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<String>,
    /// The rule's number. It differs between the entries of a list if the rule is swapped meanwhile.
    pub rule: u32,
    pub values: Vec<RuleValue>,
}

/// The value of a field of a rule's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleValue {
    pub name: String,
    /// An exact decimal, `true` or `false`.
    pub value: String,
}
