//! User reference numbers after a wrap-around, when a live order may hold a number that is new again.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::table::NONE;
use lockstep_record::event::{EventSink, RejectReason};

impl StateMachine {
    /// Returns whether a request with this number is new, and not a resent one.
    pub(crate) fn is_new_number(&self, owner: u32, number: u32) -> bool {
        let may_wrap = self.calendar.never_closes();
        self.sessions.channel(owner).is_new(number, may_wrap)
    }

    /// Returns whether a new order may have a number that was possibly used before. If not, the
    /// request is complete: it was resent and is ignored, or it is rejected because a live order
    /// has the number.
    #[cold]
    #[inline(never)]
    pub(crate) fn admit_reused_number<S: EventSink>(
        &mut self,
        owner: u32,
        number: u32,
        client_order_id: &[u8; 14],
        out: &mut Outbox<'_, S>,
    ) -> bool {
        if !self.is_new_number(owner, number) {
            self.counters.silent += 1;
            return false;
        }
        let is_free = self.pool.find(owner, number) == NONE;
        if !is_free {
            // Consumed, so that a resent copy is ignored even if the live order has ended by then.
            self.sessions.consume(owner, number);
            let reason = RejectReason::UserRefInUse;
            self.reject(owner, number, reason, *client_order_id, out);
        }
        is_free
    }

    /// Like [`Self::admit_reused_number`], and consumes the number.
    #[cold]
    #[inline(never)]
    pub(crate) fn consume_reused_number<S: EventSink>(
        &mut self,
        owner: u32,
        number: u32,
        client_order_id: &[u8; 14],
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let may = self.admit_reused_number(owner, number, client_order_id, out);
        if may {
            self.sessions.consume(owner, number);
        }
        may
    }

    /// A number with which an owner can enter its next order; 0 if the channel has none left.
    ///
    /// The distance from the last number doubles while live orders hold the candidates, so that a
    /// million consecutive ones cost 20 lookups. If all candidates are held, it is the last one.
    pub(crate) fn next_number(&self, owner: u32) -> u32 {
        let last = self.sessions.channel(owner).last;
        let mut next = 0;
        for shift in 0..30 {
            let number = last.wrapping_add(1 << shift);
            if self.is_new_number(owner, number) {
                next = number;
                if self.pool.find(owner, number) == NONE {
                    break;
                }
            }
        }
        next
    }
}
