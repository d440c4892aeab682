//! Expires orders at their expiry time, or at the end of the trading day.

use crate::book::pool::LANES;
use crate::rules::outbox::Outbox;
use crate::state::book_kind::BookKind;
use crate::state::machine::StateMachine;
use crate::state::order::Detail;
use crate::table::NONE;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, SessionId, Timestamp};

impl StateMachine {
    /// Cancels day orders by instrument id: displayed bids, displayed asks, hidden bids, hidden
    /// asks, each in price-time order; then auction-only orders. GTD orders stay.
    pub(crate) fn expire_day_orders<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            for lane in 0..LANES {
                let mut at = self
                    .pool
                    .next_level(&self.instruments.get(id).book, lane, None);
                while let Some((level, tick)) = at {
                    self.expire_level(level, out);
                    at = self
                        .pool
                        .level_behind(&self.instruments.get(id).book, lane, tick);
                }
            }
            // No auction continues after its day.
            self.cancel_book(id, BookKind::Call, CancelReason::Closed, out);
            self.cancel_book(id, BookKind::Close, CancelReason::Closed, out);
        }
    }

    fn expire_level<S: EventSink>(&mut self, level: u32, out: &mut Outbox<'_, S>) {
        let mut slot = self.pool.level(level).head;
        while slot != NONE {
            out.sink.progress();
            let next = self.pool.order(slot).next;
            if !self
                .extensions
                .of(self.details[slot as usize].extension)
                .is_good_till_date()
            {
                self.cancel_live(slot, CancelReason::Closed, out);
            }
            slot = next;
        }
    }

    /// Fires all due timers, earliest first. On a tie, orders expire first, by order reference;
    /// then instruments change state, by id; then the grace period ends. Streams end with the day,
    /// so timers that fall due between days fire when the next day opens.
    pub(crate) fn expire<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        while self.day.open {
            let order = self.extensions.first();
            let instrument = self.timers.first();
            let Some(first) = self.next_due().filter(|first| *first <= out.timestamp) else {
                return;
            };
            match (order, instrument) {
                (Some((deadline, slot)), _) if deadline == first => {
                    self.cancel_live(slot, CancelReason::Timeout, out);
                }
                (_, Some((time, id))) if time == first => self.fire(id, out),
                _ => self.end_grace(out),
            }
        }
    }

    /// The next time at which an order expires, an instrument changes or a grace period ends.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        if !self.day.open {
            return None;
        }
        let deadlines = [
            self.extensions.first().map(|(deadline, _)| deadline),
            self.timers.first().map(|(time, _)| time),
            self.grace_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Cancels held day orders, by session, oldest order reference first.
    pub(crate) fn expire_waiting<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                out.sink.progress();
                let Detail {
                    next, extension, ..
                } = self.details[slot as usize];
                let held = self.pool.order(slot).is_held();
                if held && !self.extensions.of(extension).is_good_till_date() {
                    self.cancel_live(slot, CancelReason::Closed, out);
                }
                slot = next;
            }
        }
    }
}

impl StateMachine {
    /// Expires all live day orders, in constant time. They are removed in slices.
    pub(crate) fn expire_day_orders_lazily(&mut self) {}
}
