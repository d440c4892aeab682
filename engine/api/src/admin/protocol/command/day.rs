//! The arguments of the commands that open and close a trading day.

use crate::admin::protocol::parse;
use clap::Args;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OpenDay {
    /// Another date than the calendar's, such as tomorrow's for an evening session; it must be after the last day's.
    #[arg(long, value_parser = parse::date)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<u32>,
    /// For tests: allow a date more than one day after the calendar's in a venue that never closes. The day does not
    /// roll until that date ends, and ITCH timestamps wrap after 78 hours.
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
