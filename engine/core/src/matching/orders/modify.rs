//! Modify Order: reduces an order's quantity or changes its sell type (long, short, short exempt).
//! The order keeps its priority.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::orders::order::Detail;
use crate::state::sessions::session::{owner, owner_ref};
use crate::table::NONE;
use lockstep_record::command::ArchivedModifyOrder;
use lockstep_record::event::{CancelReason, Event, EventSink, Modified};
use lockstep_record::ouch::OrderSide;
use lockstep_record::{Quantity, SessionId};

/// Tests with real processes build a wrong release by changing the last byte in a copy of a debug binary.
static WRONG_RELEASE: [u8; 26] = *b"lockstep:ignore-modifies=0";

impl StateMachine {
    pub(crate) fn modify_order<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedModifyOrder,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let owner = owner(session, options.user_ref_idx);
        let slot = self.pool.find(owner, body.user_ref_num.to_native());
        let is_wrong_release = cfg!(debug_assertions) && core::hint::black_box(&WRONG_RELEASE).ends_with(b"1");
        if slot == NONE || options.faulty || is_wrong_release {
            self.counters.silent += 1;
            return;
        }
        let order = *self.pool.order(slot);
        let (side, changes_side) = match (self.details[slot as usize].side, OrderSide::from_u8(body.side)) {
            (OrderSide::Sell, Some(wanted @ (OrderSide::SellShortExempt | OrderSide::SellShort)))
            | (OrderSide::SellShortExempt, Some(wanted @ OrderSide::SellShort)) => (wanted, true),
            (now, Some(wanted)) if now == wanted => (wanted, false),
            _ => {
                self.counters.silent += 1;
                return;
            }
        };
        if changes_side {
            // A pending cancel of the new sell type would select the order, although its cursor may have passed it.
            let modified = Detail { side, ..self.details[slot as usize] };
            if let Some(reason) = self.pending_cancels.reason_for(session, order.instrument(), &modified) {
                return self.cancel_live(slot, reason, out);
            }
        }
        let new_open = self.new_open(slot, Quantity(body.quantity.to_native()), out.sink);
        let is_checked = changes_side && self.features.checks_changed_orders();
        let open = new_open.unwrap_or_else(|| self.open_of(slot));
        if open.is_zero() || (is_checked && !self.admit_sell_type(slot, body.side, open, out)) {
            return self.cancel_live(slot, CancelReason::User, out);
        }
        match new_open {
            Some(open) => self.lower(slot, open, out),
            None if changes_side => {}
            None => {
                self.counters.silent += 1;
                return;
            }
        }
        let detail = &mut self.details[slot as usize];
        let order_counts = &mut self.sessions.order_counts;
        order_counts.leave(session, order.instrument(), detail);
        detail.side = side;
        order_counts.enter(session, order.instrument(), detail);
        let modified = Modified { user_ref: owner_ref(owner, order.number), side, quantity: self.open_of(slot) };
        out.deliver(&mut self.sessions, session, Event::Modified(&modified));
    }
}
