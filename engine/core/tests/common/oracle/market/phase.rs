//! The oracle's trading states and schedules.

use super::auction::{Only, accumulates, is_call};
use crate::oracle::*;

const MS: u64 = 1_000_000;

/// The rules for collars and auctions in an instrument's definition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AuctionParameters {
    pub static_collar: u32,
    pub dynamic_collar: u32,
    pub static_ticks: u32,
    pub dynamic_ticks: u32,
    pub calls: bool,
    pub reprices: bool,
    pub duration_ms: u32,
    pub random_end_ms: u32,
    pub interval_ms: u32,
}

impl AuctionParameters {
    pub(crate) fn of(parts: &[(u16, Policy, Vec<u8>)]) -> Option<Self> {
        let part = |tag: u16| parts.iter().find(|part| part.0 == tag).map(|part| &part.2);
        let number = |tag: u16, most: u32| match part(tag) {
            None => Some(0),
            Some(value) => {
                let value = u32::from_le_bytes(value.as_slice().try_into().ok()?);
                (value <= most).then_some(value)
            }
        };
        let action = part(272).map_or(&b"R"[..], |value| value.as_slice());
        let interval_ms = number(275, 3_600_000)?;
        let parameters = Self {
            static_collar: number(270, 10_000)?,
            dynamic_collar: number(271, 10_000)?,
            static_ticks: number(331, u32::MAX)?,
            dynamic_ticks: number(332, u32::MAX)?,
            calls: action == b"V",
            reprices: action == b"P",
            duration_ms: number(273, 86_400_000)?,
            random_end_ms: number(274, 3_600_000)?,
            interval_ms,
        };
        let legal = (action == b"R" || action == b"V" || action == b"P") && (interval_ms == 0 || interval_ms >= 10);
        legal.then_some(parameters)
    }
}

/// Returns whether one state may follow another.
fn may_follow(from: u8, to: u8) -> bool {
    let next: &[u8] = match from {
        b'C' => b"PTHO",
        b'P' => b"CTHO",
        b'O' => b"CTH",
        b'T' => b"CHVL",
        b'H' => b"CPOTVL",
        b'V' => b"CTHL",
        _ => b"CTH",
    };
    from == to || next.contains(&to)
}

impl Oracle {
    pub(crate) fn set_state(&mut self, id: u32, to: u8) {
        if self.may_enter_state(id, to) {
            self.enter_state(id, to);
        }
    }

    fn may_enter_state(&self, id: u32, to: u8) -> bool {
        let there = self.instruments.get(&id).filter(|there| !there.retired);
        let from = there.map(|instrument| instrument.state);
        b"CPOTHVL".contains(&to)
            && from.is_some_and(|from| may_follow(from, to))
            && (self.day_open || !is_call(to))
            && !self.needs_price_for(id, to)
    }

    fn needs_price_for(&self, id: u32, to: u8) -> bool {
        let from = self.instruments[&id].state;
        let ends_call = to == b'T' || (to == b'C' && is_call(from));
        (ends_call && self.is_market_distant(id, from, to))
            || (b"TV".contains(&to) && self.instruments[&id].awaits_price())
    }

    pub(crate) fn start_auction(&mut self, body: &StartAuction) {
        let legal = is_call(body.state)
            && b"TC".contains(&body.next_state)
            && body.duration_ms <= 86_400_000
            && body.random_end_ms <= 3_600_000;
        if legal && self.may_enter_state(body.instrument, body.state) {
            self.enter_state(body.instrument, body.state);
            let at = self.now + u64::from(body.duration_ms) * MS;
            self.end_call_after(body.instrument, at, body.random_end_ms, body.next_state);
            self.instruments.get_mut(&body.instrument).unwrap().call_ms = Some(body.duration_ms);
        }
    }

