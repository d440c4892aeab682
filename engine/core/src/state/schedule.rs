//! The planned trading states of an instrument: its daily schedule, its auction parameters and the current call phase.

use crate::book::pool::Book;
use crate::state::band::{BandState, COLLAR_MAX};
use crate::state::book_kind::BookKind;
use crate::state::day::{DAY_MS, DayTimes};
use crate::state::price::OptionalPrice;
use crate::state::trading_state::TradingState;
use alloc::vec::Vec;
use lockstep_record::command::ArchivedSetSchedule;
use lockstep_record::{PartTag, Price, Record, Timestamp};

/// Longest random part of a call phase, in ms.
pub(crate) const RANDOM_END_MS_MAX: u32 = 3_600_000;

/// The values of [`AuctionParameters::collar_action`].
pub(crate) mod collar_action {
    pub const REJECT: u8 = b'R';
    pub const AUCTION: u8 = b'V';
    /// Requires the feature `corrections_0_4`.
    pub const REPRICE: u8 = b'P';
}

const INDICATION_INTERVAL_MS_MIN: u32 = 10;

pub(crate) const NEVER: u32 = u32::MAX;

pub(crate) const NS_PER_MS: u64 = 1_000_000;

/// The states that a schedule enters, in the order of its times.
pub(crate) const SCHEDULED: [TradingState; 5] = [
    TradingState::PreOpen,
    TradingState::OpeningAuction,
    TradingState::Trading,
    TradingState::ClosingAuction,
    TradingState::Closed,
];

/// The times at which an instrument changes its state each day.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Schedule {
    /// As times of day in ms: pre-open, opening auction, trading, closing auction, closed; all ones = never.
    pub times_ms: [u32; 5],
    pub random_end_ms: u32,
}

impl Schedule {
    pub const NONE: Self = Self { times_ms: [NEVER; 5], random_end_ms: 0 };

    /// `times_ms` has the order of the field. A state without a time is never entered automatically.
    pub fn new(times_ms: [Option<u32>; 5], random_end_ms: u32) -> Self {
        Self { times_ms: times_ms.map(|time| time.unwrap_or(NEVER)), random_end_ms }
    }

    /// The times as [`Schedule::new`] takes them.
    pub fn times(&self) -> [Option<u32>; 5] {
        self.times_ms.map(|time| Some(time).filter(|&time| time != NEVER))
    }

    pub(crate) fn is_none(&self) -> bool {
        self.times_ms == [NEVER; 5]
    }

    pub(crate) fn of(body: &ArchivedSetSchedule) -> Option<Self> {
        let times_ms = [
            body.pre_open_ms.to_native(),
            body.opening_auction_ms.to_native(),
            body.trading_ms.to_native(),
            body.closing_auction_ms.to_native(),
            body.closed_ms.to_native(),
        ];
        let schedule = Self { times_ms, random_end_ms: body.random_end_ms.to_native() };
        schedule.is_legal().then_some(schedule)
    }

    /// Returns whether the times are in range and ascending within a trading day.
    pub fn is_legal(&self) -> bool {
        let times = || self.times_ms.into_iter().filter(|&time| time != NEVER);
        // A trading day may begin in the evening and run past midnight, so the times may wrap
        // around once.
        let next = times().skip(1).chain(times().take(1));
        let begins = times().zip(next).filter(|(time, next)| next <= time).count();
        begins <= 1 && times().all(|time| time < DAY_MS) && self.random_end_ms <= RANDOM_END_MS_MAX
    }
}

/// Collars and auction parameters in an instrument's definition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AuctionParameters {
    /// Width of the collar in 1/10,000 of its price; 0 = none.
    pub static_collar: u32,
    pub dynamic_collar: u32,
    /// Width of the collar in ticks; 0 = none.
    pub static_collar_ticks: u32,
    pub dynamic_collar_ticks: u32,
    /// `R` rejects the order, `V` starts a volatility auction, `P` reprices the order to the edge.
    pub collar_action: u8,
    /// Duration of the volatility auction that a collar causes.
    pub duration_ms: u32,
    pub random_end_ms: u32,
    /// Time between two indications; 0 = only one, at the beginning.
    pub indication_interval_ms: u32,
}

/// Accessor for a field of [`AuctionParameters`]. The variant is the width of its record part.
#[derive(Clone, Copy)]
enum Field {
    U8(fn(&mut AuctionParameters) -> &mut u8),
    U32(fn(&mut AuctionParameters) -> &mut u32),
}

