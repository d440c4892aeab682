//! The arguments and replies of commands about order rules. A feature puts a rule in force.

use super::{IdOrName, SinceView};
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
    /// The number of a rule in force. Default: the value of the feature `order_rule`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<u32>,
    /// The instrument's symbol or name. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// List the state of all firms instead; empty unless the rule has fields for firms.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub firms: bool,
}

/// New values for fields of a rule's state, for either one firm or one instrument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetRuleFields {
    /// The rule's name, or `order_rule` if it has none.
    pub name: String,
    /// The rule's number. That version must be in force and have this name, so the values cannot reach another.
    pub rule: u32,
    /// The firm, by id or code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// The instrument's symbol or name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// They take effect together.
    pub values: Vec<RuleValue>,
}

impl SetRuleFields {
    /// Describes the change, as in `blocked=false of rule 7 (credit) for firm ALFA`.
    pub fn text(&self) -> String {
        let values = Vec::from_iter(self.values.iter().map(|it| format!("{}={}", it.name, it.value))).join(" ");
        let owner = match &self.firm {
            Some(IdOrName::Id(id)) => format!("firm {id}"),
            Some(IdOrName::Name(code)) => format!("firm {}", IdOrName::argument(code)),
            None => self.symbol.clone().unwrap_or_default(),
        };
        format!("{values} of rule {} ({}) for {owner}", self.rule, self.name)
    }
}

/// A stored order rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleView {
    /// The value of a feature that puts it in force. Each version of a rule has its own.
    pub number: u32,
    /// From `rule NAME`. The feature commands accept it instead of the feature's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub status: RuleStatus,
    /// The feature to which the status refers. Absent if the rule is only defined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature: Option<String>,
    /// Its operations and literals, of which all rules together may have 400.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u32>,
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

/// An instrument's or a firm's state under a rule in force.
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
