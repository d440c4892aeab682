//! Stop orders: validates them, holds them, and activates them once they trigger.
//!
//! A trade triggers stops. They activate after the record that triggered them and before the next
//! record, in trigger order. Stops that they trigger in turn are appended to the same queue, so
//! there is no recursion. The work limit spreads a long cascade over several records (`matching/execution/cascade.rs`).

use crate::book::Limit;
use crate::book::pool::{NewOrder, Order};
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::{Admitted, OrderRequest};
use crate::matching::request::aggressor::Aggressor;
use crate::matching::request::options::{Options, StopKind};
use crate::state::definition::instrument::Instrument;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::orders::extension::Extension;
use crate::state::orders::order::Detail;
use crate::state::orders::stop::{Trigger, Waiting};
use crate::state::sessions::session::{owner_ref, owner_session};
use crate::table::NONE;
use lockstep_record::event::{Event, EventSink, PriorityUpdate, RejectReason};
use lockstep_record::ouch::{post_only, stop_kind, tif};
use lockstep_record::{Locate, OrderReference, PartTag, Price, Quantity, Side, Timestamp};

impl Instrument {
    /// A trigger or trade price as the stop trees store it; 0 = none.
    fn stop_height(&self, price: Option<i64>) -> u32 {
        // The height of a valid price has at most 31 bits.
        price.map_or(0, |price| self.grid().height(price) as u32)
    }

    /// The last trade price as the stop trees store it.
    pub(crate) fn last_height(&self) -> u32 {
        self.stop_height(self.last_price.get())
    }
}

impl StateMachine {
    /// Returns whether an order has to wait for a trigger, or why it is rejected.
    pub(crate) fn check_stop(
        &self,
        instrument: &Instrument,
        request: &OrderRequest,
        options: &Options,
    ) -> Result<bool, RejectReason> {
        let price = options.trigger_price(instrument.grid());
        let offset = options.trail_offset;
        let legal = price.is_some_and(|price| self.is_valid_price(instrument, price));
        let kind = options.stop_kind().unwrap_or(StopKind::None);
        let right = match kind {
            // Without StopKind, a StopPrice of zero could mean a stop at that price or no stop.
            StopKind::None if price.is_some() && !options.has(PartTag::STOP_KIND) => false,
            StopKind::None => options.stop_price == 0 && offset == 0,
            StopKind::Fixed => legal && offset == 0,
            StopKind::Trailing => {
                let starts = legal || (price.is_none() && instrument.last_price.get().is_some());
                starts && offset > 0 && offset.unsigned_abs().is_multiple_of(instrument.tick_size)
            }
        };
        let stop = kind != StopKind::None;
        if right && !(stop && request.time_in_force == tif::IOC) { Ok(stop) } else { Err(RejectReason::InvalidPrice) }
    }

    /// The trigger of a stop order. Its options must have been checked.
    fn trigger_of(&self, id: Locate, side: Side, options: &Options) -> Trigger {
        let instrument = self.instruments.get(id);
        let last = instrument.last_height();
        let price = instrument.stop_height(options.trigger_price(instrument.grid()));
        match options.stop_kind() {
            Some(StopKind::Trailing) => Trigger::trailing(side, options.trail_offset.unsigned_abs(), price, last),
            _ => Trigger::fixed(side, price),
        }
    }

    pub(crate) fn is_reached(&self, id: Locate, side: Side, options: &Options) -> bool {
        self.trigger_of(id, side, options).is_reached(side, self.instruments.get(id).last_height())
    }

    /// Returns whether a trade at this tick would trigger a new stop order.
    pub(crate) fn triggers_at(&self, id: Locate, side: Side, options: &Options, tick: u32) -> bool {
        let instrument = self.instruments.get(id);
        let height = instrument.stop_height(Some(instrument.grid().price(tick)));
        self.trigger_of(id, side, options).is_reached(side, height)
    }

    #[cold]
    pub(crate) fn hold_stop(&mut self, order: &Aggressor, price: i64, detail: &Detail, options: &Options) {
        let Admitted { side, hidden, deadline, max_floor, random_reserves, .. } = order.admitted;
        let trigger = self.trigger_of(order.instrument, side, options);
        let new =
            NewOrder { owner: order.owner, number: order.number, open: order.open, executed: order.executed, hidden };
        let book = &self.instruments.get(order.instrument).book;
        let slot = self.pool.hold(book, side, &new);
        self.details[slot as usize] = *detail;
        let session = owner_session(order.owner);
        self.sessions.link(&mut self.details, session, order.instrument, slot);
        let extension = Extension {
            max_floor,
            random: random_reserves,
            valuation: self.valuation(order.instrument, &order.admitted, price, options.stop_price),
            ..Extension::NONE
        };
        let reference = detail.reference;
        let index = self.extensions.add(extension, slot);
        self.extensions.deadlines.add(slot, deadline, &self.details);
        self.details[slot as usize].extension = index;
        let waiting = Waiting { slot, reference, price, side };
        self.stops.add(index, order.instrument.0, trigger, waiting);
        if self.extensions.first.is_kept {
            self.record_initial_quantity(slot);
        }
        self.risk.reserve(self.tracked(slot), order.open);
    }

