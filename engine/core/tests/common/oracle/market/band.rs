//! The oracle's price band, under the feature `corrections_0_4`. It calculates in prices, where the machine uses ticks.

use super::auction::Only;
use crate::oracle::*;

const MS: u64 = 1_000_000;
const HOUR: u64 = 3_600_000 * MS;

/// The keys of a definition.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Keys {
    first_price: Option<i64>,
    notional_min: u64,
    drift_max: i64,
}

impl Keys {
    pub(crate) fn of(parts: &[(u16, Policy, Vec<u8>)]) -> Option<Self> {
        let mut keys = Self::default();
        for (tag, _, value) in parts {
            match tag {
                470 => keys.first_price = Some(i32::from_le_bytes(value[..].try_into().ok()?).into()),
                471 => keys.notional_min = u64::from_le_bytes(value[..].try_into().ok()?),
                472 => keys.drift_max = u32::from_le_bytes(value[..].try_into().ok()?).into(),
                _ => {}
            }
        }
        let is_signed = parts.iter().any(|part| part.0 == 330);
        (keys.drift_max <= 10_000 && !(is_signed && (keys.notional_min, keys.drift_max) != (0, 0))).then_some(keys)
    }
}

/// The state of a collared instrument while the feature is active.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Band {
    anchor: i64,
    anchored_at: u64,
    pub step_at: Option<u64>,
    auction_from: u64,
    /// It was halted in an auction whose price needs the operator.
    awaits_price: bool,
}

impl Instrument {
    pub(crate) fn is_collared(&self) -> bool {
        !self.widths(0).is_empty()
    }

    /// The widths of its collars around a price, in whole ticks.
    fn widths(&self, centre: i64) -> Vec<i64> {
        let it = self.parameters;
        let width = |(fraction, ticks): (u32, u32)| {
            let relative = (fraction != 0).then_some(centre * i64::from(fraction) / 10_000);
            let absolute = (ticks != 0).then_some(i64::from(ticks) * self.tick_size);
            Some(self.whole_ticks(relative.into_iter().chain(absolute).min()?))
        };
        [(it.static_collar, it.static_ticks), (it.dynamic_collar, it.dynamic_ticks)]
            .into_iter()
            .filter_map(width)
            .collect()
    }

    fn whole_ticks(&self, distance: i64) -> i64 {
        (distance / self.tick_size).max(1) * self.tick_size
    }

    fn width(&self) -> Option<i64> {
        self.band?;
        self.widths(self.reference?).into_iter().min()
    }

    /// The highest price of a bid, or the lowest of an offer.
    pub(crate) fn edge(&self, buy: bool) -> Option<i64> {
        let (reference, width) = self.reference.zip(self.width())?;
        Some(if buy { (reference + width).min(self.highest_traded()) } else { (reference - width).max(self.lowest()) })
    }

    pub(crate) fn is_within_width(&self, price: i64) -> bool {
        self.reference.zip(self.width()).is_some_and(|(reference, width)| (price - reference).abs() <= width)
    }

    pub(crate) fn is_beyond_edge(&self, buy: bool, price: i64) -> bool {
        self.edge(buy).is_some_and(|edge| if buy { price > edge } else { price < edge })
    }

    fn valid(&self, price: i64) -> i64 {
        (price - price.rem_euclid(self.tick_size)).min(self.highest_traded()).max(self.lowest())
    }

    fn drift_max(&self, anchor: i64) -> i64 {
        match self.keys.drift_max {
            0 => 5 * self.widths(anchor).into_iter().max().unwrap(),
            fraction => self.whole_ticks(anchor * fraction / 10_000),
        }
    }

    fn is_dust(&self, quantity: u64) -> bool {
        u128::from(quantity) * u128::from(self.reference.unwrap().unsigned_abs()) < self.reference_notional_min()
    }

    /// Where its band would begin.
    pub(crate) fn market_centre(&self) -> Option<i64> {
        let today = self.prices.last_price.get();
        let is_dynamic = (self.parameters.dynamic_collar, self.parameters.dynamic_ticks) != (0, 0);
        let prefers_reference = self.is_recentred || (self.is_collared() && !is_dynamic);
        if prefers_reference { self.reference.or(today) } else { today.or(self.reference) }.or(self.last)
    }

