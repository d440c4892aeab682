//! The invariant check of the whole state, which tests and the simulator run after every step.

mod band;
mod brokers;
mod directory;
mod expiry;
mod funds;
pub(crate) mod held;
mod order_rules;
pub(crate) mod risk;

use crate::book::ladder::market_tick;
use crate::book::pool::{Book, LANES, side_of};
use crate::error::InvariantError;
use crate::state::definition::instrument::Instrument;
use crate::state::features::values::QUANTITY_CEILING;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use crate::state::sessions::drop_copy::DropCopy;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::ouch::{CrossType, OrderDisplay, OrderSide};
use lockstep_record::{Locate, SessionId, Side, Timestamp};

pub(crate) type Check = Result<(), InvariantError>;

/// The two counts that one part of the check returns.
pub type PartTotals = Result<(u32, u32), InvariantError>;

/// A part of the check, which may run on another thread.
pub type Part<'a> = &'a (dyn Fn() -> PartTotals + Sync);

pub(crate) fn state(what: &'static str) -> InvariantError {
    InvariantError::State { what }
}

impl StateMachine {
    /// Checks every book, every session's list of orders, and the totals between them. Reads the whole state, so it
    /// must not run on the hot path.
    pub fn check_invariants(&self) -> Result<(), InvariantError> {
        self.check_invariants_except_sums()?;
        if self.find_unbalanced_asset().is_some() || self.has_ledger_mismatch() {
            return Err(state("an asset's balances do not add up to its deposits minus its withdrawals"));
        }
        Ok(())
    }

    /// What holds even after a wrong release has invented or lost money, and so for every image that loads.
    pub fn check_invariants_except_sums(&self) -> Result<(), InvariantError> {
        self.check_counts(self.check_books()?, self.check_sessions()?)?;
        self.check_broker_orders().map_err(state)?;
        if !self.firms.is_indexed() || !self.sessions.is_indexed() {
            return Err(state("the index of firms or sessions does not match their table"));
        }
        if self.sessions.order_counts.agrees(&self.order_counts(&mut || ())) {
            Ok(())
        } else {
            Err(state("the order counts do not match the live orders"))
        }
    }

    /// Checks a state that was just loaded. `listed` holds all live orders as (order reference,
    /// slot), sorted by reference. Each session's list is compared with it instead of being
    /// traversed, because in a large state each link would miss the cache.
    ///
    /// `both` runs the two largest parts, in parallel if it can.
    pub(crate) fn check_loaded(
        &self,
        listed: &[(u64, u32)],
        both: impl FnOnce(Part<'_>, Part<'_>) -> (PartTotals, PartTotals),
    ) -> Check {
        let (books, lists) = both(&|| self.check_books(), &|| self.check_lists(listed));
        self.check_counts(books?, lists?)
    }

    fn check_books(&self) -> PartTotals {
        let mut orders = 0;
        let mut levels = 0;
        for id in self.instruments.defined() {
            if self.instruments.is_ending(id) != self.instruments.get(id).is_ending() {
                return Err(state("an instrument and the index of the retired and closing ones disagree"));
            }
            let (in_book, on_levels) = self.check_book(id)?;
            orders += in_book;
            levels += on_levels;
        }
        Ok((orders, levels))
    }

    fn check_counts(&self, (mut orders, levels): (u32, u32), (listed, extended): (u32, u32)) -> Check {
        orders += self.stops.check().map_err(state)?;
        self.pegs.check().map_err(state)?;
        orders += self.pegs.live();
        if self.touched.any() && self.has_work_left() {
            return Err(state("an instrument is unsettled although the work limit was not reached"));
        }
        if orders != self.pool.live() {
            return Err(state("the books and the pool disagree on the number of live orders"));
        }
        if levels != self.pool.levels.occupied() {
            return Err(state("the books and the pool disagree on the number of price levels"));
        }
        self.check_expiry().map_err(state)?;
        self.timers.check().map_err(state)?;
        self.uncross_timers.check().map_err(state)?;
        self.sessions.check_deadlines().map_err(state)?;
        if extended != self.extensions.live() {
            return Err(state("orders and extensions disagree on their number"));
        }
        if listed != orders {
            return Err(state("the sessions and the books disagree on the number of live orders"));
        }
        if !self.day.open && !self.sessions.sweeps.restatements.is_empty() {
            return Err(state("a restatement outlived the day"));
        }
        self.check_risk()?;
        self.check_ledger().map_err(state)?;
        self.check_order_rules().map_err(state)?;
        if orders > self.bounds.open_orders_max || levels > self.bounds.price_levels_max {
            return Err(state("a capacity limit is exceeded"));
        }
        Ok(())
    }

