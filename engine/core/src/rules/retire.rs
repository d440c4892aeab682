//! Removes instruments from trading.
//!
//! The instrument's orders are cancelled immediately. Its id and symbol become free when the next
//! day opens, so that they identify only one instrument on any day.

use crate::rules::outbox::Outbox;
use crate::rules::staging::Pending;
use crate::state::machine::StateMachine;
use crate::state::sweep::OrderFilter;
use crate::state::tick::TickTable;
use crate::table::NONE;
use lockstep_record::command::ArchivedRetireInstrument;
use lockstep_record::event::{CancelReason, EventSink, Refusal};
use lockstep_record::{InstrumentId, Locate, Record, SessionId};

impl StateMachine {
    pub(crate) fn retire_instrument<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedRetireInstrument,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = self.locate(body.instrument.to_native());
        let filter = self.check_retire(body, &self.nothing_pending())?;
        self.instruments.get_mut(id).retired = true;
        for session in (1..self.sessions.id_end()).map(SessionId) {
            self.cancel_all(session, &filter, CancelReason::Supervisory, out);
        }
        self.end_instrument(id, out);
        Ok(())
    }

    /// Returns the filter that selects the instrument's orders.
    pub(crate) fn check_retire(
        &self,
        body: &ArchivedRetireInstrument,
        pending: &Pending,
    ) -> Result<OrderFilter, Refusal> {
        let id = self.locate(body.instrument.to_native());
        if !self.has_live_instrument(InstrumentId(body.instrument.to_native()), pending) {
            return Err(Refusal::Undefined);
        }
        let filter = OrderFilter {
            firm: None,
            instrument: Some(id),
            side: None,
            group_id: None,
        };
        if !self.day.open && self.is_any_live(&filter) {
            // No stream could report the cancels.
            return Err(Refusal::NoDay);
        }
        Ok(filter)
    }

    fn is_any_live(&self, filter: &OrderFilter) -> bool {
        self.sessions.defined().any(|id| {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                if self.matches_filter(slot, filter) {
                    return true;
                }
                slot = self.details[slot as usize].next;
            }
            false
        })
    }

    /// Removes retired instruments when a new day begins. Their positions are purged afterwards.
    pub(crate) fn remove_retired(&mut self) {
        let mut any = false;
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.get(id).retired {
                self.remove_directory_entry(id);
                self.instruments.undefine(id);
                *self.ticks.get_mut(id) = TickTable::default();
                any = true;
            }
        }
        if !any {
            return;
        }
        self.instruments.rebuild_symbols();
    }
}