    /// Triggers the stops that a trade at this price reaches, but at most `work_max` in one record. The others keep
    /// waiting, and `run_cascade` triggers them later if the last trade price still reaches them.
    pub(crate) fn trigger_stops(&mut self, instrument: Locate, price: i64) {
        let price = self.instruments.get(instrument).stop_height(Some(price));
        let count_max = self.features.work_max.saturating_sub(self.work.triggered);
        let count = self.stops.traded(instrument.0, price, count_max);
        self.work.triggered += count;
        self.work.done += count;
    }

    /// Turns a triggered stop into a normal order with a new order reference.
    pub(crate) fn activate_stop<S: EventSink>(&mut self, index: u32, instrument: Locate, out: &mut Outbox<'_, S>) {
        let Waiting { slot, price, .. } = *self.stops.get(index);
        if self.cancel_if_pending(slot, out) {
            return;
        }
        let mut detail = self.details[slot as usize];
        let extension = *self.extensions.get(detail.extension);
        let deadline = self.deadline_at(slot);
        let client_order_id = self.client_order_id_of(slot);
        let order = self.remove_live(slot);
        self.last.reference += 1;
        detail.reference = self.last.reference;
        detail.extension = NONE;
        let update = PriorityUpdate {
            user_ref: owner_ref(order.owner, order.number),
            price: Price(price),
            display: detail.display,
            order_reference: OrderReference(detail.reference),
        };
        let session = owner_session(order.owner);
        out.deliver(&mut self.sessions, session, Event::PriorityUpdate(&update));
        let mut aggressor = self.aggressor_from_held(instrument, &order, &detail, &extension, price);
        aggressor.admitted.deadline = deadline;
        self.trade_and_rest(&aggressor, &detail, out);
        if !client_order_id.is_none() {
            self.store_client_order_id(order.owner, order.number, client_order_id.as_bytes());
        }
    }

    /// Builds the aggressor for the remaining quantity of a held order.
    pub(crate) fn aggressor_from_held(
        &self,
        instrument: Locate,
        order: &Order,
        detail: &Detail,
        extension: &Extension,
        price: i64,
    ) -> Aggressor {
        Aggressor {
            instrument,
            owner: order.owner,
            number: order.number,
            admitted: self.readmitted(instrument, order, detail, extension, price),
            open: order.open,
            executed: order.executed,
            min_quantity: Quantity::ZERO,
            self_trade: self.self_trade_of(order.owner, detail.options.self_trade()),
        }
    }

    /// Rebuilds the admission result of a held order, without its trigger and deadline. A stop is never IOC and
    /// has no minimum quantity.
    fn readmitted(
        &self,
        instrument: Locate,
        order: &Order,
        detail: &Detail,
        extension: &Extension,
        price: i64,
    ) -> Admitted {
        let market = Price(price).is_market();
        let tick = self.instruments.get(instrument).grid().tick(price);
        Admitted {
            side: order.side(),
            limit: if market { Limit::Market } else { Limit::Tick(tick) },
            rests_at: (!market).then_some(tick),
            hidden: order.is_hidden(),
            // Stops activate only in continuous trading.
            book: BookKind::Continuous,
            takes: true,
            post_only: detail.options.post_only() == post_only::YES,
            deadline: Timestamp(0),
            max_floor: extension.max_floor,
            random_reserves: extension.random,
            stop: false,
            peg: false,
        }
    }

    /// If the original is a held stop, a replacement without stop options inherits its current
    /// trigger.
    pub(crate) fn inherit_stop(&self, options: &mut Options, original: &Detail, time_in_force: u8) {
        let index = original.extension;
        if index == NONE || !self.stops.holds(index) || options.has_stop_option() || time_in_force == tif::IOC {
            return;
        }
        let trigger = self.stops.trigger(index);
        let waiting = self.stops.get(index);
        let grid = self.instruments.get(self.pool.order(waiting.slot).instrument()).grid();
        let price = grid.price(0) + i64::from(trigger.price(waiting.side));
        if grid.contains(price) {
            options.put(PartTag::STOP_PRICE);
            options.stop_price = price;
        }
        options.put(PartTag::STOP_KIND);
        options.stop_kind = stop_kind::FIXED;
        if trigger.is_trailing() {
            options.stop_kind = stop_kind::TRAILING;
            options.put(PartTag::TRAIL_OFFSET);
            options.trail_offset = trigger.distance() as i32;
        }
    }
}