    pub(crate) fn set_day_times(&mut self, body: &SetDayTimes) {
        let is_time = |ms: u32| ms < 86_400_000;
        let evening = is_time(body.evening_ms) || body.evening_ms == u32::MAX;
        let dated = body.date == self.date || (body.date > self.date && !self.day_open);
        if !dated || !evening || !is_time(body.early_ms) {
            return;
        }
        self.times = *body;
        if self.day_open {
            for instrument in self.instruments.values_mut() {
                instrument.plan(&self.times, self.now);
            }
        }
    }

    fn draw(&mut self, most: u64) -> u64 {
        // SplitMix64.
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut word = self.random;
        word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        word ^= word >> 31;
        ((u128::from(word) * (u128::from(most) + 1)) >> 64) as u64
    }

    pub(super) fn end_call_after(&mut self, id: u32, at: u64, random_end_ms: u32, next: u8) {
        let mut later = 0;
        if random_end_ms != 0 {
            later = self.draw(u64::from(random_end_ms) * MS);
        }
        if self.fault == Fault::RandomEndIgnored {
            later = 0;
        }
        let instrument = self.instruments.get_mut(&id).unwrap();
        instrument.call_ends = Some((at + later, next));
    }

    /// Postpones a call phase that ends between `from` and the end of the reconnect period.
    pub(super) fn postpone_call(&mut self, id: u32, from: u64) {
        let instrument = &self.instruments[&id];
        if let Some((end, next)) = instrument.call_ends
            && (from..self.auctions_from).contains(&end)
        {
            let random_end_ms = instrument.schedule_random_end_ms.max(instrument.parameters.random_end_ms);
            self.end_call_after(id, self.auctions_from, random_end_ms, next);
        }
    }

    pub(crate) fn set_schedule(&mut self, body: &SetSchedule) {
        let times = [
            (body.pre_open_ms, b'P'),
            (body.opening_auction_ms, b'O'),
            (body.trading_ms, b'T'),
            (body.closing_auction_ms, b'L'),
            (body.closed_ms, b'C'),
        ];
        let times: Vec<_> = times.into_iter().filter(|(time, _)| *time != u32::MAX).collect();
        // The times must ascend, beginning with any of them and continuing after midnight.
        let ascends = times.is_empty()
            || (0..times.len()).any(|first| {
                let turned: Vec<_> = times[first..].iter().chain(&times[..first]).collect();
                turned.windows(2).all(|pair| pair[0].0 < pair[1].0)
            });
        let bounded = times.iter().all(|(time, _)| *time < 86_400_000);
        if let Some(instrument) = self.instruments.get_mut(&body.instrument)
            && !instrument.retired
            && ascends
            && bounded
            && body.random_end_ms <= 3_600_000
        {
            instrument.schedule = times;
            instrument.schedule_random_end_ms = body.random_end_ms;
            instrument.plan(&self.times, self.now);
        }
    }

    pub(crate) fn set_reference(&mut self, body: &SetReferencePrice) {
        let price_max = self.feature_for("price_max", body.instrument);
        let recentres = self.is_corrected() && body.price != i64::MIN;
        if let Some(instrument) = self.instruments.get_mut(&body.instrument)
            && !instrument.retired
            && !instrument.is_above_price_max(body.price)
            && (body.price == i64::MIN || instrument.has_price(body.price) && body.price <= price_max.cast_signed())
        {
            let price = (body.price != i64::MIN).then_some(body.price);
            if instrument.band.is_none() {
                instrument.reference = price;
                instrument.is_recentred = recentres;
            } else if price.is_some() {
                instrument.anchor(price, self.now);
                self.enforce_band(body.instrument);
            }
        }
    }

