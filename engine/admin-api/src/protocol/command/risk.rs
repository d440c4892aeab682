//! The arguments of the commands that set risk limits, rates, throttles, protections and positions.

use crate::protocol::IdOrName;
use clap::Args;
use lockstep_config::values::real::OrNone;
use lockstep_config::values::units::{Price, Unit};
use lockstep_runtime::notation::{Decimal, parse_duration, parse_price};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetRate {
    /// The quote currency.
    pub currency: String,
    /// What one unit of it is worth in `notional.currency`; `none` removes the rate.
    pub rate: OrNone,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetLimits {
    /// The session's user name or id.
    #[arg(long, value_name = "USER|ID", required_unless_present = "firm")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<IdOrName>,
    /// The firm's code or id, instead of a session.
    #[arg(long, conflicts_with = "session")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// The maximum quantity of one order.
    #[arg(long, value_name = "QUANTITY")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_quantity_max: Option<Decimal>,
    /// The maximum notional (price times quantity) of one order.
    #[arg(long, value_name = "AMOUNT", value_parser = parse_price)]
    #[serde(default, with = "Price", skip_serializing_if = "Option::is_none")]
    pub order_notional_max: Option<u64>,
    /// The maximum number of open orders.
    #[arg(long, value_name = "N")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_orders_max: Option<u32>,
    /// The maximum notional of all open orders together.
    #[arg(long, value_name = "AMOUNT", value_parser = parse_price)]
    #[serde(default, with = "Price", skip_serializing_if = "Option::is_none")]
    pub open_notional_max: Option<u64>,
    /// The maximum long position, the same in every instrument; only for a firm. For one instrument, define its
    /// `position_max`.
    #[arg(long, value_name = "QUANTITY")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub long_max: Option<Decimal>,
    /// The maximum short position in one instrument; only for a firm.
    #[arg(long, value_name = "QUANTITY")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub short_max: Option<Decimal>,
    /// The maximum gross position in one instrument; only for a firm.
    #[arg(long, value_name = "QUANTITY")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gross_max: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetThrottle {
    /// The session's user name or id.
    pub session: IdOrName,
    /// The maximum number of requests per window; 0 means no limit.
    pub messages_max: u32,
    /// The length of the window.
    #[arg(long = "window", value_name = "DURATION", value_parser = parse_duration, default_value = "1s")]
    pub window_ns: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetProtection {
    /// The session's user name or id.
    pub session: IdOrName,
    /// The order group to protect. Default: all orders of the session.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
    /// The length of the window.
    #[arg(long = "window", value_name = "DURATION", value_parser = parse_duration, default_value = "1s")]
    pub window_ns: u64,
    /// The maximum number of executions per window; 0 means no limit.
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[serde(default)]
    pub executions_max: u32,
    /// The maximum executed quantity per window; 0 means no limit.
    #[arg(long, value_name = "QUANTITY", default_value = "0")]
    #[serde(default)]
    pub quantity_max: Decimal,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResetProtection {
    /// The session's user name or id.
    pub session: IdOrName,
    /// The protected order group. Default: the protection of all orders of the session.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetPosition {
    /// The firm's code or id.
    pub firm: IdOrName,
    /// The instrument's symbol or name.
    pub symbol: String,
    /// The net position; negative for a short position.
    #[arg(allow_negative_numbers = true)]
    pub position: Decimal,
}
