//! Commands and views about features of matching. Values are text, as people write them, because a program cannot know
//! the type of a feature that is newer than itself.

use serde::{Deserialize, Serialize};

/// Gives a feature a value. As a view: would that be possible now?
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields)]
pub struct FeatureValue {
    pub name: String,
    /// `50000`, `on`, or a price as `199.99`.
    pub value: String,
    /// Only for this instrument. If left out: for the whole venue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// If left out: from the next record of the log on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<FeatureTime>,
    /// At most four.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<FeatureGuard>,
    /// With the value in force: removes its guards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_guards: bool,
    /// Nodes of the group that need not have the feature. They stop when it is activated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<u64>,
}

/// Takes back the last change of a feature, so the value before it is in force again. Also drops a planned change.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RevertFeature {
    pub name: String,
    /// Only the value that this instrument has of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// Only together with `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<FeatureTime>,
    /// Takes back all changes: matching works as without the feature, or the instrument has the venue's value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub default: bool,
    /// Drops only what is planned or waits for a second operator. The value in force stays.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub planned: bool,
}

/// Makes an active feature permanent.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct FinaliseFeature {
    pub name: String,
}

/// Confirms what another operator has asked for: an activation, that a feature becomes final, or the change back to one operator.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ConfirmFeature {
    /// `None`: one operator shall be enough again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Only if this record has asked for it, as `show_feature_operators` says. So nobody confirms what he has not seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<u64>,
}

/// Asks which live orders a feature concerns.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowFeatureOrders {
    pub name: String,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetFeatureOperators {
    /// 1 or 2.
    pub operators: u8,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum FeatureTime {
    /// When the next trading day opens.
    DayOpen,
    /// In ns since the Unix epoch.
    Time(u64),
}

/// Reverts a change when it causes more than `most` events in a window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct FeatureGuard {
    pub counts: FeatureEvent,
    /// Only rejects with this code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<u16>,
    pub most: u32,
    pub window_ns: u64,
    /// The events must come from so many firms, 1 to 8. If left out: 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firms: Option<u8>,
    /// It expires so long after it takes effect. If left out: 24 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ns: Option<u64>,
    /// It only writes a warning to the event log and the history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warn_only: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum FeatureEvent {
    Rejects,
    CollarCancels,
    VolatilityAuctions,
    TradesThrough,
}

/// A feature that this node has, with its present value.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FeatureView {
    pub number: u32,
    pub name: String,
    pub text: String,
    /// `flag`, `number` or `price`.
    #[serde(rename = "type")]
    pub value_type: String,
    pub value: String,
    /// The value without the feature.
    pub default: String,
    pub lowest: String,
    pub highest: String,
    /// The first release that has the feature.
    pub release: String,
    /// The value that is in force again if a guard or `revert_feature` takes back the last change. Absent if the feature is not
    /// active or is final, or if this has happened already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<String>,
    /// Absent if the feature is not active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<SinceView>,
    /// It keeps its value for ever.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
    /// Instruments that have a value of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instruments: Vec<OwnValueView>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<FeatureGuard>,
    /// When the guards took effect, in ns since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guards_since: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<PlannedView>,
    /// A change that waits for a second operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<AskedView>,
}

/// A member of the group, and what its program has, as the log knows it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FeatureMember {
    pub node: u64,
    /// Absent if it has not said anything yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// The first 32 digits of the program's SHA-256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The newest layout of snapshots that it reads.
    pub image_version: u16,
    /// The record with which it said this. Absent for a node that runs alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Features of this node's program that it lacks. None of them can be activated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
    /// Features that an operator activated, or will activate, without this member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excepted: Vec<String>,
}

/// The value of a feature for one instrument.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct OwnValueView {
    pub symbol: String,
    pub value: String,
    /// The value that `revert_feature` restores for the instrument. Absent if its last change was reverted already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<String>,
}

/// What an operator has asked for, and another one has to confirm.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct AskedView {
    pub what: AskedFor,
    /// What the activation or revert will set, as in `activate_feature`. Of a feature that becomes final: its present value. Absent for
    /// `one_operator`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature: Option<FeatureValue>,
    /// Who asked for it.
    pub by: String,
    /// The record with which he did.
    pub record: u64,
    /// When this is void, in ns since the Unix epoch.
    pub until: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum AskedFor {
    Activate,
    Revert,
    Finalise,
    /// From then on, one operator is enough.
    OneOperator,
}

/// How many operators a change of the rules needs, and what waits for the second one.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FeatureOperators {
    pub operators: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<AskedView>,
}

/// A change that waits for its time.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct PlannedView {
    pub value: String,
    pub at: FeatureTime,
    /// They count from then on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<FeatureGuard>,
}

/// The record from which on a feature has its present value.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct SinceView {
    pub sequence: u64,
    /// ns since the Unix epoch.
    pub timestamp: u64,
}

/// The answer to `check_feature`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FeatureChecked {
    pub name: String,
    pub before: String,
    pub after: String,
    /// Why the activation would be refused. Absent if it would not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Why the activation is probably a mistake, although it would be accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// What it means for the live orders. Absent if the feature concerns only new requests, or if `not_tried` says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orders: Option<FeatureOrders>,
    /// Why the live orders were not looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_tried: Option<String>,
}

/// What a feature means for the live orders.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
pub struct FeatureOrders {
    /// The last record before which the orders were live.
    pub sequence: u64,
    pub tried: u64,
    /// Orders that cannot get the feature's new field. If there are any, the feature must not be activated.
    pub without_new_form: u64,
    /// Orders that are cancelled if the feature is reverted, because only the feature knows them.
    pub without_old_form: u64,
    /// These orders by instrument and firm; at most 32 rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<FeatureOrdersRow>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FeatureOrdersRow {
    pub symbol: String,
    pub firm: String,
    pub orders: u64,
    /// The order references of some of them.
    pub first: Vec<String>,
}

impl FeatureChecked {
    /// An order that cannot get its new form forbids the activation.
    pub fn add_orders(&mut self, orders: FeatureOrders) {
        if orders.without_new_form != 0 && self.refusal.is_none() {
            self.refusal = Some(format!(
                "{} live orders cannot get the new field: cancel them first, and report this",
                orders.without_new_form
            ));
        }
        self.orders = Some(orders);
    }
}
