//! The arguments of commands that define firms, sessions and instruments.

use crate::config::{AllocationConfig, CollarActionConfig, SelfTradeModeConfig};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct DefineFirm {
    pub id: u32,
    pub code: String,
}

/// Defines a session, or changes the given fields of one. Its password is only in the configuration file.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields)]
pub struct DefineSession {
    pub id: u32,
    /// A new session needs this and its firm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Id of its firm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permitted_firms: Option<Vec<u32>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancel_on_disconnect: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_entry: Option<bool>,
    /// 0 = a group of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_trade_group: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_trade_mode: Option<SelfTradeModeConfig>,
}

/// The tick size from a price on, both in 1/10,000.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TickBand {
    pub from_price: u32,
    pub tick_size: u32,
}

/// Defines an instrument, or changes the given fields of one. Prices and collars are in 1/10,000.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields)]
pub struct DefineInstrument {
    pub id: u32,
    /// A new instrument needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tick_size: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lot_size: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tick_bands: Option<Vec<TickBand>>,
    /// Must be given together with a minimum or a top share; those have no effect alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation: Option<AllocationConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation_minimum: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_share: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub static_collar: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dynamic_collar: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collar_action: Option<CollarActionConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auction_duration_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auction_random_end_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indication_interval_ms: Option<u32>,
}
