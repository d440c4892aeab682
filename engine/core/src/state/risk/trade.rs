//! The latest trades, which the operator can break.
//!
//! A ring finds a trade by its match number. When it is full, each trade overwrites the oldest. Trades of earlier days
//! are ignored, except those of the day before a roll. No command allocates here after `grow`.

use crate::state::price::OptionalPrice;
use crate::table::{Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use lockstep_record::event::Refusal;
use lockstep_record::{FirmId, Locate, Quantity, Side};

/// One side of a trade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TradeSide {
    pub owner: u32,
    pub number: u32,
    pub firm: FirmId,
    pub client_order_id: [u8; 14],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trade {
    /// 0 = the entry is empty.
    pub match_number: u64,
    pub instrument: Locate,
    /// 0 = the trade was broken.
    pub quantity: Quantity,
    /// Read it through [`Trades::price`], because an image does not always have it.
    pub price: OptionalPrice,
    /// The aggressor's side. In an auction the buyer counts as the aggressor.
    pub side: Side,
    /// True if the positions include this trade.
    pub counted: bool,
    pub resting: TradeSide,
    pub aggressor: TradeSide,
}

const NO_SIDE: TradeSide = TradeSide { owner: 0, number: 0, firm: FirmId(0), client_order_id: [b' '; 14] };

pub(crate) const NO_TRADE: Trade = Trade {
    match_number: 0,
    instrument: Locate(0),
    quantity: Quantity::ZERO,
    price: OptionalPrice::NONE,
    side: Side::Buy,
    counted: false,
    resting: NO_SIDE,
    aggressor: NO_SIDE,
};

#[derive(Debug)]
pub(crate) struct Trades {
    ring: Vec<Trade>,
    /// Lower match numbers are from earlier days.
    pub today: u64,
    /// Lower match numbers cannot be broken. After a roll it is the first one of the previous day, otherwise `today`.
    pub first_breakable: u64,
    /// The first match number since the feature `live_prices` is active. Only these trades have their price in an
    /// image.
    pub first_priced: Option<u64>,
    /// Bitmap of the locates that were free when the day began. The instrument of an earlier trade with such a locate
    /// no longer exists. An image omits those trades, so it does not store the bitmap.
    freed: Vec<u64>,
}

const LOCATE_WORDS: usize = (u16::MAX as usize + 1) / 64;

impl Trades {
    pub fn new() -> Self {
        Self { ring: Vec::new(), today: 0, first_breakable: 0, first_priced: None, freed: Vec::new() }
    }

    #[inline(always)]
    pub fn are_kept(&self) -> bool {
        !self.ring.is_empty()
    }

    /// Grows the capacity to `trades_max` trades. Existing ones stay.
    pub fn grow(&mut self, trades_max: u32, progress: Progress<'_>) {
        if trades_max as usize == self.ring.len() {
            return;
        }
        self.freed.resize(LOCATE_WORDS, 0);
        let before = core::mem::take(&mut self.ring);
        grow_in_steps(&mut self.ring, trades_max as usize, NO_TRADE, progress);
        // Match numbers jump when a timeline starts, so two trades may map to the same slot. The
        // later one wins. Only known trades compete, because an image has no others.
        for trade in in_steps(before.iter(), progress) {
            if self.is_known(trade) && self.overwritten_by(trade.match_number) < trade.match_number {
                self.keep(trade);
            }
        }
    }

    #[inline(always)]
    fn slot_of(&self, match_number: u64) -> usize {
        // The result is below the ring's length, which is a u32.
        (match_number % self.ring.len() as u64) as usize
    }

    #[inline(always)]
    pub fn keep(&mut self, trade: &Trade) {
        let at = self.slot_of(trade.match_number);
        self.ring[at] = *trade;
    }

    /// The match number of the trade that this one would overwrite; 0 = none. Trades must be kept.
    pub fn overwritten_by(&self, match_number: u64) -> u64 {
        self.ring[self.slot_of(match_number)].match_number
    }

    /// For a jump of match numbers from `last` to at least `least`, returns the first such number
    /// with the same ring slot as `last`, so that the oldest trade is still overwritten first.
    pub fn align(&self, last: u64, least: u64) -> u64 {
        let length = (self.ring.len() as u64).max(1);
        last.saturating_add((least - last).div_ceil(length).saturating_mul(length))
    }

    /// Begins a day after the trade `last_match`. After a roll, the trades of the previous day can still be broken,
    /// unless their locate is `free`.
    pub fn begin_day(&mut self, last_match: u64, is_roll: bool, free: impl Iterator<Item = Locate>) {
        let previous = core::mem::replace(&mut self.today, last_match.saturating_add(1));
        self.first_breakable = if is_roll { previous } else { self.today };
        if !self.are_kept() {
            return;
        }
        self.freed.fill(0);
        for Locate(locate) in free {
            self.freed[locate as usize / 64] |= 1 << (locate % 64);
        }
    }

    fn is_known(&self, trade: &Trade) -> bool {
        let locate = trade.instrument.0 as usize;
        let is_freed = self.freed[locate / 64] >> (locate % 64) & 1 != 0;
        let first = if is_freed { self.today } else { self.first_breakable };
        trade.match_number >= first.max(1)
    }

    /// A trade that can be broken, or why it cannot. `last` is the last match number that was used.
    pub fn find(&self, match_number: u64, last: u64) -> Result<&Trade, Refusal> {
        match self.get(match_number) {
            Some(trade) if trade.quantity.is_zero() => Err(Refusal::TradeBroken),
            Some(trade) => Ok(trade),
            None if match_number == 0 || match_number > last => Err(Refusal::UnknownTrade),
            None if match_number < self.today => Err(Refusal::TradeOfEarlierDay),
            // It was overwritten, or is in the gap that a new timeline left. The state does not record the gaps.
            None => Err(Refusal::TradeCapacity),
        }
    }

    /// A stored trade that is recent enough to be broken. It may have been broken already.
    pub fn get(&self, match_number: u64) -> Option<&Trade> {
        if !self.are_kept() {
            return None;
        }
        let trade = &self.ring[self.slot_of(match_number)];
        (trade.match_number == match_number && self.is_known(trade)).then_some(trade)
    }

    /// Starts or stops keeping prices, after the trade `last_match`.
    pub fn keep_prices(&mut self, are_kept: bool, last_match: u64) {
        self.first_priced = are_kept.then(|| self.first_priced.unwrap_or(last_match.saturating_add(1)));
    }

    pub fn is_priced(&self, trade: &Trade) -> bool {
        self.first_priced.is_some_and(|first| trade.match_number >= first)
    }

    /// The price of a stored trade, if every node has it.
    pub fn price(&self, trade: &Trade) -> OptionalPrice {
        if self.is_priced(trade) { trade.price } else { OptionalPrice::NONE }
    }

    /// The unbroken trades in the instrument of a stored trade. The search begins behind it, where later trades are,
    /// and covers the whole ring.
    pub fn valid_beside(&self, trade: &Trade, progress: Progress<'_>) -> impl Iterator<Item = &Trade> {
        let (before, behind) = self.ring.split_at(self.slot_of(trade.match_number));
        let instrument = trade.instrument;
        in_steps(behind.iter().chain(before), progress)
            .filter(move |other| other.instrument == instrument && !other.quantity.is_zero() && self.is_known(other))
    }

    /// The trades that [`Self::get`] finds, by match number. Only for images and views: it allocates.
    pub fn known(&self) -> impl Iterator<Item = &Trade> + Clone {
        let is_known = |trade: &&Trade| self.is_known(trade);
        let mut known: Vec<_> = self.ring.iter().filter(is_known).collect();
        // The ring is at most a few ascending runs, which the stable sort merges in linear time.
        known.sort_by_key(|trade| trade.match_number);
        known.into_iter()
    }
}
