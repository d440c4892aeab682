//! The oracle's auctions, collars and daily prices. It finds the auction price by trying every
//! price.

use crate::oracle::*;
use lockstep_record::Quantity;

/// The result of an auction: price, matched quantity, imbalance at that price, and imbalance side.
pub type Outcome = (i64, u64, u64, u8);

/// The auctions for which an auction-only order is eligible.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Only {
    Any,
    Call,
    Close,
}

pub(crate) fn accumulates(state: u8) -> bool {
    b"POVL".contains(&state)
}

pub(super) fn is_call(state: u8) -> bool {
    b"OVL".contains(&state)
}

fn cross_type(state: u8) -> u8 {
    match state {
        b'L' => b'C',
        b'V' | b'H' => b'H',
        _ => b'O',
    }
}

impl Oracle {
    /// Orders that participate in the uncrossing at the end of a state.
    pub(crate) fn participates(&self, id: u32, state: u8, order: &Order) -> bool {
        let own = order.terms.instrument == id && !order.waits();
        own && (order.only != Only::Close || state == b'L')
    }

    /// The quantity on one side that is executable at a price.
    fn executable_at(&self, id: u32, state: u8, buy: bool, price: i64) -> u64 {
        let would = |order: &&Order| {
            let limit = order.price();
            self.participates(id, state, order)
                && is_buy(order.terms.side) == buy
                && (limit >= MARKET || if buy { limit >= price } else { limit <= price })
        };
        let shares = |order: &Order| match self.fault {
            Fault::AuctionWithoutReserves => u64::from(order.shown()),
            _ => u64::from(order.open),
        };
        self.orders.iter().filter(would).map(shares).sum()
    }

    /// Returns every price between the lowest and the highest limit. If there are too many, it returns only the limits
    /// and the prices next to them, because the result cannot change in between.
    fn prices_to_try(&self, id: u32, state: u8) -> Vec<i64> {
        let tick = self.instruments[&id].tick_size;
        let limits: Vec<i64> = self
            .orders
            .iter()
            .filter(|order| self.participates(id, state, order) && order.price() < MARKET)
            .map(|order| order.price())
            .collect();
        let (Some(&low), Some(&high)) = (limits.iter().min(), limits.iter().max()) else {
            return Vec::new();
        };
        if (high - low) / tick < 200 {
            return (low..=high).step_by(tick as usize).collect();
        }
        let around = limits.iter().flat_map(|price| [price - tick, *price, price + tick]);
        let mut prices: Vec<i64> = around.filter(|price| (low..=high).contains(price)).collect();
        prices.sort_unstable();
        prices.dedup();
        prices
    }

    pub fn outcome(&self, id: u32, state: u8) -> Option<Outcome> {
        let instrument = &self.instruments[&id];
        let at = |price: i64| {
            let bids = self.executable_at(id, state, true, price);
            let asks = self.executable_at(id, state, false, price);
            (price, bids, asks)
        };
        let mut tried: Vec<_> = self.prices_to_try(id, state).into_iter().map(at).collect();
        if tried.is_empty() {
            // There are only market orders.
            tried.extend(instrument.auction_reference().map(at));
        }
        let most = tried.iter().map(|(_, b, a)| *b.min(a)).max()?;
        if most == 0 {
            return None;
        }
        tried.retain(|(_, b, a)| *b.min(a) == most);
        if self.fault != Fault::AuctionIgnoresImbalance {
            let least = tried.iter().map(|(_, b, a)| b.abs_diff(*a)).min()?;
            tried.retain(|(_, b, a)| b.abs_diff(*a) == least);
        }
        let low = tried[0];
        let high = *tried.last()?;
        let pressure = self.fault != Fault::AuctionIgnoresPressure;
        let (price, bids, asks) = if pressure && tried.iter().all(|(_, b, a)| b > a) {
            high
        } else if pressure && tried.iter().all(|(_, b, a)| b < a) {
            low
        } else {
            let tick = instrument.tick_size;
            let middle = (low.0 / tick + (high.0 / tick - low.0 / tick) / 2) * tick;
            let wanted = instrument.auction_reference().unwrap_or(middle);
            at(if self.fault == Fault::AuctionIgnoresReference { middle } else { wanted.clamp(low.0, high.0) })
        };
        let is_bounded = !b"POL".contains(&state) || self.is_dust_auction(id, state, price, bids.min(asks));
        let band = instrument.edge(false).zip(instrument.edge(true)).filter(|_| is_bounded);
        let (price, bids, asks) = band.map_or((price, bids, asks), |(low, high)| at(price.clamp(low, high)));
        let side = match bids.cmp(&asks) {
            std::cmp::Ordering::Less => b'S',
            std::cmp::Ordering::Equal => b'N',
            std::cmp::Ordering::Greater => b'B',
        };
        (bids.min(asks) != 0).then_some((price, bids.min(asks), bids.abs_diff(asks), side))
    }

