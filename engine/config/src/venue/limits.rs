//! The risk limits of a firm or a session, and a session's throttle.

use crate::definition::record;
use crate::error::ValueError;
use crate::values::real::{common_exponent, exponent_part, units};
use crate::values::units::{Nanoseconds, Price, Unit};
use lockstep_core::Limits;
use lockstep_record::command::SetLimits;
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};

const SECOND_NS: u64 = 1_000_000_000;

/// Pre-trade risk limits. A key that is absent or 0 means no limit. Quantities are real ones, such as "0.5", in every
/// instrument; notionals are in `notional.currency`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Maximum quantity of one order.
    #[serde(skip_serializing_if = "Decimal::is_zero")]
    pub order_quantity_max: Decimal,
    /// Maximum notional (price times quantity) of one order.
    #[serde(with = "Price", skip_serializing_if = "is_zero")]
    pub order_notional_max: u64,
    /// Maximum number of open orders.
    #[serde(skip_serializing_if = "is_zero")]
    pub open_orders_max: u32,
    /// Maximum notional of all open orders together.
    #[serde(with = "Price", skip_serializing_if = "is_zero")]
    pub open_notional_max: u64,
    /// Maximum long position, the same in every instrument; only for a firm. For one instrument, set its
    /// `position_max`.
    #[serde(skip_serializing_if = "Decimal::is_zero")]
    pub long_max: Decimal,
    /// Maximum short position in one instrument; only for a firm.
    #[serde(skip_serializing_if = "Decimal::is_zero")]
    pub short_max: Decimal,
    /// Maximum gross position in one instrument; only for a firm.
    #[serde(skip_serializing_if = "Decimal::is_zero")]
    pub gross_max: Decimal,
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
            quantity_exponent,
        } = limits;
        let real = |units: u64| Decimal::new(units.into(), quantity_exponent).trimmed();
        Self {
            order_quantity_max: real(order_quantity_max.into()),
            order_notional_max,
            open_orders_max,
            open_notional_max,
            long_max: real(long_max),
            short_max: real(short_max),
            gross_max: real(gross_max),
        }
    }
}

impl LimitsConfig {
    /// The key of the first position limit that is set.
    pub fn position_limit(&self) -> Option<&'static str> {
        let limits = [("long_max", self.long_max), ("short_max", self.short_max), ("gross_max", self.gross_max)];
        let (key, _) = limits.into_iter().find(|(_, limit)| !limit.is_zero())?;
        Some(key)
    }

    /// The record that gives these limits to a session (`scope` is `S`) or a firm (`F`). The error begins with the key.
    pub fn record(&self, scope: u8, id: u32, operator: &str) -> Result<Vec<u8>, ValueError> {
        let exponent = common_exponent(&[
            ("order_quantity_max", self.order_quantity_max, u32::MAX.into()),
            ("long_max", self.long_max, u64::MAX),
            ("short_max", self.short_max, u64::MAX),
            ("gross_max", self.gross_max, u64::MAX),
        ])?;
        let body = SetLimits {
            order_notional_max: self.order_notional_max,
            open_notional_max: self.open_notional_max,
            long_max: units("long_max", self.long_max, exponent)?,
            short_max: units("short_max", self.short_max, exponent)?,
            gross_max: units("gross_max", self.gross_max, exponent)?,
            order_quantity_max: units("order_quantity_max", self.order_quantity_max, exponent)?,
            open_orders_max: self.open_orders_max,
            id,
            scope,
            _reserved: [0; 3],
        };
        Ok(record(&body, &exponent_part(exponent), operator))
    }
}

/// A limit of the request rate.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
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
        Self { messages_max: 0, window_ns: SECOND_NS }
    }
}
