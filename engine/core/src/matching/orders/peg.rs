//! Entry of pegged orders, which trade at prices that follow the displayed quote.
//!
//! They are never displayed, so no pegged order follows another. They are held outside the book and
//! priced only when an aggressor needs them, so a quote change costs nothing and is not reported.
//! If a quote change makes pegged orders cross each other or hidden orders, they trade after the
//! record that caused it.

use crate::book::Limit;
use crate::book::pool::NewOrder;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::OrderRequest;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::request::options::Options;
use crate::state::definition::instrument::Instrument;
use crate::state::machine::StateMachine;
use crate::state::orders::extension::Extension;
use crate::state::orders::order::Detail;
use crate::state::orders::peg::{Peg, PegKind, Quote};
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::event::{CancelReason, EventSink, RejectReason};
use lockstep_record::ouch::{display, post_only, price_type, tif};
use lockstep_record::{Locate, PartTag, Side};

impl Instrument {
    pub(crate) fn quote(&self) -> Quote {
        Quote { bid: self.book.best(Side::Buy), ask: self.book.best(Side::Sell) }
    }
}

impl StateMachine {
    /// Returns whether an order is pegged, or why it is rejected. Its price is checked as for all orders.
    pub(crate) fn check_peg(
        &self,
        request: &OrderRequest,
        options: &Options,
        tick_size: u32,
        continuous: bool,
    ) -> Result<bool, RejectReason> {
        let offset = options.peg_offset;
        // A pegged order has no price at which it could wait for an auction.
        if options.price_type != price_type::LIMIT && !continuous {
            return Err(RejectReason::PeggingNotAllowed);
        }
        if options.price_type == price_type::LIMIT {
            return if offset == 0 { Ok(false) } else { Err(RejectReason::PeggingNotAllowed) };
        }
        if PegKind::from_u8(options.price_type).is_none() {
            return Err(RejectReason::InvalidPegType);
        }
        let plain = request.display == display::HIDDEN
            && request.time_in_force != tif::IOC
            && options.post_only != post_only::YES
            && options.stop_kind() == Some(crate::matching::request::options::StopKind::None);
        if plain && offset.unsigned_abs().is_multiple_of(tick_size) {
            Ok(true)
        } else {
            Err(RejectReason::PeggingNotAllowed)
        }
    }

    /// Lets a replacement without peg options keep the original's peg, unless it is displayed or immediate.
    pub(crate) fn inherit_peg(&self, options: &mut Options, original: &Detail, tick_size: u32, plain: bool) {
        let is_given = options.has(PartTag::PRICE_TYPE) || options.has(PartTag::PEG_OFFSET);
        let index = original.extension;
        if plain || is_given || index == NONE || !self.pegs.holds(index) {
            return;
        }
        let Peg { kind, offset, .. } = *self.pegs.get(index);
        options.put(PartTag::PRICE_TYPE);
        options.put(PartTag::PEG_OFFSET);
        options.price_type = kind as u8;
        // The original offset was a multiple of the tick size, so this restores it exactly.
        options.peg_offset = offset.saturating_mul(tick_size as i32);
    }

    /// The peg of an order whose options have been checked.
    pub(crate) fn peg_of(&self, id: Locate, price: i64, options: &Options) -> Peg {
        Peg {
            kind: PegKind::from_u8(options.price_type).unwrap_or(PegKind::Primary),
            // Admission checked that the offset is a multiple of the tick size, which is below
            // 2^31.
            offset: options.peg_offset / self.instruments.get(id).tick_size as i32,
            price,
        }
    }

    /// Matches an accepted pegged order at its current price, and holds the remainder.
    #[cold]
    pub(crate) fn enter_peg<S: EventSink>(
        &mut self,
        order: &Aggressor,
        price: i64,
        detail: &Detail,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let id = order.instrument;
        let peg = self.peg_of(id, price, options);
        let side = order.admitted.side;
        // Valued before it trades, so that it counts at the price at which it was checked.
        let valuation = self.valuation(id, &order.admitted, price, 0);
        if self.expiry.is_pending && !self.clear_for_new_peg(*order, detail, &peg, out) {
            return self.cancel_remainder(order, order.open, CancelReason::WorkLimit, out);
        }
        let mut left = order.open;
        let mut executed = order.executed;
        if let Some(tick) = self.peg_tick(id, side, &peg) {
            let mut order = *order;
            order.admitted.limit = Limit::Tick(tick);
            let outcome = self.execute_peg(&order, detail, out);
            if outcome.limited {
                return self.cancel_remainder(&order, outcome.left, CancelReason::WorkLimit, out);
            }
            left = outcome.left;
            executed += outcome.traded;
        }
        if left.is_zero() {
            return;
        }
        let new =
            NewOrder { owner: order.owner, number: order.number, open: left, executed, hidden: order.admitted.hidden };
        let book = &self.instruments.get(id).book;
        let slot = self.pool.hold(book, side, &new);
        self.details[slot as usize] = *detail;
        let session = owner_session(order.owner);
        self.sessions.link(&mut self.details, session, id, slot);
        let extension = Extension { valuation, ..Extension::NONE };
        let index = self.extensions.add(extension, slot);
        self.extensions.deadlines.add(slot, order.admitted.deadline, &self.details);
        self.details[slot as usize].extension = index;
        self.pegs.hold(index, id.0, side, peg, slot, detail.reference);
        self.rank_peg(index, id);
        if self.extensions.first.is_kept {
            self.record_initial_quantity(slot);
        }
        self.risk.reserve(self.tracked(slot), left);
    }

    /// Executes a pegged order whose limit is its current price.
    #[inline(always)]
    pub(crate) fn execute_peg<S: EventSink>(
        &mut self,
        order: &Aggressor,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> Outcome {
        if self.instruments.get(order.instrument).collared {
            return self.execute_in_band(order, self.band(order.instrument), None, detail, out);
        }
        self.execute(order, None, detail, out)
    }

    /// Ranks a pegged order. It must have the highest reference of all pegged orders of its instrument.
    pub(crate) fn rank_peg(&mut self, index: u32, id: Locate) {
        let limit = self.peg_limit(id, self.pegs.get(index));
        self.pegs.rank(index, limit);
    }
}