    fn check_book(&self, id: Locate) -> Result<(u32, u32), InvariantError> {
        let instrument = self.instruments.get(id);
        let wrong = |what| InvariantError::Book { instrument: self.instruments.id(id), what };
        let mut counts = (0, 0);
        for book_kind in BookKind::ALL {
            let book = self.instruments.book(id, book_kind);
            if book.id != book_kind.book_id(id.0) {
                return Err(wrong("a book's id is not its instrument's"));
            }
            let (orders, levels) = self.pool.check_book(book).map_err(wrong)?;
            counts = (counts.0 + orders, counts.1 + levels);
            for lane in 0..LANES {
                self.check_orders(instrument, book, lane).map_err(wrong)?;
            }
        }
        self.check_phase(id).map_err(wrong)?;
        self.check_band(id).map_err(wrong)?;
        self.check_cascade(id).map_err(wrong)?;
        if self.instruments.find(instrument.symbol) != Some(id) {
            return Err(wrong("the symbol does not resolve to the instrument"));
        }
        if !self.instruments.locates.is_indexed(id) {
            return Err(wrong("the id does not resolve to the instrument"));
        }
        let contract = self.instruments.phase(id).contract;
        if contract.settlement_price.is_some() && !self.has_ended(id) {
            return Err(wrong("an instrument was settled before its end"));
        }
        Ok(counts)
    }

