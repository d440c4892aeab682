//! Queries about one live order: its open quantity, its price, and its contribution to the risk
//! totals.

use crate::book::take::Limit;
use crate::state::cancels::pending_cancels::PendingCancel;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::orders::peg::{Peg, PegInputs, PricedPeg};
use crate::state::risk::OrderRisk;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::OrderReference;
use lockstep_record::Price;
use lockstep_record::Side;
use lockstep_record::Timestamp;
use lockstep_record::{ClientOrderId, Locate, Quantity, SessionId};

impl StateMachine {
    /// Open quantity of a live order, including its reserve.
    #[inline(always)]
    pub(crate) fn open_of(&self, slot: u32) -> Quantity {
        let extension = self.details[slot as usize].extension;
        self.pool.order(slot).open + self.extensions.of(extension).reserve
    }

    /// The quantity of a live order that the market sees; 0 for hidden, held and auction-only orders.
    #[inline(always)]
    pub(crate) fn displayed_of(&self, slot: u32) -> Quantity {
        let order = self.pool.order(slot);
        if order.is_hidden() || order.is_held() || order.book_kind() != BookKind::Continuous {
            return Quantity::ZERO;
        }
        let extension = self.details[slot as usize].extension;
        order.open - self.extensions.of(extension).exposed
    }

    /// The reference under which the market sees a live order.
    #[inline(always)]
    pub(crate) fn display_reference(&self, slot: u32) -> OrderReference {
        self.extensions.display_reference(&self.details[slot as usize])
    }

    /// The option LongClOrdID of a live order.
    pub(crate) fn client_order_id_of(&self, slot: u32) -> ClientOrderId {
        self.client_order_ids.get(slot, self.details[slot as usize].reference)
    }

    /// Stores the option LongClOrdID of an order, if the order is still live. Call it after the order has been matched.
    #[inline(never)]
    pub(crate) fn store_client_order_id(&mut self, owner: u32, number: u32, id: &[u8]) {
        debug_assert!(self.features.corrections_0_4, "the image would omit the id");
        let slot = self.pool.find(owner, number);
        if slot != NONE {
            let id = ClientOrderId::new(id).expect("the option's length was checked");
            self.client_order_ids.set(slot, self.details[slot as usize].reference, id);
        }
    }

    /// When a live order expires; 0 = it has no expiry time.
    #[inline(always)]
    pub(crate) fn deadline_at(&self, slot: u32) -> Timestamp {
        if self.details[slot as usize].has_deadline() { self.extensions.deadlines.of(slot) } else { Timestamp(0) }
    }

    /// Price of a live order: the price at which it rests, or else the price with which it was entered.
    pub(crate) fn price_of(&self, slot: u32) -> i64 {
        let order = self.pool.order(slot);
        if order.is_held() {
            return self.limit_of(slot);
        }
        if order.book_kind() != BookKind::Continuous && self.pool.is_at_market(order) {
            return Price::market(self.directory.get(order.instrument()).data.scale).0;
        }
        self.instruments.get(order.instrument()).grid().price(self.pool.tick(order))
    }

    /// The price with which a live order was entered.
    pub(crate) fn limit_of(&self, slot: u32) -> i64 {
        let index = self.details[slot as usize].extension;
        if index != NONE && self.pegs.holds(index) {
            self.pegs.get(index).price
        } else if self.pool.order(slot).is_held() {
            self.stops.get(index).price
        } else {
            self.price_of(slot)
        }
    }

    /// The trade price that triggers an order, if the order waits for one.
    pub(crate) fn trigger_price(&self, slot: u32) -> Option<Price> {
        let order = self.pool.order(slot);
        let index = self.details[slot as usize].extension;
        (order.is_held() && self.stops.holds(index)).then(|| {
            let height = self.stops.trigger(index).price(order.side());
            Price(i64::from(self.instruments.get(order.instrument()).origin) + i64::from(height))
        })
    }

    /// A live order's contribution to the risk totals. An order without an extension is never held.
    #[inline(always)]
    pub(crate) fn order_risk(&self, slot: u32) -> OrderRisk {
        let order = self.pool.order(slot);
        let detail = &self.details[slot as usize];
        let instrument = order.instrument();
        let price = if detail.extension == NONE && order.book_kind() == BookKind::Continuous {
            self.instruments.get(instrument).grid().magnitude(self.pool.tick(order))
        } else if order.is_held() {
            u64::from(self.extensions.get(detail.extension).valuation)
        } else if order.book_kind() != BookKind::Continuous && self.pool.is_at_market(order) {
            0
        } else {
            self.price_of(slot).unsigned_abs()
        };
        OrderRisk { session: owner_session(order.owner), firm: detail.firm(), instrument, side: order.side(), price }
    }

    /// A live order as the methods of `risk/exposure.rs` take it.
    #[inline(always)]
    pub(crate) fn tracked(&self, slot: u32) -> Option<OrderRisk> {
        self.risk.tracked(
            #[inline(always)]
            || self.order_risk(slot),
        )
    }

    pub(crate) fn session_of(&self, slot: u32) -> SessionId {
        owner_session(self.pool.order(slot).owner)
    }

    pub(crate) fn matches_filter(&self, slot: u32, filter: &OrderFilter) -> bool {
        filter.matches(self.pool.order(slot).instrument(), &self.details[slot as usize])
    }

    pub(crate) fn is_selected_by(&self, slot: u32, cancel: &PendingCancel) -> bool {
        cancel.selects(self.session_of(slot), self.pool.order(slot).instrument(), &self.details[slot as usize])
    }

    /// The order with the highest priority on one ladder of a book.
    pub(crate) fn first_in_lane(&self, id: Locate, kind: BookKind, lane: usize) -> Option<u32> {
        let (level, _) = self.pool.next_level(self.instruments.book(id, kind), lane, None)?;
        Some(self.pool.level(level).head)
    }

    /// Returns whether an instrument has pegged orders. The venue's count is tested first, so that a venue without any
    /// does not read the instrument's entry.
    #[inline(always)]
    pub(crate) fn has_pegs(&self, id: Locate) -> bool {
        self.pegs.any() && self.pegs.any_of(id.0)
    }

    /// The current inputs for pricing one side's pegged orders.
    pub(crate) fn peg_inputs(&self, id: Locate, side: Side) -> PegInputs {
        let instrument = self.instruments.get(id);
        let inputs = PegInputs::new(side, instrument.quote(), self.tick_max(id));
        if instrument.collared { self.pegs_within_band(id, inputs) } else { inputs }
    }

    #[cold]
    #[inline(never)]
    fn pegs_within_band(&self, id: Locate, inputs: PegInputs) -> PegInputs {
        self.band(id).map_or(inputs, |band| inputs.within(band))
    }

    /// The current price of a pegged order, in ticks.
    pub(crate) fn peg_tick(&self, id: Locate, side: Side, peg: &Peg) -> Option<u32> {
        self.peg_inputs(id, side).price(peg, self.peg_limit(id, peg))
    }

    /// The pegged order with which an order of `side` would trade first, up to `limit`.
    #[cold]
    pub(crate) fn first_peg_against(&self, id: Locate, side: Side, limit: Limit) -> Option<PricedPeg> {
        let against = side.opposite();
        let first = self.pegs.first(id.0, &self.peg_inputs(id, against))?;
        limit.allows(side, first.tick).then_some(first)
    }

    /// The limit of a pegged order in ticks. `None` if it has no limit.
    pub(crate) fn peg_limit(&self, id: Locate, peg: &Peg) -> Option<u32> {
        peg.limit(self.instruments.get(id).grid())
    }
}