    /// Sets the reference price and the anchor.
    pub(super) fn anchor(&mut self, price: Option<i64>, now: u64) {
        self.reference = price.map(|price| self.valid(price));
        self.is_recentred = false;
        let band = self.band.get_or_insert_default();
        (band.anchor, band.anchored_at) = (self.reference.unwrap_or(0), now);
        band.awaits_price = false;
    }

    pub(crate) fn awaits_price(&self) -> bool {
        self.band.is_some_and(|band| band.awaits_price)
    }

    pub(crate) fn set_awaits_price(&mut self, awaits_price: bool) {
        if let Some(band) = &mut self.band {
            band.awaits_price = awaits_price;
        }
    }

    /// Its band after the anchor's hourly steps, and the lowest and highest reference price that it can then reach.
    fn drift(&self, now: u64) -> (Band, i64, i64) {
        let (mut band, reference) = self.band.zip(self.reference).unwrap();
        let hourly = self.whole_ticks(self.drift_max(band.anchor) / 24);
        let is_at_limit = (reference - band.anchor).abs() >= self.drift_max(band.anchor);
        while band.anchored_at + HOUR <= now {
            band.anchored_at += HOUR;
            if !is_at_limit {
                band.anchor += (reference - band.anchor).clamp(-hourly, hourly);
            }
        }
        let limit = self.drift_max(band.anchor);
        (band, reference.min(band.anchor - limit), reference.max(band.anchor + limit))
    }

    fn reference_notional_min(&self) -> u128 {
        match self.keys.notional_min {
            0 => 500 * self.limits.notional_min.unwrap_or(0).unsigned_abs(),
            least => least.into(),
        }
    }
}

impl Oracle {
    pub(crate) fn has_bands(&self) -> bool {
        self.feature("corrections_0_4") == 1
    }

    /// Whether the feature cannot be reverted.
    pub(crate) fn needs_bands(&self) -> bool {
        if self.sessions.values().any(|it| it.drop_copy == Some(b'M')) {
            return true;
        }
        let has_keys = |it: &Instrument| it.keys != Keys::default() || it.parameters.reprices;
        self.firm_defaults != (0, 0)
            || self.sessions.values().any(|it| it.is_broker)
            || self.instruments.values().any(has_keys)
    }

    /// After a definition, or a change of the feature. `centre` is the instrument's earlier `market_centre`.
    pub(crate) fn start_band(&mut self, id: u32, centre: Option<i64>) {
        let (has_bands, now) = (self.has_bands(), self.now);
        let instrument = self.instruments.get_mut(&id).unwrap();
        match instrument.band.zip(instrument.reference) {
            _ if !has_bands || !instrument.is_collared() => instrument.band = None,
            None => instrument.anchor(centre.or(instrument.keys.first_price), now),
            Some((band, reference)) => {
                instrument.reference = Some(instrument.valid(reference));
                instrument.band = Some(Band { anchor: instrument.valid(band.anchor), ..band });
            }
        }
    }

    pub(crate) fn enforce_bands(&mut self) {
        self.instrument_ids().into_iter().for_each(|id| self.enforce_band(id));
    }

    pub(crate) fn enforce_band(&mut self, id: u32) {
        if self.day_open && self.instruments[&id].state == b'T' {
            self.cancel_beyond_band(id);
        }
        self.watch_book(id);
    }

    pub(super) fn cancel_beyond_band(&mut self, id: u32) {
        for (is_hidden, buy) in [(false, true), (false, false), (true, true), (true, false)] {
            loop {
                let is_beyond = |order: &Order| {
                    let rests = order.only == Only::Any && order.stop.is_none() && order.peg.is_none();
                    (order.terms.instrument, hidden(&order.terms), is_buy(order.terms.side)) == (id, is_hidden, buy)
                        && rests
                        && self.instruments[&id].is_beyond_edge(buy, order.price())
                };
                let beyond = (0..self.orders.len()).filter(|at| is_beyond(&self.orders[*at]));
                let Some(at) = beyond.min_by_key(|at| self.orders[*at].price() * if buy { -1 } else { 1 }) else {
                    break;
                };
                self.cancel_at(at, CancelReason::MarketCollar);
                self.count_band("stranded");
            }
        }
    }

