//! The arguments of queries about the state.

use super::IdOrName;
use clap::Args;
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowFirm {
    /// The firm's code or id.
    pub firm: IdOrName,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowSession {
    /// The session's user name or id.
    pub session: IdOrName,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowInstrument {
    /// The instrument's symbol or name.
    pub symbol: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowBook {
    /// The instrument's symbol or name.
    pub symbol: String,
    /// The number of price levels on each side.
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub levels: u32,
    /// Only bids below this price: the last bid of the previous page.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bids_below: Option<Decimal>,
    /// Only asks above this price: the last ask of the previous page.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asks_above: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowOrders {
    /// The session's user name or id.
    pub session: IdOrName,
    /// `next` of the previous page.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<OrderCursor>,
    /// The maximum number of orders.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// A position in a session's list of open orders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OrderCursor {
    pub user_ref: u32,
    #[serde(default)]
    pub user_ref_index: u8,
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub reference: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowPositions {
    /// The firm's code or id. Required if no instrument is given.
    #[arg(long, required_unless_present = "symbol")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// The instrument's symbol or name.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowStatistics {
    /// The instrument. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowTrade {
    /// The trade's match number.
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub match_number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShowSnapshot {
    /// From the reply to `take_snapshot`.
    pub ticket: u64,
}