    /// Checks that an instrument's trading state agrees with its books and times.
    fn check_phase(&self, id: Locate) -> Result<(), &'static str> {
        let state = self.instruments.get(id).state;
        let phase = self.instruments.phase(id);
        if state == TradingState::Trading && self.day.open && self.is_crossed(id, state) {
            return Err("the book is crossed");
        }
        if self.instruments.get(id).retired && state != TradingState::Closed {
            return Err("a retired instrument is not closed");
        }
        if matches!(state, TradingState::Trading | TradingState::Closed) && !phase.call.is_empty() {
            return Err("an auction-only order outlived its auction");
        }
        // With the feature, `check_expiry` demands that a slice removes them.
        if self.has_expired_on_close_orders(id) && !self.features.corrections_0_4 {
            return Err("an on-close order outlived the close");
        }
        let waits = !phase.call.is_empty() || !phase.close.is_empty();
        if waits && !self.day.open {
            return Err("an auction-only order outlived the day");
        }
        let timed = phase.call_ends != Timestamp(0) || phase.indicates != Timestamp(0);
        if timed && !state.is_auction() {
            return Err("an auction timer is set outside an auction");
        }
        let interrupted = phase.interrupted != TradingState::PreOpen;
        if interrupted && (state != TradingState::PreOpen || self.day.open) {
            return Err("an interrupted auction was not restarted");
        }
        if state.is_auction() && !self.day.open {
            return Err("an auction outlived the day");
        }
        if self.timers.of(id.0) != self.next_time(id) {
            return Err("an instrument's timer is not its earliest event");
        }
        if self.uncross_timers.of(id.0) != self.next_uncross_time(id) {
            return Err("an instrument's uncross timer is not its earliest possible uncrossing");
        }
        if self.instruments.get(id).collared != phase.parameters.collars() {
            return Err("an instrument and its rules disagree on collars");
        }
        if self.instruments.get(id).grid().is_signed() && phase.parameters.has_percent_collar() {
            return Err("an instrument with zero or negative prices has a percentage collar");
        }
        Ok(())
    }

    fn check_orders(&self, instrument: &Instrument, book: &Book, lane: usize) -> Result<(), &'static str> {
        let mut at = None;
        let folded = !instrument.state.accumulates();
        while let Some((level, tick)) = self.pool.next_level(book, lane, at) {
            at = Some(level);
            let own = book.id == instrument.book.id;
            let at_market = !own && tick == market_tick(side_of(lane));
            if !at_market && !(1..=instrument.grid().tick_max()).contains(&tick) {
                return Err("an order rests at an invalid price");
            }
            let mut last_reference = 0;
            for slot in self.pool.level_orders(level) {
                let order = self.pool.order(slot);
                let detail = &self.details[slot as usize];
                let extension = self.extensions.of(detail.extension);
                // A reserve order draws a reference when it moves to the back of its level.
                let reference = self.display_reference(slot).0;
                if reference <= last_reference || !(detail.reference..=self.last.reference).contains(&reference) {
                    return Err("time priority is not by order reference");
                }
                last_reference = reference;
                if (detail.side == OrderSide::Buy) != (side_of(lane) == Side::Buy) {
                    return Err("an order's side is not the book's");
                }
                if (detail.display == OrderDisplay::Hidden) != order.is_hidden() {
                    return Err("an order's display is not its ladder's");
                }
                if extension.max_floor.is_zero() && extension.has_reserve_state() {
                    return Err("an order without a display size has a reserve");
                }
                let for_auction = detail.cross_type != CrossType::Continuous || at_market;
                if own == for_auction {
                    return Err("an auction-only order is in the wrong book");
                }
                if !folded && !extension.reserve.is_zero() {
                    return Err("a reserve is held back from an auction");
                }
                if (folded && !extension.exposed.is_zero()) || extension.exposed >= order.open {
                    return Err("a reserve is exposed outside an auction, or nothing is displayed");
                }
                if !extension.has_valid_display() {
                    return Err("an order's display varies by more than its size");
                }
                let shows_max = extension.max_floor.saturating_add(extension.random);
                if !extension.max_floor.is_zero() && order.open - extension.exposed > shows_max {
                    return Err("an order displays more than its display size");
                }
                let open = u64::from(order.open) + u64::from(extension.reserve);
                let total = open + u64::from(order.executed);
                if total > u64::from(QUANTITY_CEILING) {
                    return Err("a replace chain exceeds the maximum quantity");
                }
                if self.sessions.is_unused(order.owner, order.number) {
                    return Err("a live order's number was never used");
                }
            }
        }
        Ok(())
    }

    /// Returns the number of orders in all sessions' lists, and of those with an extension.
    fn check_sessions(&self) -> PartTotals {
        let mut counts = (0, 0);
        for id in self.sessions.defined() {
            let (orders, extensions) = self.check_session(id)?;
            counts = (counts.0 + orders, counts.1 + extensions);
        }
        Ok(counts)
    }

    /// Checks the same as [`Self::check_sessions`]: each list has exactly the orders of `listed` that belong to its
    /// session, in their order.
    fn check_lists(&self, listed: &[(u64, u32)]) -> PartTotals {
        // For each session's list so far: its last slot, the reference of that order, and the number of orders.
        let mut ends = alloc::vec![(NONE, 0u64, 0u32); self.sessions.id_end() as usize];
        let mut extended = 0;
        for &(_, slot) in listed {
            let order = self.pool.order(slot);
            let detail = &self.details[slot as usize];
            let id = owner_session(order.owner);
            let session = self.sessions.find(id).filter(|_| !order.open.is_zero());
            let Some(session) = session else {
                return Err(state("a session's list holds a dead or foreign order"));
            };
            let end = &mut ends[id.0 as usize];
            let linked = match end.0 {
                NONE => session.first_order,
                last => self.details[last as usize].next,
            };
            if linked != slot || detail.prev != end.0 || detail.reference <= end.1 {
                return Err(state("a session's list is not sorted by order reference"));
            }
            self.check_waiting(slot)?;
            self.check_time_in_force(slot).map_err(state)?;
            extended += u32::from(detail.extension != NONE);
            *end = (slot, detail.reference, end.2 + 1);
        }
        for id in self.sessions.defined() {
            let session = self.sessions.get(id);
            let (last, _, count) = ends[id.0 as usize];
            let ends_there = match last {
                NONE => session.first_order == NONE,
                last => self.details[last as usize].next == NONE,
            };
            if session.last_order != last || session.open_orders != count || !ends_there {
                return Err(state("a session's list and its count disagree"));
            }
            self.check_connection(id)?;
        }
        Ok((listed.len() as u32, extended))
    }

    /// Walks a session's list. Returns its number of orders, and of those with an extension.
    fn check_session(&self, id: SessionId) -> Result<(u32, u32), InvariantError> {
        let mut extended = 0;
        let session = self.sessions.get(id);
        let mut count = 0;
        let mut last = NONE;
        let mut last_reference = 0;
        let mut slot = session.first_order;
        while slot != NONE {
            let detail = &self.details[slot as usize];
            let order = self.pool.order(slot);
            if order.open.is_zero() || owner_session(order.owner) != id {
                return Err(state("a session's list holds a dead or foreign order"));
            }
            if detail.prev != last || detail.reference <= last_reference {
                return Err(state("a session's list is not sorted by order reference"));
            }
            self.check_waiting(slot)?;
            self.check_time_in_force(slot).map_err(state)?;
            count += 1;
            extended += u32::from(detail.extension != NONE);
            if count > session.open_orders {
                return Err(state("a session's list is longer than its count"));
            }
            last = slot;
            last_reference = detail.reference;
            slot = detail.next;
        }
        if session.last_order != last || session.open_orders != count {
            return Err(state("a session's list and its count disagree"));
        }
        self.check_connection(id)?;
        Ok((count, extended))
    }

    fn check_connection(&self, id: SessionId) -> Check {
        let session = self.sessions.get(id);
        if session.connected && !self.day.open {
            return Err(state("a session is connected outside the day"));
        }
        if session.reconnect_by.is_some_and(|by| session.connected || by < self.risk.grace.deadline) {
            return Err(state("a session has a deadline while it is connected, or before the earliest one"));
        }
        let is_awaited = session.reconnect_by.is_some() && self.day.open;
        if session.resumable().is_some() && !session.connected && !is_awaited {
            return Err(state("a connection that has ended can be resumed"));
        }
        let stored = session.is_screened.then_some(self.risk.throttle(id).unscreened_max);
        if session.connected && stored != self.screening(id) {
            return Err(state("a session's screening flag is wrong"));
        }
        let is_used = session.connected || session.open_orders != 0 || session.next_outbound != 1;
        if session.drop_copy.is_some() && is_used {
            return Err(state("a drop copy session has a connection, an order or an outbound message"));
        }
        if session.drop_copy == Some(DropCopy::Funds) && !self.features.corrections_0_4 {
            return Err(state("a drop copy session has the entitlement funds without its feature"));
        }
        if session.next_outbound == 0 {
            return Err(state("an outbound number is 0"));
        }
        Ok(())
    }
}
