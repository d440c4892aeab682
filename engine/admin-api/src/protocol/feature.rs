//! The arguments and replies of feature commands. Values are text, because a client cannot know the type of a feature
//! that is newer than itself.

use super::parse::ArgumentError;
use clap::Args;
use lockstep_record::event::RejectReason;
use lockstep_runtime::notation::{parse_duration, utc};
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// A value for a feature, with the conditions of its activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FeatureValue {
    /// The feature, or the name of an order rule.
    #[arg(skip)]
    pub name: String,
    /// `50000`, `on`, or a price such as `199.99`.
    #[arg(skip)]
    pub value: String,
    /// Set the value for this instrument only. Such a change takes effect immediately, and cannot have a guard (an
    /// automatic revert).
    #[arg(long, conflicts_with_all = ["at", "guards"])]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// Schedule the change for a time, or for the opening of the next day. Default: from the next record on.
    #[arg(long, value_name = "TIME|day-open")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<FeatureTime>,
    /// Guards: limits on events such as rejects. If one is exceeded, the change is reverted. At most four.
    #[arg(long = "guard", value_name = "EVENT=THRESHOLD/WINDOW[,OPTION]...", long_help = GUARD_HELP)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<FeatureGuard>,
    /// Remove the feature's guards, the limits that revert it automatically. Give the current value with this option.
    #[arg(long, conflicts_with_all = ["symbol", "at", "guards"])]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_guards: bool,
    /// Proceed although these nodes do not support the feature. Such a node stops as soon as it reaches this command in
    /// the log, even if the change is scheduled for later.
    #[arg(long, value_name = "NODE")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<u64>,
    /// Consent that an order rule loses state. The node requires it once the feature `named_rules` is active.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_state: bool,
}

const GUARD_HELP: &str = "Add a guard: a limit on events after the change. If the limit is exceeded, the venue \
    reverts the change automatically. A change can have four guards. Examples: rejects=100/10s, reject-0x13=5/1s, \
    collar-cancels=10/1m, trades-through=5/1s or volatility-auctions=3/10m. Options follow after commas: firms=N, \
    the number of firms that the events must come from (default 3); for=DURATION, how long the guard stays active \
    (default 24h); warn, to log a warning instead of reverting";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RevertFeature {
    /// The feature, or the name of an order rule.
    pub name: String,
    /// Revert only this instrument's override.
    #[arg(long, conflicts_with = "at")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// Schedule the revert for a time, or for the opening of the next day. Requires the option `default`.
    #[arg(long, value_name = "TIME|day-open", requires = "default")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<FeatureTime>,
    /// Revert all changes, so that matching works as without the feature. For one instrument, return to the venue-wide
    /// value.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub default: bool,
    /// Drop only a change that is scheduled or awaits confirmation; the current value stays.
    #[arg(long, conflicts_with_all = ["at", "default"])]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub planned: bool,
    /// For an order rule: permanently discard any state that the revert does not keep.
    #[arg(long, conflicts_with = "planned")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_state: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FinaliseFeature {
    /// The feature, or the name of an order rule.
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfirmFeature {
    /// The feature, or the name of an order rule. Omit it to confirm the return to a single operator.
    #[arg(
        required = true,
        help = "The feature, a rule's name, or `operators` to confirm the return to a single operator"
    )]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Confirm only the request with this sequence number, so that you cannot accidentally confirm a request that you
    /// have not seen.
    #[arg(long, value_name = "SEQ")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowFeatureOrders {
    /// The feature.
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetFeatureOperators {
    /// 1 or 2.
    pub operators: u8,
}

/// When a scheduled change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FeatureTime {
    /// When the next trading day opens.
    DayOpen,
    /// At this time.
    Time(u64),
}

impl FromStr for FeatureTime {
    type Err = ArgumentError;

    fn from_str(text: &str) -> Result<Self, ArgumentError> {
        match text {
            "day-open" => Ok(Self::DayOpen),
            text => utc::parse(text).map(|at| Self::Time(at.0)).map_err(ArgumentError::NotTimestamp),
        }
    }
}

