//! The risk limits of a firm or a session, and a session's throttle.

use super::units::{Nanoseconds, Price, Quantity, Unit};
use lockstep_core::Limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const SECOND_NS: u64 = 1_000_000_000;

/// Pre-trade risk limits. A key that is absent or 0 means no limit.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, JsonSchema, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Maximum quantity of one order.
    #[serde(skip_serializing_if = "is_zero")]
    pub order_quantity_max: u32,
    /// Maximum notional (price times quantity) of one order.
    #[serde(with = "Price", skip_serializing_if = "is_zero")]
    pub order_notional_max: u64,
    /// Maximum number of open orders.
    #[serde(skip_serializing_if = "is_zero")]
    pub open_orders_max: u32,
    /// Maximum notional of all open orders together.
    #[serde(with = "Price", skip_serializing_if = "is_zero")]
    pub open_notional_max: u64,
    /// Maximum long position in one instrument; only for a firm.
    #[serde(with = "Quantity", skip_serializing_if = "is_zero")]
    pub long_max: u64,
    /// Maximum short position in one instrument; only for a firm.
    #[serde(with = "Quantity", skip_serializing_if = "is_zero")]
    pub short_max: u64,
    /// Maximum gross position in one instrument; only for a firm.
    #[serde(with = "Quantity", skip_serializing_if = "is_zero")]
    pub gross_max: u64,
}

fn is_zero<T: Copy + Into<u64>>(value: &T) -> bool {
    (*value).into() == 0
}

impl From<Limits> for LimitsConfig {
    fn from(limits: Limits) -> Self {
        let Limits {
            order_quantity_max,
            open_orders_max,
            order_notional_max,
            open_notional_max,
            long_max,
            short_max,
            gross_max,
            quantity_exponent: _,
        } = limits;
        Self {
            order_quantity_max,
            order_notional_max,
            open_orders_max,
            open_notional_max,
            long_max,
            short_max,
            gross_max,
        }
    }
}

impl LimitsConfig {
    /// The key of the first position limit that is set.
    pub fn position_limit(&self) -> Option<&'static str> {
        let limits = [
            ("long_max", self.long_max),
            ("short_max", self.short_max),
            ("gross_max", self.gross_max),
        ];
        let (key, _) = limits.into_iter().find(|(_, limit)| *limit != 0)?;
        Some(key)
    }
}

/// A limit of the request rate.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ThrottleConfig {
    /// Maximum number of requests per window; 0 means no limit.
    pub messages_max: u32,
    /// Length of the window.
    #[serde(rename = "window", with = "Nanoseconds")]
    pub window_ns: u64,
}

impl Default for ThrottleConfig {
    fn default() -> Self {
        Self {
            messages_max: 0,
            window_ns: SECOND_NS,
        }
    }
}
