//! The oracle's stop orders. It checks every stop after each trade.

use crate::oracle::*;
use lockstep_record::ouch::OrderDisplay;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Stop {
    /// The current trigger price.
    price: i64,
    /// For a trailing stop, the distance from the best trade price; 0 = it does not trail.
    offset: i64,
    /// Triggered, but not yet activated.
    triggered: bool,
}

impl Stop {
    /// Of the stops on one side, the one with the lowest distance triggers first.
    pub(crate) fn distance(&self, buy: bool) -> i64 {
        if buy { self.price } else { -self.price }
    }

    pub(super) fn is_reached(&self, buy: bool, traded: i64) -> bool {
        if buy { traded >= self.price } else { traded <= self.price }
    }

    fn follow(&mut self, buy: bool, traded: i64) {
        if self.offset != 0 {
            self.price = if buy { self.price.min(traded + self.offset) } else { self.price.max(traded - self.offset) };
        }
    }

    /// Returns whether the stop is valid on a grid. A trailing stop's trigger may be beyond the range, away from the
    /// market.
    pub(crate) fn fits(&self, buy: bool, grid: &Instrument) -> bool {
        let followed = self.followed(buy);
        let is_on_tick = self.price % grid.tick_size == 0 && followed % grid.tick_size == 0;
        is_on_tick && self.price.max(followed) >= grid.lowest() && self.price.min(followed) <= grid.highest()
    }

    fn followed(&self, buy: bool) -> i64 {
        if buy { self.price - self.offset } else { self.price + self.offset }
    }

    /// A trailing stop that has followed the price `broken` follows `restored` instead.
    pub(crate) fn restart(&mut self, buy: bool, broken: i64, restored: i64) {
        if self.offset != 0 && self.followed(buy) == broken {
            self.price += restored - broken;
        }
    }

    /// A replacement without stop options inherits the original's current trigger.
    pub(super) fn replacement_options(&self, instrument: &Instrument, values: &mut BTreeMap<u16, Vec<u8>>) {
        if instrument.has_price(self.price) {
            values.insert(200, self.price.to_le_bytes().to_vec());
        }
        values.insert(201, vec![if self.offset == 0 { b'S' } else { b'T' }]);
        if self.offset != 0 {
            values.insert(202, (self.offset as i32).to_le_bytes().to_vec());
        }
    }
}

fn offset(options: &Read) -> i64 {
    i64::from(options.integer(202) as u32 as i32)
}

/// The trigger price. Zero is one only if the instrument can trade at zero.
fn trigger(instrument: &Instrument, options: &Read) -> Option<i64> {
    let price = options.values.contains_key(&200).then(|| options.integer(200).cast_signed());
    price.filter(|price| *price != 0 || instrument.price_min.is_some())
}

/// Returns the kind of stop. A trigger price without a kind means `S`.
pub(crate) fn kind(options: &Read) -> u8 {
    let without = if options.integer(200) == 0 { b'N' } else { b'S' };
    options.letter(201, without)
}

impl Oracle {
    pub(super) fn stop_is_right(&self, terms: &Terms, options: &Read) -> bool {
        let instrument = &self.instruments[&terms.instrument];
        let price = trigger(instrument, options);
        let offset = offset(options);
        let tick = instrument.tick_size;
        let price_max = self.feature_for("price_max", terms.instrument).cast_signed();
        let legal = price.is_some_and(|price| instrument.has_price(price) && price <= price_max);
        match kind(options) {
            b'N' => offset == 0 && price.is_none_or(|price| price == 0 && options.values.contains_key(&201)),
            _ if terms.time_in_force == b'3' => false,
            b'S' => legal && offset == 0,
            _ => {
                let begins = legal || (price.is_none() && instrument.last.is_some());
                begins && offset > 0 && offset % tick == 0
            }
        }
    }

