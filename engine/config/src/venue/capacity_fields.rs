//! The keys of `[capacity]` in a change of the definition, where each is optional.

use clap::Args;
use lockstep_core::{Bounds, RiskBounds};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[group(required = true, multiple = true)]
pub struct SetCapacity {
    /// Open orders of all sessions.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_orders_max: Option<u32>,
    /// Number of instruments. Retired and unsettled instruments count until they are deleted. An instrument's id may be
    /// higher than this number.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instruments_max: Option<u32>,
    /// Highest session id.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions_max: Option<u32>,
    /// Highest firm id.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firms_max: Option<u32>,
    /// Price levels of all order books.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price_levels_max: Option<u32>,
    /// Tracked positions (pairs of firm and instrument).
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positions_max: Option<u32>,
    /// The day's most recent trades that can be broken.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trades_max: Option<u32>,
    /// Market-maker protections of all sessions.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protections_max: Option<u32>,
    /// Assets of funded instruments, at most 4,096. Raising it can prevent a rollback (docs/reference/corrections.md).
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assets_max: Option<u32>,
}

/// The keys of `[capacity]`, each of them set.
pub fn capacity_fields(bounds: &Bounds, risk: &RiskBounds) -> SetCapacity {
    SetCapacity {
        open_orders_max: Some(bounds.open_orders_max),
        instruments_max: Some(bounds.instruments_max),
        sessions_max: Some(bounds.sessions_max),
        firms_max: Some(bounds.firms_max),
        price_levels_max: Some(bounds.price_levels_max),
        positions_max: Some(risk.positions_max),
        trades_max: Some(risk.trades_max),
        protections_max: Some(risk.protections_max),
        assets_max: Some(risk.assets_max),
    }
}
