//! The arguments of the commands that open and close a trading day.

use crate::protocol::parse;
use clap::Args;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OpenDay {
    /// Open this date instead of the one that is due, such as tomorrow's for an evening session. It must be later than
    /// the date of the last trading day.
    #[arg(long, value_parser = parse::date)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<u32>,
    /// For tests: allow a date more than one day after the calendar's in a venue that never closes. The trading day
    /// then lasts until that date ends. ITCH timestamps overflow in a day that is longer than 78 hours.
    #[arg(long, requires = "date")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub far_ahead: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CloseDayIn {
    /// At most one hour.
    #[arg(value_name = "DURATION", value_parser = parse::milliseconds::<u64>)]
    pub delay_ms: u64,
}
