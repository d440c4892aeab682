//! Stops a venue whose balances no longer add up to the supply (decision 0170).
//!
//! **Invariant:** with the feature `corrections_0_5`, no money leaves the venue while a running sum differs from its
//! supply, and trading is suspended from the end of that batch on. The sums are part of the state, so all nodes decide
//! alike.

use crate::matching::reports::outbox::Outbox;
use crate::state::cluster::suspension::Suspension;
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::risk::EntryState;
use lockstep_record::Locate;
use lockstep_record::event::EventSink;

impl StateMachine {
    /// Returns whether a mismatch in the ledger freezes withdrawals, and keeps trading suspended.
    #[inline(always)]
    pub fn is_stopped_by_ledger(&self) -> bool {
        self.risk.ledger.has_mismatch() && self.features.stops_on_ledger_mismatch()
    }

    /// Like [`Self::is_stopped_by_ledger`], but false if only the running sums are wrong, so that nothing can be
    /// booked. It reads the balances of the assets whose sums differ.
    pub fn must_book_difference(&self) -> bool {
        let ledger = &self.risk.ledger;
        self.is_stopped_by_ledger()
            && ledger.assets().any(|(code, totals)| totals.differ() && ledger.counted(code).differ())
    }

    /// Returns whether trading is suspended only because the ledger did not add up, now or earlier.
    #[inline]
    pub fn is_suspended_for_ledger(&self) -> bool {
        self.suspension.as_ref().is_some_and(|suspension| suspension.is_for_ledger)
    }

    /// Suspends trading as a leader does after possible data loss, unless it is suspended already.
    #[cold]
    #[inline(never)]
    pub(crate) fn suspend_for_ledger(&mut self, out: &mut Outbox<'_, &mut dyn EventSink>) {
        if self.suspension.is_some() {
            return;
        }
        if self.risk.entry == EntryState::Enabled {
            self.risk.entry = EntryState::Disabled;
        }
        let mut suspension = Suspension { are_halts_done: true, is_for_ledger: true, ..Suspension::default() };
        for id in (1..self.instruments.id_end()).map(Locate) {
            out.sink.progress();
            let Some(phase) = self.phase_at(id) else { continue };
            if phase.may_trade_without_orders && self.instruments.get(id).state != TradingState::Halted {
                suspension.halted.insert(phase.instrument, phase.halt_marker());
                self.enter_state(id, TradingState::Halted, out);
            }
        }
        self.suspension = Some(suspension);
    }
}
