//! The beginning and the end of an instrument's hold on a locate (decision 0081).
//!
//! A retired instrument is closed for good and loses its orders. It is deleted when a later day begins, so that its
//! symbol and its locate identify only one instrument on any day. Its id is never used again.

use crate::book::allocation::Allocation;
use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::command::ArchivedRetireInstrument;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{InstrumentId, Locate, Record};

impl StateMachine {
    /// Gives a new instrument a locate, and clears all that an earlier holder left there.
    pub(crate) fn list_instrument<S: EventSink>(&mut self, id: InstrumentId, out: &mut Outbox<'_, S>) -> Locate {
        let locate = self.instruments.locates.choose(id);
        let locate = locate.expect("the capacity was checked");
        self.set_allocation(locate, Allocation::PriceTime, &mut || ());
        self.pegs.clear_matched_quote(locate.0);
        self.expiry.set_draining(locate, false);
        self.purge_positions_at(locate);
        self.remove_directory_entry(locate);
        self.instruments.list(id, locate);
        self.order_rules.reset_states(lockstep_rule::Scope::Instrument, locate.0);
        out.sink.listed(id, locate);
        locate
    }

    pub(crate) fn retire_instrument<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedRetireInstrument,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = self.locate(body.instrument.to_native());
        self.check_retire(body, &self.nothing_pending())?;
        self.retire(id, out);
        Ok(())
    }

    /// Closes an instrument for good. Its orders expire at once, and are removed in slices
    /// (`matching/cancels/expiry.rs`).
    pub(crate) fn retire<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        self.instruments.get_mut(id).retired = true;
        self.instruments.update_ending(id);
        self.expire_orders_of(id);
        self.end_instrument(id, out);
        self.publish_listing(id, out);
    }

    pub(crate) fn check_retire(&self, body: &ArchivedRetireInstrument, pending: &Pending) -> Result<(), Refusal> {
        let id = InstrumentId(body.instrument.to_native());
        if !self.has_live_instrument(id, pending) {
            return Err(Refusal::Undefined);
        }
        let locate = self.instruments.locate(id);
        if !self.day.open && self.instruments.is_defined(locate) && self.has_orders(locate) {
            // No stream could report the cancels.
            return Err(Refusal::NoDay);
        }
        Ok(())
    }

    /// Deletes the retired instruments when a day begins, except those that await their settlement or the removal of
    /// their orders.
    pub(crate) fn remove_retired(&mut self) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            let ahead = Locate(id.0 + PREFETCH_DISTANCE);
            if self.instruments.is_ending(ahead) {
                self.instruments.warm_for_deletion(ahead);
                self.directory.warm(ahead);
            }
            if !self.instruments.is_ending(id) || !self.instruments.get(id).retired {
                continue;
            }
            let has_orders = self.expiry.may_be_draining(id) && self.has_orders(id);
            if !has_orders && !self.instruments.phase(id).contract.is_unsettled() {
                self.instruments.delete(id);
                self.directory.release_currency(id);
            }
        }
        self.instruments.locates.compact();
    }
}
