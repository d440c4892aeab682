//! The arguments of the commands that cancel orders and break trades.

use crate::protocol::IdOrName;
use clap::Args;
use lockstep_record::ouch::broken;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MassCancel {
    /// The session's user name or id.
    #[arg(long, value_name = "USER|ID")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<IdOrName>,
    /// The firm's code or id.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// The instrument's symbol or name.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// `B` buy, `S` sell, `T` sell short or `E` sell short exempt.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub side: Option<char>,
    /// The orders' group id; 0 selects orders without a group.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
    /// Select every order of the venue. Required if no filter is given.
    #[arg(long, required_unless_present_any = ["session", "firm", "symbol", "side", "group_id"])]
    #[serde(default)]
    pub all: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelOrder {
    /// The session's user name or id.
    pub session: IdOrName,
    /// The order's UserRefNum.
    pub user_ref: u32,
    /// The order's UserRefIdx.
    #[arg(long, default_value_t = 0)]
    #[serde(default)]
    pub user_ref_index: u8,
    /// Unless 0, cancel the order only if it has this order reference.
    #[arg(long, default_value_t = 0)]
    #[serde(default)]
    #[serde(with = "crate::protocol::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub reference: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BreakTrade {
    /// The trade's match number.
    #[serde(with = "crate::protocol::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub match_number: u64,
    /// `E` erroneous, `C` consent, `S` supervisory or `X` external.
    #[arg(long, default_value_t = char::from(broken::SUPERVISORY))]
    pub reason: char,
}
