//! The arguments of the commands that change an instrument's trading state, schedule, prices or listing.

use crate::protocol::parse;
use clap::{Args, ValueEnum};
use lockstep_config::definition::ScheduleTimes;
use lockstep_config::values::real::OrNone;
use lockstep_record::codes::trading_state;
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};

/// Selects one instrument or all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[group(required = true, multiple = false)]
pub struct Instruments {
    /// The instrument's symbol or name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// Select every instrument that is not retired, instead of one.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetState {
    /// The new trading state.
    pub state: State,
    /// The instrument's symbol or name.
    #[arg(required_unless_present = "all")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// Select every instrument that is not retired, instead of one.
    #[arg(long, conflicts_with = "symbol")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
}

/// A trading state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum State {
    Trading,
    Halted,
    Closed,
    PreOpen,
    OpeningAuction,
    VolatilityAuction,
    ClosingAuction,
}

impl State {
    /// The code of this state in a record.
    pub fn letter(self) -> u8 {
        match self {
            Self::Trading => trading_state::TRADING,
            Self::Halted => trading_state::HALTED,
            Self::Closed => trading_state::CLOSED,
            Self::PreOpen => trading_state::PRE_OPEN,
            Self::OpeningAuction => trading_state::OPENING_AUCTION,
            Self::VolatilityAuction => trading_state::VOLATILITY_AUCTION,
            Self::ClosingAuction => trading_state::CLOSING_AUCTION,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StartAuction {
    /// The instrument's symbol or name.
    pub symbol: String,
    /// The kind of auction.
    pub auction: Auction,
    /// The length of the call phase.
    #[arg(long = "duration", value_name = "DURATION", value_parser = parse::milliseconds::<u32>)]
    pub duration_ms: u32,
    /// The maximum random extension of the call phase.
    #[arg(long = "random-end", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "0s")]
    #[serde(default)]
    pub random_end_ms: u32,
    /// The state after the auction. Default: closed after a closing auction, otherwise trading.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_state: Option<NextState>,
}

/// A kind of auction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Auction {
    Opening,
    Volatility,
    Closing,
}

/// The trading state after an auction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NextState {
    Trading,
    Closed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true)
    .args(["pre_open", "opening_auction", "trading", "closing_auction", "closed", "none"]))]
pub struct SetSchedule {
    /// The instrument's symbol or name.
    pub symbol: String,
    #[command(flatten)]
    #[serde(default)]
    pub schedule: ScheduleTimes,
    /// Remove the schedule. Required if no time is given.
    #[arg(long, conflicts_with = "ScheduleTimes")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub none: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetReferencePrice {
    /// The instrument's symbol or name.
    pub symbol: String,
    /// A multiple of the tick size; `none` removes the reference price, unless the instrument has a price band.
    #[arg(allow_negative_numbers = true)]
    pub price: OrNone,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RetireInstrument {
    /// The instrument's symbol or name.
    pub symbol: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SettleInstrument {
    /// The contract.
    pub symbol: String,
    /// With at most the contract's price decimals. It may be zero, negative or between two ticks.
    #[arg(allow_negative_numbers = true)]
    #[serde(deserialize_with = "lockstep_config::values::real::price")]
    pub price: Decimal,
    /// Allow a price below the contract's `price_min`, or below zero if it has none. If the contract has a `price_max`,
    /// the price must be within the contract's range even with this option.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}