    pub(crate) fn enter_state(&mut self, id: u32, mut to: u8) {
        let from = self.instruments[&id].state;
        if from == to {
            return;
        }
        let ends_call = (to == b'T' || (to == b'C' && is_call(from))) && !self.instruments[&id].retired;
        if ends_call {
            self.clear_auction(id, from, u64::MAX);
        }
        let mut uncrosses = ends_call && self.day_open && self.crossed(id, from);
        let mut is_distant =
            !b"POL".contains(&to) && (self.is_market_distant(id, from, to) || self.instruments[&id].awaits_price());
        if (is_distant && ends_call) || (uncrosses && self.after_outage) {
            if from == b'H' {
                return;
            }
            uncrosses = false;
            to = b'H';
        }
        if (uncrosses || accumulates(to)) && self.fault != Fault::AuctionWithoutReserves {
            self.unfold(id);
        }
        if uncrosses {
            self.cancel_above_cap(id, from);
            is_distant = self.is_market_distant(id, from, to);
            if is_distant {
                to = b'H';
            } else {
                self.uncross(id, from);
            }
        }
        if is_distant {
            self.count_band("distant auction");
        }
        let reason = |traded: bool| {
            if traded { CancelReason::ImmediateOrCancel } else { CancelReason::Closed }
        };
        if (to == b'T' || to == b'C') && self.fault != Fault::AuctionOrdersStay {
            self.cancel_only(id, Only::Call, reason(to == b'T' || is_call(from)));
        }
        if to == b'C' || (to == b'T' && from == b'L') {
            self.cancel_only(id, Only::Close, reason(from == b'L'));
        }
        if to == b'T' && self.day_open {
            self.cancel_beyond_band(id);
        }
        if !accumulates(to) && (uncrosses || accumulates(from)) {
            self.fold(id);
        }
        let instrument = self.instruments.get_mut(&id).unwrap();
        instrument.state = to;
        instrument.set_awaits_price(is_distant);
        instrument.call_ends = None;
        instrument.call_ms = None;
        instrument.interrupted = None;
        instrument.indicates = None;
        self.output.push(Output::Control(Control::InstrumentState { instrument: InstrumentId(id), state: to }));
        if is_call(to) {
            self.plan_indication(id, self.now);
            self.indicate(id);
        }
        if (from, to) == (b'V', b'T') {
            self.defer_next_auction(id);
        }
        self.watch_book(id);
    }

    /// Returns whether a bid crosses an ask among the orders that participate in the auction.
    pub(super) fn crossed(&self, id: u32, state: u8) -> bool {
        let own = |order: &&Order| self.participates(id, state, order);
        let bid = |order: &Order| order.price();
        let ask = |order: &Order| match order.price() {
            MARKET.. => i64::MIN,
            price => price,
        };
        let side = |buy: bool| {
            let orders = self.orders.iter().filter(own);
            orders.filter(move |order| is_buy(order.terms.side) == buy)
        };
        side(true).any(|one| side(false).any(|other| bid(one) >= ask(other)))
    }

    fn plan_indication(&mut self, id: u32, from: u64) {
        let now = self.now;
        let instrument = self.instruments.get_mut(&id).unwrap();
        let interval = u64::from(instrument.parameters.interval_ms) * MS;
        instrument.indicates = None;
        if interval != 0 {
            let mut next = from + interval;
            while next <= now {
                next += interval;
            }
            instrument.indicates = Some(next);
        }
    }

    fn indicate(&mut self, id: u32) {
        let state = self.instruments[&id].state;
        if !self.clear_auction(id, state, self.feature("work_max")) {
            return;
        }
        let outcome = self.outcome(id, state).unwrap_or((0, 0, 0, b'N'));
        let (price, quantity, imbalance, imbalance_side) = outcome;
        self.output.push(Output::Control(Control::Indication {
            instrument: InstrumentId(id),
            price: Price(price),
            quantity,
            imbalance,
            imbalance_side,
        }));
    }