    /// Returns the stop of an order with valid options.
    pub(crate) fn stop_of(&self, terms: &Terms, options: &Read) -> Option<Stop> {
        let buy = is_buy(terms.side);
        let last = self.instruments[&terms.instrument].last;
        let far = if buy { i64::MAX } else { i64::MIN };
        let given = trigger(&self.instruments[&terms.instrument], options);
        let mut stop = Stop { price: given.unwrap_or(far), offset: 0, triggered: false };
        match kind(options) {
            b'N' => return None,
            b'S' => {}
            _ => {
                stop.offset = offset(options);
                if let Some(last) = last {
                    stop.follow(buy, last);
                }
            }
        }
        Some(stop)
    }

    /// Executes an accepted order, or holds it if it is an untriggered stop.
    pub(super) fn act_or_wait(&mut self, mut order: Order, minimum: u32) {
        if let Some(stop) = order.stop {
            let last = self.instruments[&order.terms.instrument].last;
            let reached = last.is_some_and(|last| stop.is_reached(is_buy(order.terms.side), last));
            if !reached || self.fault == Fault::ReachedStopWaits {
                self.rest(order);
                return;
            }
        }
        order.stop = None;
        if order.peg.is_some() {
            return self.place_peg(order);
        }
        self.trade(order, minimum);
    }

    /// Sets the last price, moves trailing stops and triggers the stops that it reaches: buys
    /// first, then by trigger distance, then by order reference.
    pub(crate) fn printed(&mut self, instrument: u32, traded: i64) {
        let is_lost = self.fault == Fault::ZeroIsNoPrice && traded == 0;
        self.instruments.get_mut(&instrument).unwrap().last = (!is_lost).then_some(traded);
        for order in &mut self.orders {
            let buy = is_buy(order.terms.side);
            let Some(stop) = order.stop.as_mut() else {
                continue;
            };
            if order.terms.instrument != instrument || stop.triggered {
                continue;
            }
            match self.fault {
                Fault::TrailingStaysBehind => {}
                Fault::TrailingGoesBack if stop.offset != 0 => {
                    let behind = if buy { stop.offset } else { -stop.offset };
                    stop.price = traded + behind;
                }
                _ => stop.follow(buy, traded),
            }
        }
        self.trigger_reached(instrument);
    }

    /// Returns whether an order is an untriggered stop that the last trade price reaches.
    fn is_due(&self, order: &Order) -> bool {
        let last = self.instruments[&order.terms.instrument].last;
        order.stop.is_some_and(|stop| {
            let late = self.fault == Fault::StopBeyondItsPrice && last == Some(stop.price);
            !stop.triggered && last.is_some_and(|last| stop.is_reached(is_buy(order.terms.side), last)) && !late
        })
    }

    /// Triggers the stops that the last trade price reaches, up to the per-record limit. Returns
    /// whether it triggered any.
    fn trigger_reached(&mut self, instrument: u32) -> bool {
        let mut reached = Vec::new();
        for (at, order) in self.orders.iter().enumerate() {
            if order.terms.instrument == instrument && self.is_due(order) {
                let buy = is_buy(order.terms.side);
                let price = order.stop.unwrap().price;
                let distance = if buy { price } else { -price };
                reached.push((!buy, distance, order.terms.order_reference, at));
            }
        }
        reached.sort_unstable();
        if self.fault == Fault::StopsByReference {
            reached.sort_unstable_by_key(|(_, _, reference, _)| *reference);
        }
        if self.fault != Fault::NoBacklog {
            reached.truncate(self.feature("work_max").saturating_sub(self.triggers) as usize);
        }
        for &(_, _, reference, at) in &reached {
            self.orders[at].stop.as_mut().unwrap().triggered = true;
            self.triggered.push_back(reference);
            self.triggers += 1;
            self.work += 1;
        }
        !reached.is_empty()
    }