    pub(crate) fn count_band(&mut self, what: &'static str) {
        *self.band_events.entry(what).or_default() += 1;
    }

    /// The price after a step towards a side, and the displayed quantity at that price or better.
    fn step(&self, id: u32, buy: bool, counts_expired: bool) -> Option<(i64, u64)> {
        let instrument = &self.instruments[&id];
        let price = instrument.reference? + instrument.whole_ticks(instrument.width()? / 5) * if buy { 1 } else { -1 };
        Some((price, self.displayed_up_to(id, buy, price, counts_expired)))
    }

    /// The displayed quantity of a side at this price or better.
    fn displayed_up_to(&self, id: u32, buy: bool, price: i64, counts_expired: bool) -> u64 {
        let counts = |order: &&Order| {
            let is_displayed = order.only == Only::Any && !order.waits() && !hidden(&order.terms);
            (order.terms.instrument, is_buy(order.terms.side)) == (id, buy)
                && is_displayed
                && (counts_expired || !self.is_expired(order))
                && if buy { order.price() >= price } else { order.price() <= price }
        };
        self.orders.iter().filter(counts).map(|order| u64::from(order.shown())).sum()
    }

    fn needs_step(&self, id: u32) -> bool {
        let quantities = [true, false].map(|buy| self.step(id, buy, true).map(|(_, quantity)| quantity));
        match self.instruments[&id].state {
            b'V' => quantities[0].is_some(),
            b'T' => quantities.iter().any(|quantity| *quantity > Some(0)),
            _ => false,
        }
    }

    pub(crate) fn watch_book(&mut self, id: u32) {
        if self.needs_step(id) {
            let bits = mix(self.seed ^ mix(self.now) ^ u64::from(self.instruments[&id].locate));
            let at = self.now + (2_500 + ((u128::from(bits) * 5_000) >> 64) as u64) * MS;
            self.instruments.get_mut(&id).unwrap().band.as_mut().unwrap().step_at.get_or_insert(at);
        }
    }

    pub(super) fn follow_book(&mut self, id: u32) {
        self.instruments.get_mut(&id).unwrap().band.as_mut().unwrap().step_at = None;
        if self.needs_step(id) && self.takes_orders() {
            let steps = [true, false].into_iter().filter_map(|buy| self.step(id, buy, false));
            let pulls = steps.filter(|(_, quantity)| *quantity != 0 && !self.instruments[&id].is_dust(*quantity));
            if let [(price, _)] = pulls.collect::<Vec<_>>()[..] {
                self.move_reference(id, price);
                self.count_band("step");
            }
        }
        self.watch_book(id);
    }

    /// The prices at which the auction that ends `state` needs no operator, if it has such a limit.
    pub(crate) fn reachable(&self, id: u32, state: u8) -> Option<std::ops::RangeInclusive<i64>> {
        let instrument = &self.instruments[&id];
        let (low, high) = instrument.edge(false).zip(instrument.edge(true))?;
        let (_, lowest, highest) = instrument.drift(self.now);
        (self.has_0_5() && b"POL".contains(&state)).then_some(low.min(lowest)..=high.max(highest))
    }

    /// Whether the band bounds an opening or closing auction that would otherwise trade this quantity at this price.
    pub(super) fn is_dust_auction(&self, id: u32, state: u8, price: i64, quantity: u64) -> bool {
        let instrument = &self.instruments[&id];
        let is_large = u128::from(quantity) * u128::from(price.unsigned_abs()) >= instrument.reference_notional_min();
        self.reachable(id, state).is_some_and(|it| instrument.is_dust(quantity) && (it.contains(&price) || !is_large))
    }

