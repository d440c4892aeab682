//! Instruments in the configuration file. Fields that an entry leaves out keep their values in the log.

use super::check;
use super::written::{self, Notation};
use crate::config::definition;
use crate::config::definition::{InstrumentChange, InstrumentDefinition, padded};
use lockstep_core::inspect::{Allocation, Schedule};
use lockstep_runtime::notation::short_price;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct InstrumentConfig {
    /// 1..=65535, because it is also the ITCH stock locate.
    pub id: u32,
    /// Up to 8 printable characters.
    pub symbol: String,
    /// In 1/10,000 of the currency unit, like all prices here. The file has decimals.
    #[serde(default, with = "written::Price")]
    pub tick_size: Option<u32>,
    #[serde(default)]
    pub lot_size: Option<u32>,
    /// Tick sizes from higher prices up, by price. `tick_size` applies below the first band and must divide all of
    /// them.
    #[serde(default)]
    pub tick_bands: Option<Vec<TickBandConfig>>,
    /// How the displayed orders at one price share what an aggressor takes.
    #[serde(default)]
    pub allocation: Option<AllocationConfig>,
    /// Smallest share in a pro-rata allocation.
    #[serde(default)]
    pub allocation_minimum: Option<u32>,
    /// Percentage that the first order at a price gives in a top-share allocation, 1 to 100.
    #[serde(default)]
    pub top_share: Option<u32>,
    /// Highest distance between a trade and the reference price, in 1/10,000 of that price; 0 = no limit.
    #[serde(default, with = "written::Percent")]
    pub static_collar: Option<u32>,
    /// Highest distance between a trade and the last trade's price, in 1/10,000 of that price; 0 = no limit.
    #[serde(default, with = "written::Percent")]
    pub dynamic_collar: Option<u32>,
    /// What happens to an order that would trade beyond a collar.
    #[serde(default)]
    pub collar_action: Option<CollarActionConfig>,
    /// Duration of the volatility auction that a collar causes.
    #[serde(default, rename = "auction_duration", with = "written::Milliseconds")]
    pub auction_duration_ms: Option<u32>,
    /// Highest random time that is added to this duration.
    #[serde(default, rename = "auction_random_end", with = "written::Milliseconds")]
    pub auction_random_end_ms: Option<u32>,
    /// Time between two indications during an auction; 0 = only one, at the beginning.
    #[serde(
        default,
        rename = "indication_interval",
        with = "written::Milliseconds"
    )]
    pub indication_interval_ms: Option<u32>,
    /// The times at which it changes its trading state each day.
    #[serde(default)]
    pub schedule: Option<ScheduleConfig>,
    /// If true, the instrument is removed from trading and not defined again.
    #[serde(default)]
    pub retired: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CollarActionConfig {
    Reject,
    Auction,
}

impl CollarActionConfig {
    /// The letter in the log.
    pub fn letter(self) -> u8 {
        match self {
            Self::Reject => b'R',
            Self::Auction => b'V',
        }
    }
}

/// Times in ms after the venue's midnight. A change without a time does not happen by itself.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ScheduleConfig {
    #[serde(default, rename = "pre_open", with = "written::ClockTime")]
    pub pre_open_ms: Option<u32>,
    #[serde(default, rename = "opening_auction", with = "written::ClockTime")]
    pub opening_auction_ms: Option<u32>,
    #[serde(default, rename = "trading", with = "written::ClockTime")]
    pub trading_ms: Option<u32>,
    #[serde(default, rename = "closing_auction", with = "written::ClockTime")]
    pub closing_auction_ms: Option<u32>,
    #[serde(default, rename = "closed", with = "written::ClockTime")]
    pub closed_ms: Option<u32>,
    /// Highest random time by which an auction ends later than scheduled.
    #[serde(default, rename = "random_end", with = "written::Milliseconds")]
    pub random_end_ms: u32,
}

impl ScheduleConfig {
    /// The schedule as the log stores it.
    pub fn schedule(&self) -> Schedule {
        let times = [
            self.pre_open_ms,
            self.opening_auction_ms,
            self.trading_ms,
            self.closing_auction_ms,
            self.closed_ms,
        ];
        Schedule::new(times, self.random_end_ms)
    }
}

/// Highest limit price, in 1/10,000.
const PRICE_MAX: u32 = 1_999_999_900;