/// The record part of each field, in the order in which a definition stores the parts.
#[rustfmt::skip]
const FIELDS: &[(PartTag, Field)] = &[
    (PartTag::STATIC_COLLAR, Field::U32(|parameters| &mut parameters.static_collar)),
    (PartTag::DYNAMIC_COLLAR, Field::U32(|parameters| &mut parameters.dynamic_collar)),
    (PartTag::AUCTION_DURATION, Field::U32(|parameters| &mut parameters.duration_ms)),
    (PartTag::AUCTION_RANDOM_END, Field::U32(|parameters| &mut parameters.random_end_ms)),
    (PartTag::INDICATION_INTERVAL, Field::U32(|parameters| &mut parameters.indication_interval_ms)),
    (PartTag::COLLAR_ACTION, Field::U8(|parameters| &mut parameters.collar_action)),
    (PartTag::STATIC_COLLAR_TICKS, Field::U32(|parameters| &mut parameters.static_collar_ticks)),
    (PartTag::DYNAMIC_COLLAR_TICKS, Field::U32(|parameters| &mut parameters.dynamic_collar_ticks)),
];

impl Field {
    fn of(tag: PartTag) -> Option<Self> {
        let row = FIELDS.iter().find(|(known, _)| *known == tag);
        row.map(|(_, field)| *field)
    }

    fn get(self, mut parameters: AuctionParameters) -> u64 {
        match self {
            Self::U8(field) => u64::from(*field(&mut parameters)),
            Self::U32(field) => u64::from(*field(&mut parameters)),
        }
    }

    fn encode(self, mut parameters: AuctionParameters) -> Vec<u8> {
        match self {
            Self::U8(field) => field(&mut parameters).to_le_bytes().to_vec(),
            Self::U32(field) => field(&mut parameters).to_le_bytes().to_vec(),
        }
    }
}

impl AuctionParameters {
    pub const NONE: Self = Self {
        static_collar: 0,
        dynamic_collar: 0,
        static_collar_ticks: 0,
        dynamic_collar_ticks: 0,
        collar_action: collar_action::REJECT,
        duration_ms: 0,
        random_end_ms: 0,
        indication_interval_ms: 0,
    };

    /// Reads the parameters from an instrument's definition. `None` if a part is malformed or out of
    /// range.
    pub(crate) fn of(record: &Record<'_>) -> Option<Self> {
        let mut parameters = Self::NONE;
        for (tag, field) in FIELDS {
            match (record.parts().find(*tag), field) {
                (None, _) => {}
                (Some(part), Field::U8(field)) => *field(&mut parameters) = part.u8()?,
                (Some(part), Field::U32(field)) => *field(&mut parameters) = part.u32()?,
            }
        }
        parameters.is_legal().then_some(parameters)
    }

    /// The record parts that store these parameters. A field with its default value has no part.
    pub fn parts(self) -> impl Iterator<Item = (PartTag, Vec<u8>)> {
        let fields = FIELDS.iter();
        let set = fields.filter(move |(_, field)| field.get(self) != field.get(Self::NONE));
        set.map(move |(tag, field)| (*tag, field.encode(self)))
    }

    /// The tags of all fields.
    pub fn tags() -> impl Iterator<Item = PartTag> {
        FIELDS.iter().map(|(tag, _)| *tag)
    }

    /// The value of the field that `tag` stores. `None` if there is no such field.
    pub fn get(self, tag: PartTag) -> Option<u64> {
        Some(Field::of(tag)?.get(self))
    }

    /// These parameters with a new value in the field that `tag` stores. `None` if there is no such field or the value
    /// overflows it.
    pub fn with(mut self, tag: PartTag, value: u64) -> Option<Self> {
        match Field::of(tag)? {
            Field::U8(field) => *field(&mut self) = value.try_into().ok()?,
            Field::U32(field) => *field(&mut self) = value.try_into().ok()?,
        }
        Some(self)
    }

    /// Returns whether a definition may have these values.
    pub fn is_legal(&self) -> bool {
        let interval = self.indication_interval_ms;
        self.static_collar <= COLLAR_MAX
            && self.dynamic_collar <= COLLAR_MAX
            && matches!(self.collar_action, collar_action::REJECT | collar_action::AUCTION | collar_action::REPRICE)
            && self.duration_ms <= DAY_MS
            && self.random_end_ms <= RANDOM_END_MS_MAX
            && interval <= RANDOM_END_MS_MAX
            && (interval == 0 || interval >= INDICATION_INTERVAL_MS_MIN)
    }

    /// Returns whether there is any collar.
    pub fn collars(&self) -> bool {
        self.has_static_collar() || self.has_dynamic_collar()
    }

    /// How far the static and the dynamic collar reach from these centres, in units of price. `None` for one that is
    /// not set or has no centre.
    pub(crate) fn collar_distances(&self, centres: [Option<i64>; 2], tick_size: u32) -> [Option<i64>; 2] {
        let collars = [
            (centres[0], self.static_collar, self.static_collar_ticks),
            (centres[1], self.dynamic_collar, self.dynamic_collar_ticks),
        ];
        collars.map(|(centre, fraction, ticks)| {
            let centre = centre?;
            let relative = (fraction != 0).then(|| centre * i64::from(fraction) / i64::from(COLLAR_MAX));
            let absolute = (ticks != 0).then(|| i64::from(ticks) * i64::from(tick_size));
            relative.into_iter().chain(absolute).min()
        })
    }