    /// Returns the order that trades first on a side in an auction.
    fn first_called(&self, id: u32, state: u8, buy: bool) -> usize {
        let own = (0..self.orders.len()).filter(|at| {
            let order = &self.orders[*at];
            self.participates(id, state, order) && is_buy(order.terms.side) == buy
        });
        let first = own.min_by_key(|at| {
            let order = &self.orders[*at];
            let price = match order.price() {
                MARKET.. if self.fault == Fault::AuctionMarketLast => i64::MAX,
                MARKET.. => i64::MIN,
                price if buy => -price,
                price => price,
            };
            (price, hidden(&order.terms), order.only, *at)
        });
        first.unwrap()
    }

    pub(super) fn uncross(&mut self, id: u32, state: u8) {
        let Some((price, quantity, ..)) = self.outcome(id, state) else {
            return;
        };
        let mut left = quantity;
        while left > 0 {
            let mut pair = [true, false].map(|buy| self.first_called(id, state, buy));
            let shares = pair.iter().map(|at| u64::from(self.orders[*at].open)).min().unwrap().min(left);
            left -= shares;
            self.matches += 1;
            let [bid, ask] = pair;
            let buyer = self.orders[bid].clone();
            self.remember(ask, &buyer, shares as u32);
            let seller = self.orders[ask].clone();
            self.settle_trade(&seller, &buyer, price, shares as u32, true);
            for (at, other) in [(bid, &seller), (ask, &buyer)] {
                let order = &mut self.orders[at];
                order.open -= shares as u32;
                order.shown = order.shown.saturating_sub(shares as u32);
                if let Some(displayed) = &mut order.displayed_in_call {
                    *displayed = displayed.saturating_sub(shares as u32);
                }
                order.executed += shares as u32;
                let executed = Executed {
                    user_ref: order.terms.user_ref,
                    quantity: Quantity(shares as u32),
                    price: Price(price),
                    liquidity: cross_type(state),
                    match_number: MatchNumber(self.matches),
                };
                let session = order.session;
                self.emit_executed(session, executed, other);
            }
            pair.sort_unstable();
            for at in pair.into_iter().rev() {
                if self.orders[at].open == 0 {
                    self.orders.remove(at);
                }
            }
            self.traded(id, price, shares);
        }
        self.printed(id, price);
        let instrument = self.instruments.get_mut(&id).unwrap();
        if state == b'L' {
            instrument.prices.closing_price = OptionalPrice::some(price);
        }
        if instrument.band.is_some() {
            self.follow_auction(id, state, price, quantity);
        } else {
            instrument.reference = Some(price);
        }
        self.output.push(Output::Control(Control::Uncrossed {
            instrument: InstrumentId(id),
            price: Price(price),
            quantity,
            cross_type: cross_type(state),
            scale: self.instruments[&id].units.scale(),
        }));
    }

    /// Adds a trade to the day's prices.
    pub(crate) fn traded(&mut self, id: u32, price: i64, shares: u64) {
        if self.feature("live_prices") == 1 {
            self.live_prices.by_match.insert(self.matches, price);
        }
        self.instruments.get_mut(&id).unwrap().is_recentred = false;
        let prices = &mut self.instruments.get_mut(&id).unwrap().prices;
        prices.open_price = prices.open_price.or(OptionalPrice::some(price));
        prices.trade_count += 1;
        prices.volume += shares;
        prices.last_price = OptionalPrice::some(price);
        let high = prices.high_price.get();
        let low = prices.low_price.get();
        prices.high_price = OptionalPrice::some(high.map_or(price, |high| high.max(price)));
        prices.low_price = OptionalPrice::some(low.map_or(price, |low| low.min(price)));
    }

    /// Displays reserve orders in full, because they participate in the auction with their whole
    /// quantity.
    pub(super) fn unfold(&mut self, id: u32) {
        for order in &mut self.orders {
            if order.terms.instrument == id && order.floor != 0 && !order.waits() {
                order.displayed_in_call.get_or_insert(order.shown);
                order.shown = order.open;
            }
        }
    }