    /// Returns the next timer event and its time: an instrument's end of call phase, next scheduled state, expiry or
    /// next indication (by locate), or the end of a grace period.
    pub(crate) fn next_timer(&self) -> Option<(u64, u8, u64, u8)> {
        if !self.day_open {
            return None;
        }
        let instruments = self.instruments.values().filter(|it| !it.retired).flat_map(|instrument| {
            let id = u64::from(instrument.locate);
            let call = instrument.call_ends.map(|(time, _)| (time, 1, id, 0));
            let planned = instrument.planned.first().map(|(time, _)| (*time, 1, id, 1));
            let indicates = instrument.indicates.map(|time| (time, 1, id, 4));
            let step = instrument.band.and_then(|band| band.step_at).map(|time| (time, 1, id, 3));
            let expires = instrument.expires_at.map(|time| (time, 1, id, 2));
            [call, planned, expires, step, indicates].into_iter().flatten()
        });
        let grace = self.protection.risk.deadline;
        let grace = (grace != 0).then_some((grace, 2, 0, 0));
        instruments.chain(grace).min()
    }

    pub(crate) fn fire(&mut self, id: u32, kind: u8) {
        let instrument = self.instruments.get_mut(&id).unwrap();
        match kind {
            0 => {
                let (_, next) = instrument.call_ends.unwrap();
                let may_extend = (instrument.state, next) == (b'V', b'T') && instrument.parameters.calls;
                if !may_extend || !self.extend_auction(id) {
                    self.enter_state(id, next);
                }
            }
            1 => {
                let (time, to) = instrument.planned.remove(0);
                self.enter_planned(id, time, to);
            }
            2 => self.expire_contract(id),
            3 => self.follow_book(id),
            _ => {
                let time = instrument.indicates.unwrap();
                self.plan_indication(id, time);
                self.indicate(id);
            }
        }
    }

    fn extend_auction(&mut self, id: u32) -> bool {
        if !self.is_corrected() || self.has_bands() || self.after_outage {
            return false;
        }
        self.clear_auction(id, b'V', u64::MAX);
        let breach = |oracle: &Self| {
            let (price, ..) = oracle.outcome(id, b'V')?;
            [true, false].into_iter().find(|&buy| oracle.beyond_collar(id, buy, price))
        };
        let Some(buy) = breach(self) else {
            return false;
        };
        if !self.follow_breach(id, buy, self.collar(id, buy).unwrap()) || breach(self).is_none() {
            return false;
        }
        let parameters = self.instruments[&id].parameters;
        let duration_ms = parameters.duration_ms.max(1);
        self.end_call_after(id, self.now + u64::from(duration_ms) * MS, parameters.random_end_ms, b'T');
        self.instruments.get_mut(&id).unwrap().call_ms = Some(duration_ms);
        self.indicate(id);
        self.corrected[3].update(|count| count + 1);
        true
    }

    fn enter_planned(&mut self, id: u32, time: u64, to: u8) {
        let from = self.instruments[&id].state;
        let halted = from == b'H' && to != b'C' && self.fault != Fault::ScheduleEndsHalt;
        let called = from == b'V' && to == b'T';
        if halted || called || !may_follow(from, to) {
            return;
        }
        let must_wait = b"CP".contains(&from) && to == b'T' && time < self.auctions_from && !self.after_outage;
        if must_wait {
            self.clear_auction(id, from, u64::MAX);
        }
        if must_wait && self.crossed(id, from) {
            self.enter_state(id, b'O');
            self.end_call_after(id, time, 0, to);
            self.postpone_call(id, 0);
        } else if is_call(from) && !is_call(to) {
            let random_end_ms = self.instruments[&id].schedule_random_end_ms;
            self.end_call_after(id, time, random_end_ms, to);
            self.postpone_call(id, if self.after_outage { self.now + 1 } else { 0 });
        } else {
            self.enter_state(id, to);
        }
    }