    /// Returns whether a collar lies around the last trade, without the feature `corrections_0_4`.
    pub(crate) fn has_dynamic_collar(&self) -> bool {
        self.dynamic_collar != 0 || self.dynamic_collar_ticks != 0
    }

    /// Returns whether a collar lies around the reference price.
    pub fn has_static_collar(&self) -> bool {
        self.static_collar != 0 || self.static_collar_ticks != 0
    }

    /// Returns whether a collar is a fraction of its price. Such a collar needs positive prices.
    pub fn has_percent_collar(&self) -> bool {
        self.static_collar != 0 || self.dynamic_collar != 0
    }
}

/// The expiry and the settlement of an instrument (`matching/contract.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Contract {
    /// `None` = the instrument is not a contract.
    pub expires_at: Option<Timestamp>,
    pub settlement_price: Option<Price>,
}

impl Contract {
    /// Returns whether it is a contract without a settlement price.
    pub fn is_unsettled(&self) -> bool {
        self.expires_at.is_some() && self.settlement_price.is_none()
    }
}

/// The cold half of an instrument: its schedule and auction state within the day.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phase {
    pub schedule: Schedule,
    /// Index of the next scheduled state of this day; 5 = none is left.
    pub next_scheduled: u8,
    /// When the call phase ends; 0 = no end time.
    pub call_ends: Timestamp,
    /// The state after the call phase.
    pub next_state: TradingState,
    /// Minimum duration of the call phase, in ms; all ones = no end time.
    pub call_ms: u32,
    /// The auction that was interrupted by the end of the last day; pre-open = none.
    pub interrupted: TradingState,
    /// When the next indication is due; 0 = none.
    pub indicates: Timestamp,
    pub parameters: AuctionParameters,
    pub reference_price: OptionalPrice,
    /// The day's number of trades when the reference price was set by an operator or a breach. Until the next trade
    /// that price outranks the last one (`matching/reference_price.rs`). A flag would have to be cleared on the order
    /// path.
    pub recentred_at: Option<u32>,
    pub band: BandState,
    /// The official close before the current date. Unlike the one in the statistics, it outlasts a close after which
    /// the date is reopened. Valid only with the feature `corrections_0_4`.
    pub close_before_date: OptionalPrice,
    pub contract: Contract,
    /// Auction-only orders for the current or the next auction.
    pub call: Book,
    /// On-close orders.
    pub close: Book,
}

impl Phase {
    pub const fn new(id: u32) -> Self {
        Self {
            schedule: Schedule::NONE,
            next_scheduled: SCHEDULED.len() as u8,
            call_ends: Timestamp(0),
            next_state: TradingState::Trading,
            call_ms: NEVER,
            interrupted: TradingState::PreOpen,
            indicates: Timestamp(0),
            parameters: AuctionParameters::NONE,
            reference_price: OptionalPrice::NONE,
            recentred_at: None,
            band: BandState::NONE,
            close_before_date: OptionalPrice::NONE,
            contract: Contract { expires_at: None, settlement_price: None },
            call: Book::new(BookKind::Call.book_id(id)),
            close: Book::new(BookKind::Close.book_id(id)),
        }
    }

    pub fn clear_reference_price(&mut self) {
        self.reference_price = OptionalPrice::NONE;
        self.recentred_at = None;
        self.band.anchor = OptionalPrice::NONE;
    }

    /// Returns whether these values are reachable through definitions and the daily schedule.
    pub fn is_legal(&self) -> bool {
        let at = usize::from(self.next_scheduled);
        let next = self.schedule.times_ms.get(at);
        self.schedule.is_legal()
            && at <= SCHEDULED.len()
            && next.is_none_or(|&time| time != NEVER)
            && (self.call_ms <= DAY_MS || self.call_ms == NEVER)
            && (self.interrupted == TradingState::PreOpen || self.interrupted.is_auction())
            && self.parameters.is_legal()
    }

    /// The next scheduled state of the day, and its time.
    pub fn scheduled(&self, times: &DayTimes) -> Option<(Timestamp, TradingState)> {
        let at = usize::from(self.next_scheduled);
        let (&state, &time) = SCHEDULED.get(at).zip(self.schedule.times_ms.get(at))?;
        Some((times.instant(at, time), state))
    }

    /// Moves to the schedule's first entry after `now`. Returns the state of the last entry that is not after it.
    pub fn skip_to(&mut self, times: &DayTimes, now: Timestamp) -> Option<TradingState> {
        let mut passed = None;
        self.next_scheduled = 0;
        while let Some((time, state)) = self.scheduled(times) {
            let never = self.schedule.times_ms[usize::from(self.next_scheduled)] == NEVER;
            if !never && time > now {
                break;
            }
            if !never {
                passed = Some(state);
            }
            self.next_scheduled += 1;
        }
        passed
    }
}