/// Reverts a change that causes more than `threshold` events in a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FeatureGuard {
    pub counts: FeatureEvent,
    /// Count only rejects with this code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<u16>,
    pub threshold: u32,
    pub window_ns: u64,
    /// The number of firms that the events must come from, 1 to 8. Default: 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firms: Option<u8>,
    /// The time from taking effect until the guard expires. Default: 24 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ns: Option<u64>,
    /// Only write a warning to the event log and the history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warn_only: bool,
}

impl FromStr for FeatureGuard {
    type Err = ArgumentError;

    fn from_str(text: &str) -> Result<Self, ArgumentError> {
        let invalid = || ArgumentError::NotGuard { text: text.to_owned() };
        let mut options = text.split(',');
        let rule = options.next().and_then(|first| first.split_once('='));
        let (event, rate) = rule.ok_or_else(invalid)?;
        let (threshold, window) = rate.split_once('/').ok_or_else(invalid)?;
        let (counts, reason) = match event {
            "rejects" => (FeatureEvent::Rejects, None),
            "collar-cancels" => (FeatureEvent::CollarCancels, None),
            "volatility-auctions" => (FeatureEvent::VolatilityAuctions, None),
            "trades-through" => (FeatureEvent::TradesThrough, None),
            _ => {
                let code = event.strip_prefix("reject-0x").ok_or_else(invalid)?;
                let code = u16::from_str_radix(code, 16).map_err(|_| invalid())?;
                if !RejectReason::ALL.iter().any(|known| *known as u16 == code) {
                    return Err(ArgumentError::UnknownRejectCode { event: event.to_owned() });
                }
                (FeatureEvent::Rejects, Some(code))
            }
        };
        let mut guard = Self {
            counts,
            reason,
            threshold: threshold.parse().map_err(|_| invalid())?,
            window_ns: parse_duration(window)?,
            firms: None,
            lifetime_ns: None,
            warn_only: false,
        };
        for option in options {
            let unknown = || ArgumentError::UnknownGuardOption { option: option.to_owned() };
            match option.split_once('=') {
                Some(("firms", firms)) => guard.firms = Some(firms.parse().map_err(|_| unknown())?),
                Some(("for", lifetime)) => guard.lifetime_ns = Some(parse_duration(lifetime)?),
                None if option == "warn" => guard.warn_only = true,
                _ => return Err(unknown()),
            }
        }
        Ok(guard)
    }
}

/// The kind of event that a guard counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FeatureEvent {
    Rejects,
    CollarCancels,
    VolatilityAuctions,
    TradesThrough,
}

/// A feature that this node supports, with its current value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeatureView {
    pub number: u32,
    pub name: String,
    /// The name of the order rule that the feature has in force, or else has scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_name: Option<String>,
    pub description: String,
    /// `flag`, `number` or `price`.
    #[serde(rename = "type")]
    pub value_type: String,
    pub value: String,
    /// The value while the feature is inactive.
    pub default: String,
    pub min: String,
    pub max: String,
    /// The first release that supports the feature.
    pub release: String,
    /// The value that a guard or `revert_feature` restores. Absent if the feature is inactive or final, or if its last
    /// change is already reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
    /// Absent if the feature is inactive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<SinceView>,
    /// Whether the value is permanent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
    /// Per-instrument overrides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instruments: Vec<OverrideView>,
    /// The guards that have not expired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<FeatureGuard>,
    /// When the guards took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guards_since: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<PlannedView>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingChange>,
}

/// A node's release and capabilities, as recorded in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeCapabilities {
    /// 0 for a standalone node.
    pub node: u64,
    /// Absent if the node has not reported yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// The first 32 hexadecimal digits of the binary's SHA-256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_hash: Option<String>,
    /// The newest snapshot layout that it can read.
    pub image_version: u16,
    /// The sequence of its report. Absent if the log has none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Features that the responding node supports and this one does not. They cannot be activated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsupported: Vec<String>,
    /// Features that an operator activated or scheduled without this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excepted: Vec<String>,
}

