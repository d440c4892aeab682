//! Gives participants time to log in and cancel after an outage (feature `corrections_0_4`, decision 0160).
//!
//! **Invariant:** before `auctions_from`, neither an auction that the outage has interrupted, nor a schedule, nor a
//! change of day uncrosses a book. An operator's command for an instrument is not delayed.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::schedule::{NEVER, NS_PER_MS, Phase};
use crate::state::market::trading_state::TradingState;
use lockstep_record::event::EventSink;
use lockstep_record::{Locate, Timestamp};

/// The length of the reconnect period, which follows an outage.
const RECONNECT_NS: u64 = 30_000 * NS_PER_MS;

impl StateMachine {
    /// Returns whether a reconnect period follows an outage.
    pub fn has_reconnect_period(&self) -> bool {
        self.features.has_reconnect_periods() && self.calendar.halts_after_outage()
    }

    /// Begins the reconnect period, if the venue has one, and repeats each timed volatility auction. Call it before the
    /// timers fire, which halt the instruments of other overdue auctions.
    #[cold]
    #[inline(never)]
    pub(crate) fn begin_reconnect_period(&mut self, now: Timestamp) {
        if !self.has_reconnect_period() {
            return;
        }
        self.auctions_from = Timestamp(now.0.saturating_add(RECONNECT_NS));
        for id in (1..self.instruments.id_end()).map(Locate) {
            let Phase { call_ms, call_ends, next_state, parameters, .. } = *self.instruments.phase(id);
            let is_timed = call_ms != NEVER && call_ends != Timestamp(0);
            if self.instruments.get(id).state == TradingState::VolatilityAuction && is_timed {
                // An auction of no length would end in this batch.
                self.time_call(id, call_ms.max(1), parameters.random_end_ms, next_state, now);
            }
            if self.instruments.phase(id).call_ends > now {
                self.postpone_call(id);
            }
        }
    }

    /// Moves the end of a call phase, which must have one, out of the reconnect period.
    pub(super) fn postpone_call(&mut self, id: Locate) {
        let phase = self.instruments.phase(id);
        if phase.call_ends < self.auctions_from {
            let random_end_ms = phase.schedule.random_end_ms.max(phase.parameters.random_end_ms);
            self.end_call_after(id, self.auctions_from, random_end_ms, phase.next_state);
        }
    }

    /// Opens an instrument whose schedule has no opening auction, at a time `at` in the reconnect period. If its orders
    /// would trade, they wait in such an auction.
    pub(super) fn open_in_reconnect_period<S: EventSink>(
        &mut self,
        id: Locate,
        at: Timestamp,
        out: &mut Outbox<'_, S>,
    ) {
        let from = self.instruments.get(id).state;
        if self.expiry.is_pending {
            self.clear_auction(id, from, u32::MAX, out);
        }
        if self.is_crossed(id, from) {
            self.enter_state(id, TradingState::OpeningAuction, out);
            self.end_call_after(id, at, 0, TradingState::Trading);
            self.postpone_call(id);
        } else {
            self.enter_state(id, TradingState::Trading, out);
        }
    }
}