    /// Completes a record's effects, instrument by instrument: activates triggered stops, then
    /// matches crossing pegged orders, until nothing more is triggered.
    pub(crate) fn run_cascades(&mut self) {
        for instrument in self.instrument_ids() {
            while self.is_trading(instrument) && self.has_work_left() {
                let late = self.act_on_triggered(instrument);
                if self.instruments[&instrument].state != b'T' {
                    break;
                }
                self.match_pegs(instrument);
                if late || self.first_triggered(instrument).is_none() {
                    break;
                }
            }
        }
    }

    fn is_trading(&self, instrument: u32) -> bool {
        self.day_open && self.instruments[&instrument].state == b'T'
    }

    /// Returns whether the current record may activate another triggered stop or pegged order.
    pub(super) fn has_work_left(&self) -> bool {
        self.work < self.feature("work_max") || self.fault == Fault::NoBacklog
    }

    /// Returns whether triggered stops or crossing pegged orders wait for the next record.
    pub fn has_backlog(&self) -> bool {
        let waits = |order: &Order| {
            let instrument = order.terms.instrument;
            let is_triggered = order.stop.is_some_and(|stop| stop.triggered);
            self.is_trading(instrument)
                && (is_triggered || self.is_due(order) || (order.peg.is_some() && self.pegs_cross(instrument)))
        };
        !self.has_work_left() && self.orders.iter().any(waits)
    }

    /// Activates triggered stops in trigger order. Returns whether any remain.
    fn act_on_triggered(&mut self, instrument: u32) -> bool {
        let late = self.fault == Fault::ChainedStopsLate;
        let mut left = if late { self.triggered.len() } else { usize::MAX };
        while left > 0 && self.has_work_left() {
            if self.is_trading(instrument) && self.trigger_reached(instrument) {
                continue;
            }
            let Some(reference) = self.next_triggered(instrument) else {
                break;
            };
            left -= 1;
            let of = |order: &Order| order.terms.order_reference == reference;
            // The order can have ended already only with an injected fault.
            if let Some(at) = self.orders.iter().position(of) {
                self.work += 1;
                self.activate(at);
            }
        }
        late
    }

    /// Returns the first triggered stop of an instrument.
    fn first_triggered(&self, instrument: u32) -> Option<usize> {
        let own = |reference: &u64| {
            let of = |order: &&Order| order.terms.order_reference == *reference;
            let order = self.orders.iter().find(of);
            order.is_none_or(|order| order.terms.instrument == instrument)
        };
        self.triggered.iter().position(own)
    }

    fn next_triggered(&mut self, instrument: u32) -> Option<u64> {
        if self.instruments[&instrument].state != b'T' {
            return None;
        }
        let at = self.first_triggered(instrument)?;
        self.triggered.remove(at)
    }

    fn activate(&mut self, at: usize) {
        if self.cancel_if_expired(at) {
            return;
        }
        let mut order = self.orders.remove(at);
        order.stop = None;
        if self.fault != Fault::TriggeredKeepsReference {
            self.references += 1;
            order.terms.order_reference = self.references;
        }
        let update = PriorityUpdate {
            user_ref: order.terms.user_ref,
            price: Price(order.terms.price),
            display: OrderDisplay::from_u8(order.terms.display).unwrap(),
            order_reference: OrderReference(order.terms.order_reference),
        };
        self.emit(order.session, Message::PriorityUpdate(update));
        self.trade(order, 0);
    }

    /// At the end of the day, cancels held orders, by session and oldest reference first.
    pub(crate) fn close_waiting(&mut self) {
        let waits = |order: &&Order| order.waits() && !order.outlives_day();
        let mut waiting: Vec<(u32, u64)> =
            self.orders.iter().filter(waits).map(|order| (order.session, order.terms.order_reference)).collect();
        waiting.sort_unstable();
        for (_, reference) in waiting {
            let of = |order: &Order| order.terms.order_reference == reference;
            let at = self.orders.iter().position(of).unwrap();
            self.cancel_at(at, CancelReason::Closed);
        }
    }
}