/// The value of a feature for one instrument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OverrideView {
    pub symbol: String,
    pub value: String,
    /// The value that `revert_feature` restores. Absent if the last change is already reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
}

/// A change that awaits confirmation by a second operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingChange {
    pub action: PendingAction,
    /// What the activation or revert will set; for `finalise` and `set_rule_fields`, the current value. Absent for
    /// `one_operator`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature: Option<FeatureValue>,
    /// The name of the order rule that it concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_name: Option<String>,
    /// For `set_rule_fields`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_fields: Option<super::SetRuleFields>,
    /// The requesting operator.
    pub by: String,
    /// The sequence of the request.
    pub record: u64,
    /// When the request expires.
    pub until: u64,
}

impl PendingChange {
    /// The argument of `lockstep feature confirm`: a rule's name, a feature's, or `operators`.
    pub fn name(&self) -> &str {
        self.rule_name.as_ref().or(self.feature.as_ref().map(|it| &it.name)).map_or("operators", String::as_str)
    }
}

/// The kind of a pending change. `one_operator` is the return to a single operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PendingAction {
    Activate,
    Revert,
    Finalise,
    OneOperator,
    SetRuleFields,
}

/// The approval rule for feature changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeatureOperators {
    /// How many operators a change requires.
    pub operators: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingChange>,
    /// The first 250 manual transfers that await a second operator, by firm, then by id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<super::PendingTransfer>,
    /// The number of further ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more_transfers: Option<u64>,
}

/// A scheduled change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlannedView {
    pub value: String,
    pub at: FeatureTime,
    /// The guards that take effect with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<FeatureGuard>,
}

/// The record after which a feature has its current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SinceView {
    pub sequence: u64,
    pub timestamp: u64,
}

/// The result of a dry run of an activation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeatureChecked {
    pub name: String,
    pub before: String,
    pub after: String,
    /// Why the activation would be refused. Absent if it would be accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Why the activation is probably a mistake, although it would be accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The effect on open orders. Absent if the feature affects only new requests, or with `not_checked`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orders: Option<FeatureOrders>,
    /// Why the open orders could not be checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_checked: Option<String>,
}

impl FeatureChecked {
    /// Adds the result of the order check. An order that cannot be migrated blocks the activation.
    pub fn add_orders(&mut self, orders: FeatureOrders) {
        if orders.unmigratable != 0 && self.refusal.is_none() {
            self.refusal = Some(format!(
                "{} live orders cannot be migrated to the new field: cancel them first, and report a bug",
                orders.unmigratable
            ));
        }
        self.orders = Some(orders);
    }
}

/// The effect of a feature on the open orders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeatureOrders {
    /// The record after which the orders were checked.
    pub sequence: u64,
    /// The number of orders checked.
    pub checked: u64,
    /// Orders that cannot be migrated to the feature's new field. Any such order blocks the activation.
    pub unmigratable: u64,
    /// Orders that a revert would cancel, because they cannot exist without the feature.
    pub cancelled_by_revert: u64,
    /// The affected orders by instrument and firm; at most 32 rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<FeatureOrdersRow>,
}

/// The affected orders of one firm in one instrument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeatureOrdersRow {
    pub symbol: String,
    pub firm: String,
    pub orders: u64,
    /// The order references of the first few.
    pub first: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_guards() {
        let guard = FeatureGuard::from_str;
        let read = guard("reject-0x13=5/1m").unwrap();
        assert_eq!((read.counts, read.reason), (FeatureEvent::Rejects, Some(0x13)));
        assert_eq!((read.threshold, read.window_ns), (5, 60_000_000_000));
        let read = guard("rejects=5/1m,firms=2,for=1h,warn").unwrap();
        assert_eq!((read.firms, read.lifetime_ns, read.warn_only), (Some(2), Some(3_600_000_000_000), true));
        for wrong in ["rejects=5/1m,firm=2", "rejects", "rejects=5", "rejects=5/", "fills=1/1s", "rejects=-1/1s"] {
            assert!(guard(wrong).is_err(), "{wrong}");
        }
    }
}