    /// Whether this change of state must wait for the operator's price.
    pub(super) fn is_market_distant(&self, id: u32, from: u8, to: u8) -> bool {
        let Some(reachable) = self.reachable(id, from) else {
            return false;
        };
        let instrument = &self.instruments[&id];
        match self.outcome(id, from) {
            Some((price, ..)) if !reachable.contains(&price) => true,
            Some((_, quantity, ..)) if !instrument.is_dust(quantity) => false,
            _ => {
                let beyond = [(true, reachable.end() + 1), (false, reachable.start() - 1)];
                let quantities = beyond.map(|(buy, price)| self.displayed_up_to(id, buy, price, false));
                to != b'C' && quantities.into_iter().any(|quantity| quantity != 0 && !instrument.is_dust(quantity))
            }
        }
    }

    /// After an auction in a banded instrument has traded.
    pub(super) fn follow_auction(&mut self, id: u32, state: u8, price: i64, quantity: u64) {
        let instrument = self.instruments.get_mut(&id).unwrap();
        if instrument.reference.is_none() {
            instrument.anchor(Some(price), self.now);
            self.watch_book(id);
        } else if b"POL".contains(&state) && !instrument.is_dust(quantity) {
            self.move_reference(id, price);
        }
    }

    fn move_reference(&mut self, id: u32, wanted: i64) {
        let instrument = self.instruments.get_mut(&id).unwrap();
        let reference = instrument.reference.unwrap();
        let (band, lowest, highest) = instrument.drift(self.now);
        let price = wanted.clamp(lowest, highest);
        (instrument.reference, instrument.band) = (Some(price), Some(band));
        if price != wanted {
            self.count_band("drift limit");
        }
        if price != reference {
            self.watch_book(id);
        }
    }

    /// An order has traded in an instrument that may have had no reference price.
    pub(crate) fn follow_first_trade(&mut self, id: u32) {
        let instrument = self.instruments.get_mut(&id).unwrap();
        if instrument.band.is_some() && instrument.reference.is_none() && !self.prices.is_empty() {
            instrument.anchor(instrument.last, self.now);
            self.enforce_band(id);
        }
    }

    pub(super) fn defer_next_auction(&mut self, id: u32) {
        let instrument = self.instruments.get_mut(&id).unwrap();
        if let Some(band) = &mut instrument.band {
            band.auction_from = self.now + (5 * u64::from(instrument.parameters.duration_ms)).max(60_000) * MS;
        }
    }

    pub(crate) fn begin_reconnect_period(&mut self) {
        self.auctions_from = self.now + 30_000 * MS;
        for id in self.instrument_ids() {
            let instrument = self.instruments.get_mut(&id).unwrap();
            if let (b'V', Some(ms), Some((_, next))) = (instrument.state, instrument.call_ms, instrument.call_ends) {
                instrument.call_ms = Some(ms.max(1));
                let random_end_ms = instrument.parameters.random_end_ms;
                self.end_call_after(id, self.now + u64::from(ms.max(1)) * MS, random_end_ms, next);
                self.count_band("repeated");
            }
            self.postpone_call(id, self.now + 1);
        }
    }

    /// Whether an order that the band has stopped starts an auction.
    pub(crate) fn may_start_auction(&self, order: &Order, post_only: bool) -> bool {
        let instrument = &self.instruments[&order.terms.instrument];
        instrument.parameters.calls
            && instrument.band.is_none_or(|band| {
                self.now >= band.auction_from && !post_only && !instrument.is_dust(order.open.into())
            })
    }

    /// The price at which the remainder of an order beyond the edge rests, if it may. The limits apply to `order` as it
    /// was before it traded or was decremented.
    pub(crate) fn price_at_edge(&self, order: &Order) -> Option<i64> {
        let id = order.terms.instrument;
        let instrument = &self.instruments[&id];
        let buy = is_buy(order.terms.side);
        let inwards = |price: &i64| Some(price + instrument.tick_size * if buy { -1 } else { 1 });
        let prices = std::iter::successors(instrument.edge(buy), inwards);
        let mut valid =
            prices.take_while(|price| instrument.has_price(*price) && !instrument.is_above_price_max(*price));
        valid.find(|price| self.on_tick(instrument, *price)).filter(|&price| {
            (instrument.parameters.calls || instrument.parameters.reprices)
                && price.unsigned_abs() <= self.cap(order, &[])
                && !self.is_repriced_to_dust(order, price)
                && self.level_free(&Terms { price, ..order.terms.clone() }, None)
        })
    }
}

fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}
