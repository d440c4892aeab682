//! Cancel Order, and the one function that removes a live order from its book.

use crate::book::pool::Order;
use crate::book::prefetcher::Bucket;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::risk::OrderRisk;
use crate::state::sessions::session::{owner, owner_ref, owner_session};
use crate::table::NONE;
use lockstep_record::command::ArchivedCancelOrder;
use lockstep_record::event::{BookEvent, CancelReason, Canceled, Event, EventSink};
use lockstep_record::{Locate, Quantity, SessionId};

impl StateMachine {
    #[inline(always)]
    pub(crate) fn cancel_order<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedCancelOrder,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let owner = owner(session, options.user_ref_idx);
        let (slot, bucket) = self.pool.find_with_bucket(owner, body.user_ref_num.to_native());
        if slot == NONE || options.faulty {
            self.counters.silent += 1;
            return;
        }
        match self.new_open(slot, Quantity(body.quantity.to_native()), out.sink) {
            Some(Quantity::ZERO) => self.cancel_found(slot, Some(bucket), CancelReason::User, out),
            Some(open) => {
                let canceled = Canceled {
                    user_ref: owner_ref(owner, self.pool.order(slot).number),
                    quantity: self.open_of(slot) - open,
                    reason: CancelReason::User,
                };
                self.lower(slot, open, out);
                out.deliver(&mut self.sessions, session, Event::Canceled(&canceled));
            }
            None => self.counters.silent += 1,
        }
    }

    /// Reduces a live order to `open`. The reserve is reduced first, and the order keeps its
    /// priority.
    #[inline(always)]
    pub(crate) fn lower<S: EventSink>(&mut self, slot: u32, open: Quantity, out: &mut Outbox<'_, S>) {
        self.publish_reduced(slot, open, out);
        self.risk.resize(self.tracked(slot), self.open_of(slot) - open);
        if self.extensions.first.is_kept {
            // The migration may not have reached this order yet.
            let first = self.initial_quantity(slot);
            self.extensions.first.set(slot, first);
        }
        let shown = self.pool.order(slot).open;
        let extension = self.details[slot as usize].extension;
        if extension != NONE {
            self.extensions.lower(extension, shown, open);
        }
        if open >= shown {
            return;
        }
        if self.pool.order(slot).is_held() {
            self.pool.reduce_held(slot, open);
        } else {
            self.pool.reduce(slot, open);
        }
    }

    /// The open quantity if the total of the replace chain becomes `total`. `None` if that is not a
    /// reduction or not a multiple of the lot size. An expired order has none left, and neither has one that may not
    /// be so small. `sink` is told if an order rule decides that.
    #[inline(always)]
    pub(crate) fn new_open(&mut self, slot: u32, total: Quantity, sink: &mut impl EventSink) -> Option<Quantity> {
        let order = self.pool.order(slot);
        if total <= order.executed || self.is_expired(slot) {
            return Some(Quantity::ZERO);
        }
        let open = total - order.executed;
        let lot = self.instruments.get(order.instrument()).lot_size;
        if open >= self.open_of(slot) || !total.is_multiple_of(lot) {
            return None;
        }
        let too_far = (self.features.reduced_percent_min != 0 && self.is_reduced_too_far(slot, total))
            || (self.features.checks_changed_orders() && self.is_reduction_refused(slot, total, sink));
        Some(if too_far { Quantity::ZERO } else { open })
    }

    /// Cancels the open quantity of a live order and reports it.
    #[inline(always)]
    pub(crate) fn cancel_live<S: EventSink>(&mut self, slot: u32, reason: CancelReason, out: &mut Outbox<'_, S>) {
        self.cancel_found(slot, None, reason, out);
    }

    /// Cancels a live order. Passing the index bucket in which it was just found saves a lookup.
    #[inline(always)]
    fn cancel_found<S: EventSink>(
        &mut self,
        slot: u32,
        bucket: Option<Bucket>,
        mut reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        if self.expiry.is_pending {
            // The expiry came first.
            reason = self.expiry_reason(slot).unwrap_or(reason);
        }
        self.remove_and_report(slot, bucket, reason, out);
    }

    /// Cancels a live order with exactly this reason.
    #[inline(always)]
    pub(super) fn remove_and_report<S: EventSink>(
        &mut self,
        slot: u32,
        bucket: Option<Bucket>,
        reason: CancelReason,
        out: &mut Outbox<'_, S>,
    ) {
        self.publish_order(slot, out, BookEvent::Deleted);
        let quantity = self.open_of(slot);
        let counted = self.count_out(slot);
        let order = self.take_out(slot, bucket);
        let user_ref = owner_ref(order.owner, order.number);
        let canceled = Canceled { user_ref, quantity, reason };
        out.deliver(&mut self.sessions, owner_session(order.owner), Event::Canceled(&canceled));
        self.risk.release(counted, quantity);
    }

    /// The order's contribution to the risk totals, if they are tracked. Prefetches the firm's
    /// position, so that the caller can subtract the contribution later without a cache miss.
    #[inline(always)]
    fn count_out(&self, slot: u32) -> Option<OrderRisk> {
        let counted = self.tracked(slot)?;
        self.risk.positions.warm(counted.firm, counted.instrument);
        Some(counted)
    }

    /// Removes a live order from its book or holding structure and from its session's list, and
    /// frees its extension. If it is displayed, the caller reports the book event.
    #[inline(always)]
    pub(crate) fn remove_live(&mut self, slot: u32) -> Order {
        let open = self.open_of(slot);
        let counted = self.count_out(slot);
        let order = self.take_out(slot, None);
        self.risk.release(counted, open);
        order
    }

    /// Like `remove_live`, but does not update the risk totals.
    #[inline(always)]
    fn take_out(&mut self, slot: u32, bucket: Option<Bucket>) -> Order {
        let order = self.pool.order(slot);
        let instrument = order.instrument();
        let book_kind = order.book_kind();
        let order = if order.is_held() {
            self.remove_waiting(slot)
        } else {
            let book = self.instruments.book_mut(instrument, book_kind);
            match bucket {
                Some(bucket) => self.pool.remove_at(book, slot, bucket),
                None => self.pool.remove(book, slot),
            }
        };
        let session = owner_session(order.owner);
        self.sessions.unlink(&mut self.details, session, instrument, slot);
        let detail = &mut self.details[slot as usize];
        if detail.extension != NONE {
            if self.pegs.holds(detail.extension) {
                self.pegs.remove(detail.extension);
            }
            self.extensions.remove(detail.extension, instrument);
            detail.extension = NONE;
        }
        self.extensions.deadlines.leave(slot, &self.details);
        self.touch(instrument);
        order
    }

    /// Removes a held order. The caller removes it from its session's list and frees its extension.
    #[cold]
    pub(crate) fn remove_waiting(&mut self, slot: u32) -> Order {
        let order = self.pool.remove_held(slot);
        let index = self.details[slot as usize].extension;
        if self.stops.holds(index) {
            self.stops.remove(index, order.book());
        }
        order
    }

    /// Marks an instrument whose orders have changed, so that its cascade runs at the end of the
    /// record.
    #[inline(always)]
    pub(crate) fn touch(&mut self, instrument: Locate) {
        if self.has_pegs(instrument) {
            self.touched.add(instrument.0);
        }
    }
}
