//! Commands about auctions, schedules and reference prices.

use super::values;
use clap::{Args, Subcommand, ValueEnum};
use lockstep_api::admin::protocol::{
    Auction, Command, NextState, ScheduleTimes, SetReferencePrice, SetSchedule, StartAuction,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};

#[derive(Subcommand)]
pub enum AuctionCommand {
    /// Start an auction which ends by itself
    StartAuction {
        symbol: String,
        auction: AuctionName,
        /// How long it lasts: 30s, 5m
        #[arg(long, value_name = "DURATION", value_parser = values::milliseconds)]
        duration: u32,
        /// Highest random time that is added to the duration
        #[arg(long, value_name = "DURATION", value_parser = values::milliseconds, default_value = "0s")]
        random_end: u32,
        /// State after the auction; default: closed after the closing auction, else trading
        #[arg(long)]
        next_state: Option<NextStateName>,
    },
    /// Set the times at which an instrument changes its state each day; a change without a time does not happen by
    /// itself
    SetSchedule {
        symbol: String,
        #[command(flatten)]
        times: Times,
        /// Highest random time by which an auction ends later than scheduled
        #[arg(long, value_name = "DURATION", value_parser = values::milliseconds, default_value = "0s")]
        random_end: u32,
        /// Remove the schedule
        #[arg(long, conflicts_with_all = ["Times", "random_end"])]
        none: bool,
    },
    /// Set the reference price: the static collar lies around it, and it decides between equal auction prices
    SetReferencePrice {
        symbol: String,
        /// As 101.25, a multiple of the tick size; 0: none
        #[arg(value_parser = values::price)]
        price: u64,
    },
}

/// Times of day at the venue as HH:MM, HH:MM:SS or HH:MM:SS.mmm, up to 23:59:59.999.
#[derive(Args)]
#[group(multiple = true)]
pub struct Times {
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    pre_open: Option<u32>,
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    opening_auction: Option<u32>,
    /// Ends the opening auction
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    trading: Option<u32>,
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    closing_auction: Option<u32>,
    /// Ends the closing auction
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    closed: Option<u32>,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum AuctionName {
    Opening,
    Volatility,
    Closing,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum NextStateName {
    Trading,
    Closed,
}

impl Times {
    fn schedule(&self, random_end_ms: u32) -> ScheduleTimes {
        ScheduleTimes {
            pre_open_ms: self.pre_open,
            opening_auction_ms: self.opening_auction,
            trading_ms: self.trading,
            closing_auction_ms: self.closing_auction,
            closed_ms: self.closed,
            random_end_ms,
        }
    }
}

impl AuctionCommand {
    pub fn request(&self) -> Result<Command, Fatal> {
        Ok(match self {
            Self::StartAuction {
                symbol,
                auction,
                duration,
                random_end,
                next_state,
            } => Command::StartAuction(StartAuction {
                symbol: symbol.clone(),
                auction: match auction {
                    AuctionName::Opening => Auction::Opening,
                    AuctionName::Volatility => Auction::Volatility,
                    AuctionName::Closing => Auction::Closing,
                },
                duration_ms: *duration,
                random_end_ms: *random_end,
                next_state: next_state.map(|state| match state {
                    NextStateName::Trading => NextState::Trading,
                    NextStateName::Closed => NextState::Closed,
                }),
            }),
            Self::SetSchedule {
                symbol,
                times,
                random_end,
                none,
            } => {
                let schedule = times.schedule(*random_end);
                // An empty schedule is legal, but the operator must ask for it explicitly.
                if !none && times.schedule(0) == ScheduleTimes::default() {
                    let what = "set-schedule: give a time, or --none";
                    return Err(Fatal::new(ExitCode::Usage, what));
                }
                Command::SetSchedule(SetSchedule {
                    symbol: symbol.clone(),
                    schedule,
                })
            }
            Self::SetReferencePrice { symbol, price } => {
                Command::SetReferencePrice(SetReferencePrice {
                    symbol: symbol.clone(),
                    price: *price,
                })
            }
        })
    }
}