/// The tick size from a price on.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TickBandConfig {
    #[serde(with = "written::Price")]
    pub from_price: u32,
    #[serde(with = "written::Price")]
    pub tick_size: u32,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AllocationConfig {
    PriceTime,
    ProRata,
    TopShare,
}

impl AllocationConfig {
    /// The allocation as the log stores it. `None` if the values do not fit together.
    pub fn with(self, minimum: Option<u32>, top_share: Option<u32>) -> Option<Allocation> {
        let letter = match self {
            Self::PriceTime => b'F',
            Self::ProRata => b'P',
            Self::TopShare => b'T',
        };
        Allocation::of(letter, minimum.unwrap_or(0), top_share.unwrap_or(0))
    }
}

/// Combines the three keys of an allocation. The outer `None` means that they do not fit together; the inner, that none
/// of them is given.
pub fn allocation_of(
    kind: Option<AllocationConfig>,
    minimum: Option<u32>,
    top_share: Option<u32>,
) -> Option<Option<Allocation>> {
    match kind {
        Some(kind) => kind.with(minimum, top_share).map(Some),
        None => (minimum.is_none() && top_share.is_none()).then_some(None),
    }
}

impl InstrumentConfig {
    pub(super) fn check(&self) -> Result<(), String> {
        let id = self.id;
        let ok = |b: u8| b.is_ascii_graphic();
        check::text("instrument", "symbol", &self.symbol, 8, ok)?;
        if self.allocation().is_none() {
            return Err(format!(
                "instrument {id}: allocation_minimum is for \"pro-rata\" alone, top_share (1 to 100) for \"top-share\" alone"
            ));
        }
        if self.tick_size == Some(0) || self.lot_size == Some(0) {
            return Err(format!(
                "instrument {id}: tick_size and lot_size must not be 0"
            ));
        }
        let whole = InstrumentDefinition::new(id, padded(&self.symbol)).changed(&self.change());
        let schedule = self.schedule().unwrap_or(Schedule::NONE);
        if !whole.rules.is_legal() || !schedule.is_legal() {
            return Err(format!(
                "instrument {id}: collars are at most 100%, random ends at most an hour, indications 10ms apart or more, and the schedule's times ascend"
            ));
        }
        if !self.has_legal_ticks(whole.tick_size) {
            return Err(format!(
                "instrument {id}: tick_bands must ascend by from_price (0.0001 to {}), at most {}, each tick_size a multiple of the instrument's",
                short_price(PRICE_MAX.into()),
                lockstep_core::TICK_BANDS_MAX
            ));
        }
        Ok(())
    }

    /// Returns whether the log would accept the tick bands with this tick size.
    fn has_legal_ticks(&self, tick_size: u32) -> bool {
        let bands = self.tick_bands.as_deref().unwrap_or_default();
        let ascend = bands
            .windows(2)
            .all(|pair| pair[0].from_price < pair[1].from_price);
        let fits = |band: &TickBandConfig| {
            let divides = band.tick_size != 0 && band.tick_size.is_multiple_of(tick_size);
            divides && (1..=PRICE_MAX).contains(&band.from_price)
        };
        let few = bands.len() <= lockstep_core::TICK_BANDS_MAX;
        few && ascend && bands.iter().all(fits)
    }

    /// The schedule as the log stores it, if the entry has one.
    pub fn schedule(&self) -> Option<Schedule> {
        self.schedule.as_ref().map(ScheduleConfig::schedule)
    }

    fn allocation(&self) -> Option<Option<Allocation>> {
        allocation_of(self.allocation, self.allocation_minimum, self.top_share)
    }

    /// The changes that the entry asks for. The entry must have been checked.
    pub fn change(&self) -> InstrumentChange {
        let bands = self.tick_bands.as_ref().map(|bands| {
            let bands = bands.iter().map(|band| (band.from_price, band.tick_size));
            definition::tick_bands(bands)
        });
        InstrumentChange {
            symbol: Some(padded(&self.symbol)),
            tick_size: self.tick_size,
            lot_size: self.lot_size,
            tick_bands: bands.flatten(),
            allocation: self.allocation().flatten(),
            static_collar: self.static_collar,
            dynamic_collar: self.dynamic_collar,
            collar_action: self.collar_action.map(CollarActionConfig::letter),
            auction_duration_ms: self.auction_duration_ms,
            auction_random_end_ms: self.auction_random_end_ms,
            indication_interval_ms: self.indication_interval_ms,
        }
    }
}
