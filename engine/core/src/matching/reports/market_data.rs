//! Reports book events: what the market may see, and nothing else (decision 0086).
//!
//! Every function here does nothing unless the sink wants book events. For the sinks of the order path that is a
//! constant, so the calls compile to nothing. Nothing here may change the state.

use crate::book::uncross::Equilibrium;
use crate::matching::reports::outbox::Outbox;
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use lockstep_record::event::{BookEvent, EventSink};
use lockstep_record::{InstrumentId, Locate, MatchNumber, OrderReference, Price, Quantity, Side};

impl StateMachine {
    /// Reports an event about a live order, if it is displayed. `event` receives its reference on the feed.
    #[inline(always)]
    pub(crate) fn publish_order<S: EventSink>(
        &self,
        slot: u32,
        out: &mut Outbox<'_, S>,
        event: impl FnOnce(OrderReference) -> BookEvent,
    ) {
        if out.sink.wants_book() && !self.displayed_of(slot).is_zero() {
            let locate = self.pool.order(slot).instrument();
            out.sink.book(locate, &event(self.display_reference(slot)));
        }
    }

    /// Reports an order that has just joined the back of its price level.
    #[inline(always)]
    pub(crate) fn publish_added<S: EventSink>(&self, slot: u32, out: &mut Outbox<'_, S>) {
        self.publish_order(slot, out, |_| BookEvent::Added(self.displayed_order(slot)));
    }

    /// Publishes the reduction of an order's displayed quantity, if there is one. Call it before the order's open
    /// quantity, including its reserve, is reduced to `open`.
    #[inline(always)]
    pub(crate) fn publish_reduced<S: EventSink>(&self, slot: u32, open: Quantity, out: &mut Outbox<'_, S>) {
        if out.sink.wants_book() && self.displayed_of(slot) > open {
            let quantity = self.displayed_of(slot) - open;
            self.publish_order(slot, out, |reference| BookEvent::Reduced { reference, quantity });
        }
    }

    /// Publishes the fills of displayed orders. Call it before the auction trades. Each order is reported once, all
    /// bids first, because the pairs and sizes of the individual trades would show which orders have a reserve.
    pub(crate) fn publish_auction<S: EventSink>(
        &self,
        id: Locate,
        state: TradingState,
        equilibrium: &Equilibrium,
        out: &mut Outbox<'_, S>,
    ) {
        if !out.sink.wants_book() {
            return;
        }
        let books = self.auction_books(id, state);
        let price = Price(self.instruments.get(id).grid().price(equilibrium.tick));
        let match_number = MatchNumber(self.last.match_number + 1);
        let quantity = equilibrium.quantity;
        for side in [Side::Buy, Side::Sell] {
            self.pool.displayed_fills(books, side, quantity, |slot, fill| {
                self.publish_order(slot, out, |reference| BookEvent::AuctionExecuted {
                    reference,
                    quantity: fill.min(self.displayed_of(slot)),
                    price,
                    match_number,
                });
            });
        }
        out.book(id, || BookEvent::Uncrossed { quantity, price, match_number, cross_type: state.cross_type() });
    }

    /// Publishes an instrument's reference data. Call it whenever they may have changed.
    pub(crate) fn publish_listing<S: EventSink>(&self, id: Locate, out: &mut Outbox<'_, S>) {
        out.book(id, || BookEvent::Listed(self.listing(id)));
    }

    pub(crate) fn publish_state<S: EventSink>(&self, id: Locate, out: &mut Outbox<'_, S>) {
        out.book(id, || BookEvent::State(self.instruments.get(id).state as u8));
    }

    /// Publishes the order limits that depend on a feature. Call it when the feature's value has changed for an
    /// instrument, or for all if that is 0.
    pub(crate) fn publish_limits<S: EventSink>(
        &self,
        feature: &Feature,
        instrument: InstrumentId,
        out: &mut Outbox<'_, S>,
    ) {
        if matches!(feature.id, FeatureId::PriceMax | FeatureId::QuantityMax) {
            self.publish_each(out, |id, out| {
                if instrument.0 == 0 || instrument == self.instruments.id(id) {
                    self.publish_listing(id, out);
                }
            });
        }
    }

    /// Reports the directory and the carried orders of a new trading session. The trading states follow with
    /// [`Self::publish_opened`], because the book of a trading instrument may be crossed until then.
    pub(crate) fn publish_books<S: EventSink>(&self, out: &mut Outbox<'_, S>) {
        self.publish_each(out, |id, out| self.publish_listing(id, out));
        self.publish_each(out, |id, out| {
            for side in [Side::Buy, Side::Sell] {
                for order in self.displayed_orders(self.instruments.id(id), side) {
                    out.sink.progress();
                    out.sink.book(id, &BookEvent::Added(order));
                }
            }
        });
    }

    pub(crate) fn publish_opened<S: EventSink>(&self, out: &mut Outbox<'_, S>) {
        self.publish_each(out, |id, out| self.publish_state(id, out));
        out.book(BookEvent::VENUE, || BookEvent::Opened);
    }

    /// Reports the directory and the trading states after a roll. Subscribers keep their books.
    pub(crate) fn publish_rolled<S: EventSink>(&self, out: &mut Outbox<'_, S>) {
        self.publish_each(out, |id, out| self.publish_listing(id, out));
        self.publish_each(out, |id, out| self.publish_state(id, out));
    }

    /// Visits the defined instruments by id.
    fn publish_each<S: EventSink>(&self, out: &mut Outbox<'_, S>, publish: impl Fn(Locate, &mut Outbox<'_, S>)) {
        if out.sink.wants_book() {
            for id in self.instruments.locates.by_id() {
                publish(id, out);
            }
        }
    }
}