    pub(crate) fn begin_instruments_day(&mut self) {
        for id in self.instrument_ids() {
            let instrument = self.instruments.get_mut(&id).unwrap();
            let close = instrument.prices.previous_close_price;
            if self.fault != Fault::DailyPricesNotReset {
                instrument.prices = Prices { previous_close_price: close, ..Prices::default() };
            }
            let is_kept = instrument.is_recentred || instrument.band.is_some();
            instrument.reference = close.get().filter(|_| !is_kept).or(instrument.reference);
            let passed = instrument.plan(&self.times, self.now);
            let interrupted = instrument.interrupted;
            let state = instrument.state;
            if self.has_rolled {
                let continues = [(passed, passed), (b'H', passed), (b'V', b'T')];
                if !instrument.schedule.is_empty() && !continues.contains(&(state, passed)) {
                    if b"OVL".contains(&state) {
                        self.enter_state(id, b'P');
                    }
                    self.enter_state(id, b'C');
                    self.enter_state(id, passed);
                }
            } else if !instrument.schedule.is_empty() && state != b'H' {
                self.enter_state(id, b'C');
                self.enter_state(id, passed);
            } else if let Some((call, length, next)) = interrupted {
                if self.fault == Fault::InterruptedAuctionDropped {
                    continue;
                }
                self.enter_state(id, call);
                if let Some(length) = length {
                    let random_end_ms = self.instruments[&id].parameters.random_end_ms;
                    let at = self.now + u64::from(length) * MS;
                    self.end_call_after(id, at, random_end_ms, next);
                    self.instruments.get_mut(&id).unwrap().call_ms = Some(length);
                    self.postpone_call(id, 0);
                }
            } else if state == b'T' && self.crossed(id, state) && self.after_outage {
                self.enter_state(id, b'H');
            } else if state == b'T' && self.crossed(id, state) {
                self.unfold(id);
                self.cancel_above_cap(id, state);
                self.uncross(id, state);
                self.fold(id);
            }
            self.enforce_band(id);
        }
    }

    pub(crate) fn end_instruments_day(&mut self) {
        for id in self.instrument_ids() {
            match self.instruments[&id].state {
                b'L' => self.enter_state(id, b'C'),
                call @ (b'O' | b'V') => {
                    let there = &self.instruments[&id];
                    let next = there.call_ends.map_or(b'T', |(_, next)| next);
                    let interrupted = (call, there.call_ms, next);
                    self.enter_state(id, b'P');
                    self.instruments.get_mut(&id).unwrap().interrupted = Some(interrupted);
                }
                _ => {}
            }
            self.close_prices(id);
        }
    }

    pub(crate) fn end_instruments_day_by_roll(&mut self) {
        for id in self.instrument_ids() {
            let instrument = &self.instruments[&id];
            if instrument.state == b'L' && !instrument.schedule.is_empty() {
                self.enter_state(id, b'C');
            }
            self.close_prices(id);
        }
    }

    fn close_prices(&mut self, id: u32) {
        let prices = &mut self.instruments.get_mut(&id).unwrap().prices;
        let close = [prices.closing_price, prices.last_price];
        if let Some(close) = close.into_iter().find(|price| price.get().is_some()) {
            prices.previous_close_price = close;
        }
    }

    /// Starts a volatility auction, because a collar stopped an order.
    pub(crate) fn call_volatility_auction(&mut self, id: u32) {
        self.enter_state(id, b'V');
        let parameters = self.instruments[&id].parameters;
        let at = self.now + u64::from(parameters.duration_ms) * MS;
        self.end_call_after(id, at, parameters.random_end_ms, b'T');
        self.instruments.get_mut(&id).unwrap().call_ms = Some(parameters.duration_ms);
    }
}

impl Instrument {
    /// Plans the rest of the day's schedule. Returns the state for the current time.
    fn plan(&mut self, times: &SetDayTimes, now: u64) -> u8 {
        let plan = |(time, state): &(u32, u8)| {
            let is_evening = *time >= times.evening_ms;
            let from = if is_evening { times.evening_times_from } else { times.times_from };
            let early_ms = match state {
                b'L' | b'C' => times.early_ms,
                _ => 0,
            };
            let at = from + u64::from(*time) * MS;
            (at.saturating_sub(u64::from(early_ms) * MS), *state)
        };
        self.planned = self.schedule.iter().map(plan).collect();
        let mut passed = b'C';
        while let Some((at, state)) = self.planned.first().copied()
            && at <= now
        {
            passed = state;
            self.planned.remove(0);
        }
        passed
    }
}
