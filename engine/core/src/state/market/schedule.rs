//! The planned trading states of an instrument: its daily schedule and the current call phase.

use crate::book::pool::Book;
use crate::state::market::band::BandState;
use crate::state::market::book_kind::BookKind;
use crate::state::market::collar::{AuctionParameters, RANDOM_END_MS_MAX};
use crate::state::market::day::{DAY_MS, DayTimes};
use crate::state::market::trading_state::TradingState;
use crate::state::price::OptionalPrice;
use lockstep_record::command::ArchivedSetSchedule;
use lockstep_record::{Price, Timestamp};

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

/// The expiry and the settlement of an instrument (`matching/definition/contract.rs`).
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

/// The cold half of an instrument: its schedule and auction state within the day. A roll reads only the first cache
/// line, unless there is a schedule.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub(crate) struct Phase {
    pub reference_price: OptionalPrice,
    /// The day's number of trades when the reference price was set by an operator or a breach. Until the next trade
    /// that price outranks the last one (`matching/market/reference_price.rs`). A flag would have to be cleared on the
    /// order path.
    pub recentred_at: Option<u32>,
    /// The official close before the current date. Unlike the one in the statistics, it outlasts a close after which
    /// the date is reopened. Valid only with the feature `corrections_0_4`.
    pub close_before_date: OptionalPrice,
    pub schedule: Schedule,
    /// Index of the next scheduled state of this day; 5 = none is left.
    pub next_scheduled: u8,
    /// The state after the call phase.
    pub next_state: TradingState,
    /// The auction that was interrupted by the end of the last day; pre-open = none.
    pub interrupted: TradingState,
    /// True if the close ended a closing auction. Valid only while a closed instrument has on-close orders.
    pub had_closing_auction: bool,
    /// Minimum duration of the call phase, in ms; all ones = no end time.
    pub call_ms: u32,
    /// When the call phase ends; 0 = no end time.
    pub call_ends: Timestamp,
    /// When the next indication is due; 0 = none.
    pub indicates: Timestamp,
    pub parameters: AuctionParameters,
    pub band: BandState,
    pub contract: Contract,
    /// Auction-only orders for the current or the next auction.
    pub call: Book,
    /// On-close orders.
    pub close: Book,
}

const _: () = assert!(core::mem::offset_of!(Phase, next_scheduled) < 64);

impl Phase {
    pub const fn new(id: u32) -> Self {
        Self {
            schedule: Schedule::NONE,
            next_scheduled: SCHEDULED.len() as u8,
            call_ends: Timestamp(0),
            next_state: TradingState::Trading,
            call_ms: NEVER,
            interrupted: TradingState::PreOpen,
            had_closing_auction: false,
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

    /// The time of the next scheduled state that may begin with an uncrossing: trading, or a close after an auction.
    pub fn scheduled_uncross(&self, times: &DayTimes, current: TradingState) -> Option<Timestamp> {
        let mut follows_auction = current.is_auction();
        for (at, &state) in SCHEDULED.iter().enumerate().skip(usize::from(self.next_scheduled)) {
            let time = self.schedule.times_ms[at];
            if time == NEVER {
                continue;
            }
            if state == TradingState::Trading || (state == TradingState::Closed && follows_auction) {
                return Some(times.instant(at, time));
            }
            follows_auction |= state.is_auction();
        }
        None
    }

    /// Moves to the schedule's first entry after `now`. Returns the state of the last entry that is not after it.
    pub fn skip_to(&mut self, times: &DayTimes, now: Timestamp) -> Option<TradingState> {
        let mut passed = None;
        self.next_scheduled = SCHEDULED.len() as u8;
        for (at, time) in self.schedule.times_ms.into_iter().enumerate() {
            if time == NEVER {
                continue;
            }
            if times.instant(at, time) > now {
                self.next_scheduled = at as u8;
                break;
            }
            passed = Some(SCHEDULED[at]);
        }
        passed
    }
}