    /// Each reserve order keeps what is left of its display, or is refreshed.
    pub(crate) fn fold(&mut self, id: u32) {
        let own = |order: &&Order| order.terms.instrument == id && order.floor != 0 && !order.waits();
        let orders = self.orders.iter().filter(own);
        let mut references: Vec<_> = orders.map(|order| order.terms.order_reference).collect();
        references.sort_unstable();
        for reference in references {
            let at = self.at(reference);
            let order = &mut self.orders[at];
            let displayed = order.displayed_in_call.take().unwrap_or(order.shown);
            order.shown = displayed.min(order.open);
            let order = order.clone();
            if order.shown == 0 {
                self.refresh(at);
            } else if self.day_open && !self.is_expired(&order) {
                let restated = Restated::display(order.terms.user_ref, Quantity(order.shown), None);
                self.emit(order.session, Message::Restated(restated));
            }
        }
    }

    pub(crate) fn cancel_only(&mut self, id: u32, only: Only, reason: CancelReason) {
        for (is_hidden, buy) in [(false, true), (false, false), (true, true), (true, false)] {
            loop {
                let own = (0..self.orders.len()).filter(|at| {
                    let order = &self.orders[*at];
                    order.terms.instrument == id
                        && order.only == only
                        && hidden(&order.terms) == is_hidden
                        && is_buy(order.terms.side) == buy
                });
                let first = own.min_by_key(|at| match self.orders[*at].terms.price {
                    MARKET.. => i64::MIN,
                    price if buy => -price,
                    price => price,
                });
                let Some(at) = first else { break };
                self.cancel_at(at, reason);
            }
        }
    }

    /// Returns the worst price at which an order of a side may trade; `None`: any.
    pub(crate) fn collar(&self, id: u32, buy: bool) -> Option<i64> {
        let instrument = &self.instruments[&id];
        if instrument.band.is_some() {
            return instrument.edge(buy);
        }
        let parameters = instrument.parameters;
        let reference = instrument.reference;
        let last = instrument.prices.last_price.get().filter(|_| !instrument.is_recentred).or(reference);
        let reference = reference.or(last.filter(|_| self.is_corrected()));
        let mut bounds = Vec::new();
        for (around, width, ticks) in [
            (reference, parameters.static_collar, parameters.static_ticks),
            (last, parameters.dynamic_collar, parameters.dynamic_ticks),
        ] {
            let Some(price) = around.filter(|price| *price > instrument.lowest() - instrument.tick_size) else {
                continue;
            };
            let sign = if buy { 1 } else { -1 };
            if width != 0 {
                let least = if self.is_corrected() { instrument.tick_size } else { 0 };
                bounds.push(price + sign * least.max(price * i64::from(width) / 10_000));
            }
            if ticks != 0 {
                let ticks = i64::from(ticks) + i64::from(self.fault == Fault::CollarTicksOffByOne);
                bounds.push(price + sign * ticks * instrument.tick_size);
            }
        }
        let bounds = bounds.into_iter();
        if buy { bounds.min() } else { bounds.max() }
    }

    pub(crate) fn is_corrected(&self) -> bool {
        self.feature("corrections_0_3") == 1
    }

    /// An order has traded within the collars. A static collar without a reference price gets one.
    pub(crate) fn ensure_reference(&mut self, id: u32) {
        let is_corrected = self.is_corrected() && !self.has_bands();
        let instrument = self.instruments.get_mut(&id).unwrap();
        if is_corrected && (instrument.parameters.static_collar != 0 || instrument.parameters.static_ticks != 0) {
            instrument.reference = instrument.reference.or(instrument.prices.last_price.get());
        }
    }

    /// An order that cannot rest, or an auction, would have traded beyond `collar`. Returns whether the collar has
    /// moved.
    pub(crate) fn follow_breach(&mut self, id: u32, buy: bool, collar: i64) -> bool {
        let is_corrected = self.is_corrected() && !self.has_bands();
        let instrument = self.instruments.get_mut(&id).unwrap();
        let tick = instrument.tick_size;
        let price = if buy { collar - collar.rem_euclid(tick) } else { collar + (-collar).rem_euclid(tick) };
        let moves = is_corrected && instrument.has_price(price);
        if moves {
            instrument.reference = Some(price);
            instrument.is_recentred = true;
            self.corrected[0].update(|count| count + 1);
        }
        moves
    }

    pub(crate) fn beyond_collar(&self, id: u32, buy: bool, price: i64) -> bool {
        let collar = self.collar(id, buy);
        self.fault != Fault::CollarIgnored
            && collar.is_some_and(|collar| if buy { price > collar } else { price < collar })
    }
}
