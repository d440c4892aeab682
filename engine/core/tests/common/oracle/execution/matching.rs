//! The oracle's matching: a linear search of one list of orders.

use crate::oracle::*;
use lockstep_record::Quantity;
use lockstep_record::ouch::OrderDisplay;

impl Oracle {
    /// Returns the first displayed or hidden order by price and time.
    pub(crate) fn first_of(&self, instrument: u32, buy: bool, is_hidden: bool) -> Option<usize> {
        let own = (0..self.orders.len()).filter(|at| {
            let terms = &self.orders[*at].terms;
            terms.instrument == instrument
                && is_buy(terms.side) == buy
                && hidden(terms) == is_hidden
                && self.orders[*at].only == Only::Any
                && !self.orders[*at].waits()
                && !self.orders[*at].outlives_day()
        });
        own.min_by_key(|at| {
            let price = self.orders[*at].price();
            if buy { -price } else { price }
        })
    }

    /// Returns the first order by price and time.
    pub(crate) fn best(&self, instrument: u32, buy: bool) -> Option<usize> {
        let mut best: Option<usize> = None;
        for (at, order) in self.orders.iter().enumerate() {
            let side = is_buy(order.terms.side) == buy && order.only == Only::Any;
            if order.terms.instrument != instrument || !side || order.waits() {
                continue;
            }
            let better = best.is_none_or(|best| {
                let now = order.price();
                let then = self.orders[best].price();
                if now == then && self.fault != Fault::HiddenWithDisplayed {
                    let now = hidden(&order.terms);
                    let then = hidden(&self.orders[best].terms);
                    if now != then {
                        return !now;
                    }
                }
                if now == then {
                    // Pegged orders come last, ranked by their price before it is capped by the
                    // opposite quote.
                    let wants = |order: &Order| order.peg.map(|peg| peg.wants);
                    match (wants(order), wants(&self.orders[best])) {
                        (Some(now), Some(then)) if now != then => return now > then,
                        (Some(_), Some(_)) => return self.fault == Fault::NewestPegFirst,
                        (None, None) => {}
                        (now, _) => return now.is_none(),
                    }
                }
                let later_first = self.fault == Fault::NewestFirst && now == then;
                later_first || if buy { now > then } else { now < then }
            });
            if better {
                best = Some(at);
            }
        }
        best
    }

    pub(crate) fn crosses(&self, order: &Order, price: i64) -> bool {
        let limit = order.price();
        let slack = match self.fault {
            Fault::ThroughOwnLimit => self.instruments[&order.terms.instrument].tick_size,
            _ => 0,
        };
        limit >= MARKET || if is_buy(order.terms.side) { price <= limit + slack } else { price + slack >= limit }
    }

    /// Returns the quantity that `order` would trade now, by executing it on a copy.
    pub(crate) fn available(&self, order: &Order, collar: Option<i64>) -> u32 {
        let mut copy = Self {
            orders: self.orders.clone(),
            sessions: self.sessions.clone(),
            seed: self.seed,
            ..Self::new(self.fault)
        };
        copy.instruments = self.instruments.clone();
        copy.firms = self.firms.clone();
        copy.firm_defaults = self.firm_defaults;
        self.share_corrections(&mut copy);
        let mut order = order.clone();
        let before = order.executed;
        let collar = collar.into_iter().chain(self.before_own_party(&order));
        let collar = if is_buy(order.terms.side) { collar.min() } else { collar.max() };
        copy.take(&mut order, collar);
        order.executed - before
    }

    /// If the instrument has an allocation rule, the scan ends before the first price at which the
    /// order's own party displays an order.
    fn before_own_party(&self, order: &Order) -> Option<i64> {
        if !self.is_shared(order) || self.self_trade_mode(order) == 0 {
            return None;
        }
        let buy = is_buy(order.terms.side);
        let own = self.orders.iter().filter(|other| {
            other.terms.instrument == order.terms.instrument
                && is_buy(other.terms.side) != buy
                && !hidden(&other.terms)
                && !other.waits()
                && other.only == Only::Any
                && self.same_party(order, other)
        });
        let prices = own.map(|own| own.terms.price);
        let tick = self.instruments[&order.terms.instrument].tick_size;
        if buy { prices.min().map(|price| price - tick) } else { prices.max().map(|price| price + tick) }
    }

    pub(crate) fn best_against(&self, order: &Order) -> Option<usize> {
        let against = self.best(order.terms.instrument, !is_buy(order.terms.side));
        against.filter(|at| self.crosses(order, self.orders[*at].price()))
    }

    /// Returns whether the order would trade with any other order now.
    pub(crate) fn would_take(&mut self, order: &Order) -> bool {
        self.would_take_within(order, None)
    }

    fn would_take_within(&mut self, order: &Order, collar: Option<i64>) -> bool {
        self.price_pegs(order.terms.instrument);
        let any = self.best_within(order, collar).is_some();
        self.unprice_pegs(order.terms.instrument);
        any
    }

    pub(crate) fn best_within(&self, order: &Order, collar: Option<i64>) -> Option<usize> {
        let buy = is_buy(order.terms.side);
        self.best_against(order).filter(|at| {
            let price = self.orders[*at].price();
            collar.is_none_or(|collar| if buy { price <= collar } else { price >= collar })
        })
    }

    /// Returns whether the order that has just traded was stopped by the work limit.
    pub(crate) fn is_limited(&mut self, order: &Order, collar: Option<i64>) -> bool {
        self.executions_left == 0 && order.open != 0 && self.would_take_within(order, collar)
    }

    /// Counts a trade or a prevented self-trade.
    pub(super) fn count_execution(&mut self) {
        self.executions_left -= 1;
        self.work += 1;
    }

    /// Matches an order against the opposite side as far as possible. Pegged orders are priced from
    /// the quote before this order.
    pub(crate) fn take(&mut self, order: &mut Order, collar: Option<i64>) {
        self.price_pegs(order.terms.instrument);
        self.prices.clear();
        self.executions_left = self.feature("work_max") + u64::from(self.fault == Fault::WorkLimitOffByOne);
        let quantity = order.open + order.executed;
        let limit = collar.filter(|collar| self.crosses(order, *collar)).unwrap_or(order.price());
        if self.budget.is_some() {
            self.take_within_budget(order, collar);
        } else {
            self.take_at(order, collar);
        }
        if order.open + order.executed < quantity {
            self.cancel_decremented_dust(order, limit);
        }
        self.follow_first_trade(order.terms.instrument);
        if self.prices.first() != self.prices.last() {
            self.count_trade_through(order, quantity);
        }
        self.unprice_pegs(order.terms.instrument);
    }

    /// Cancels what self-trade prevention has left of an aggressor, if that would rest below the minimum at `limit`.
    fn cancel_decremented_dust(&mut self, order: &mut Order, limit: i64) {
        let id = order.terms.instrument;
        let price = limit - limit.rem_euclid(self.instruments[&id].tick_size);
        let stays = order.peg.is_some() || rests(&order.terms, b'T');
        if stays && order.open != 0 && self.is_below_minimum_0_5(id, price.unsigned_abs(), order.open) {
            self.count_band("decremented aggressor");
            self.cancel_entering(order, CancelReason::SelfMatch);
            order.open = 0;
        }
    }

    pub(crate) fn take_at(&mut self, order: &mut Order, collar: Option<i64>) {
        while order.open > 0
            && self.executions_left > 0
            && let Some(at) = self.best_within(order, collar)
        {
            let price = self.orders[at].price();
            if self.orders[at].peg.is_some() && price.unsigned_abs() > self.cap(&self.orders[at], &[]) {
                self.count_execution();
                self.cancel_at(at, CancelReason::NotionalLimit);
                continue;
            }
            self.pegged += usize::from(self.orders[at].peg.is_some());
            let mode = self.self_trade_mode(order);
            let prevented = mode != 0 && self.fault != Fault::SelfTradeIgnored;
            if !hidden(&self.orders[at].terms) && self.is_shared(order) {
                self.take_round(order, at, if prevented { mode } else { 0 });
                continue;
            }
            self.count_execution();
            if prevented && self.same_party(order, &self.orders[at]) {
                self.prevent(order, at, mode);
            } else {
                self.fill(order, at);
            }
        }
    }

    pub(crate) fn trade(&mut self, order: Order, minimum: u32) {
        let id = order.terms.instrument;
        self.trade_or_rest(order, minimum);
        self.watch_book(id);
    }

    fn trade_or_rest(&mut self, mut order: Order, minimum: u32) {
        let id = order.terms.instrument;
        let state = self.instruments[&id].state;
        order.only = self.only(&order.terms);
        if state != b'T' || order.only != Only::Any {
            order.shown = order.open;
            order.displayed_in_call = Some(order.floor);
            return self.rest_remainder(order);
        }
        if !self.clear_for(&order, rests(&order.terms, state)) {
            return self.cancel_entering(&order, CancelReason::WorkLimit);
        }
        let collar = self.collar(id, is_buy(order.terms.side));
        let collar = collar.filter(|_| self.fault != Fault::CollarIgnored);
        let post_only = order.terms.options.contains(&(12, b"P".to_vec()));
        let edge = self.instruments[&id].edge(is_buy(order.terms.side));
        if post_only && self.would_take_within(&order, edge) && self.fault != Fault::PostOnlyTakes {
            return match self.quiet_price(&order).filter(|price| price.unsigned_abs() <= self.cap(&order, &[])) {
                Some(price) => self.reprice(order, price),
                None => self.cancel_entering(&order, CancelReason::PostOnlyContra),
            };
        }
        let arrived = order.clone();
        let enough = self.take_within_cap(&mut order, collar, minimum);
        self.ensure_reference(id);
        if self.limited {
            return self.cancel_entering(&order, CancelReason::WorkLimit);
        }
        if order.open == 0 {
            return;
        }
        if self.is_spent(&order) {
            return self.cancel_entering(&order, CancelReason::BudgetSpent);
        }
        let stopped = collar.is_some() && enough && self.would_take(&order);
        if stopped && self.may_start_auction(&order, post_only) {
            if rests(&order.terms, state) {
                order.shown = order.floor.min(order.open);
                self.rest_remainder(order);
            } else {
                self.follow_breach(id, is_buy(order.terms.side), collar.unwrap());
                self.cancel_entering(&order, CancelReason::MarketCollar);
            }
            return self.call_volatility_auction(id);
        }
        if rests(&order.terms, state) && self.instruments[&id].is_beyond_edge(is_buy(order.terms.side), order.price()) {
            self.count_band("beyond the edge");
            return match self.price_at_edge(&arrived) {
                Some(price) => self.reprice(order, price),
                None => self.cancel_entering(&order, CancelReason::MarketCollar),
            };
        }
        if stopped {
            return self.cancel_entering(&order, CancelReason::MarketCollar);
        }
        let residual_rests = self.fault == Fault::IocResidualRests && order.terms.price < MARKET;
        if rests(&order.terms, state) || residual_rests {
            if !self.level_free(&order.terms, None) && self.fault != Fault::LevelBoundOffByOne {
                return self.cancel_entering(&order, CancelReason::System);
            }
            order.shown = order.floor.min(order.open);
            self.rest(order);
            return;
        }
        self.cancel_entering(&order, CancelReason::ImmediateOrCancel);
    }

    /// The best price at which a post-only order would not trade, if the venue reprices such orders.
    fn quiet_price(&mut self, order: &Order) -> Option<i64> {
        let id = order.terms.instrument;
        if self.feature_for("post_only_reprice", id) == 0 {
            return None;
        }
        self.price_pegs(id);
        let contra = self.best_against(order).map(|at| self.orders[at].price());
        self.unprice_pegs(id);
        let tick = self.instruments[&id].tick_size;
        let mut other = order.terms.clone();
        let mut price = contra?;
        loop {
            price += if is_buy(order.terms.side) { -tick } else { tick };
            if !self.instruments[&id].has_price(price) || self.instruments[&id].is_above_price_max(price) {
                return None;
            }
            if self.on_tick(&self.instruments[&id], price) {
                let ticks = price.abs_diff(order.terms.price) / tick.unsigned_abs();
                if ticks > self.feature_for("reprice_ticks_max", id) {
                    return None;
                }
                if self.is_repriced_to_dust(order, price) {
                    return None;
                }
                other.price = price;
                return self.level_free(&other, None).then_some(price);
            }
        }
    }

    fn reprice(&mut self, mut order: Order, price: i64) {
        order.terms.price = price;
        let update = PriorityUpdate {
            user_ref: order.terms.user_ref,
            price: Price(price),
            display: OrderDisplay::from_u8(order.terms.display).unwrap(),
            order_reference: OrderReference(order.terms.order_reference),
        };
        self.emit(order.session, Message::PriorityUpdate(update));
        order.shown = order.floor.min(order.open);
        self.rest(order);
    }

    /// Adds an order to the live orders.
    pub(crate) fn rest(&mut self, mut order: Order) {
        order.first = order.open + order.executed;
        self.orders.push(order);
    }

    /// Adds an order to the book. A triggered stop is cancelled if no price level is available.
    fn rest_remainder(&mut self, order: Order) {
        if !self.level_free(&order.terms, None) && self.fault != Fault::LevelBoundOffByOne {
            return self.cancel_entering(&order, CancelReason::System);
        }
        self.rest(order);
    }

    pub(crate) fn cancel_entering(&mut self, order: &Order, reason: CancelReason) {
        let user_ref = order.terms.user_ref;
        let quantity = order.open;
        self.emit(order.session, Message::Canceled(Canceled { user_ref, quantity: Quantity(quantity), reason }));
    }

    /// The mode of the order or its session.
    fn chosen_self_trade_mode(&self, order: &Order) -> u8 {
        let own = order.terms.options.iter().find(|(tag, _)| *tag == 203);
        own.map_or(self.sessions[&order.session].self_trade_mode, |(_, mode)| mode[0])
    }

    pub(crate) fn self_trade_mode(&self, order: &Order) -> u8 {
        let of_broker = if self.is_broker(order.session) && self.fault != Fault::BrokerHasNoMode { b'D' } else { 0 };
        let modes = [self.chosen_self_trade_mode(order), self.firm_defaults.1];
        modes.into_iter().find(|mode| *mode != 0).unwrap_or(of_broker)
    }

    pub(crate) fn same_party(&self, aggressor: &Order, resting: &Order) -> bool {
        let rests_at_broker = self.is_broker(resting.session) && self.fault != Fault::KeyTradesWithItsBrokerOrder;
        if self.is_broker(aggressor.session) || rests_at_broker {
            return aggressor.firm == resting.firm
                || self.fault == Fault::BrokerIsOneParty && aggressor.session == resting.session;
        }
        let group = |order: &Order| self.sessions[&order.session].self_trade_group;
        let is_same_group =
            aggressor.session == resting.session || (group(aggressor) != 0 && group(aggressor) == group(resting));
        (self.firm_defaults.1 != 0 && aggressor.firm == resting.firm)
            || (self.chosen_self_trade_mode(aggressor) != 0 && is_same_group)
    }

    /// Prevents a trade between two orders of one party.
    pub(super) fn prevent(&mut self, order: &mut Order, at: usize, strategy: u8) {
        let resting = &self.orders[at];
        let quantity = order.open.min(if self.decrements_once(strategy) { resting.open } else { resting.shown() });
        self.prevent_quantity(order, at, quantity, strategy);
    }

    /// Whether this mode reduces an order, including its reserve, in one step.
    pub(super) fn decrements_once(&self, strategy: u8) -> bool {
        strategy == b'D' && self.has_0_5()
    }

    pub(super) fn prevent_quantity(&mut self, order: &mut Order, at: usize, quantity_prevented: u32, strategy: u8) {
        if b"NB".contains(&strategy) && self.fault != Fault::SelfTradeEndsOnlySlice {
            order.open += self.take_withheld();
        }
        let is_one_step = self.decrements_once(strategy);
        let Order { open, .. } = self.orders[at];
        let (id, price) = (order.terms.instrument, self.orders[at].price());
        let leaves_dust = is_one_step
            && open != quantity_prevented
            && self.is_below_minimum_0_5(id, price.unsigned_abs(), open - quantity_prevented);
        if is_one_step {
            self.spend_on_decrement(id, price, quantity_prevented);
            if leaves_dust {
                self.count_band("decremented to dust");
            } else if open > self.orders[at].shown() {
                self.count_band("decremented iceberg");
            }
        }
        let resting = &mut self.orders[at];
        let (resting_loss, own_loss) = match strategy {
            _ if leaves_dust => (resting.open, quantity_prevented),
            b'N' => (0, order.open),
            b'O' => (resting.open, 0),
            b'B' => (resting.open, order.open),
            _ if self.fault == Fault::DecrementCancels => (resting.open, quantity_prevented),
            _ => (quantity_prevented, quantity_prevented),
        };
        resting.open -= resting_loss;
        resting.first = resting.first.saturating_sub(resting_loss);
        resting.shown =
            if is_one_step { resting.shown.min(resting.open) } else { resting.shown.saturating_sub(resting_loss) };
        order.open -= own_loss;
        order.first = order.first.saturating_sub(own_loss);
        let price = Price(price);
        let session = resting.session;
        let resting_ref = resting.terms.user_ref;
        let left = resting.open;
        let sides = [(session, resting_ref, resting_loss, b'A'), (order.session, order.terms.user_ref, own_loss, b'R')];
        for (session, user_ref, decrement, liquidity) in sides {
            if decrement != 0 {
                let canceled = SelfMatchCanceled {
                    user_ref,
                    decrement: Quantity(decrement),
                    quantity_prevented: Quantity(quantity_prevented),
                    price,
                    liquidity,
                    strategy,
                };
                self.emit(session, Message::SelfMatchCanceled(canceled));
            }
        }
        if left == 0 {
            self.orders.remove(at);
        } else {
            self.refresh(at);
        }
    }

    /// Refreshes a reserve order whose displayed quantity has traded, and moves it to the end of
    /// its price level.
    pub(crate) fn refresh(&mut self, at: usize) {
        let order = &mut self.orders[at];
        if order.floor == 0 || order.shown != 0 {
            return;
        }
        order.refreshed += 1;
        let size = self.display_size(&self.orders[at], self.orders[at].refreshed);
        let order = &mut self.orders[at];
        order.shown = size.min(order.open);
        self.references += 1;
        order.drawn = Some(self.references);
        let restated = Restated {
            user_ref: order.terms.user_ref,
            reason: b'R',
            display_quantity: Some(Quantity(order.shown)),
            display_price: None,
            secondary_reference: order.drawn.map(OrderReference),
            open_quantity: None,
        };
        let session = order.session;
        if self.fault != Fault::RefreshKeepsPriority {
            let moved = self.orders.remove(at);
            self.orders.push(moved);
        }
        self.emit(session, Message::Restated(restated));
    }

    /// The size of a reserve order's `number`-th refresh, before it is capped by the open quantity.
    pub(super) fn display_size(&self, order: &Order, number: u64) -> u32 {
        let lot = u64::from(self.instruments[&order.terms.instrument].lot_size);
        match order.random {
            0 => order.floor,
            _ if self.fault == Fault::RefreshNotRandom => order.floor,
            random => {
                let lots = u64::from(random) / lot;
                let drawn = drawn(self.seed, order.terms.order_reference, number);
                let above = (u128::from(drawn) * u128::from(2 * lots + 1)) >> 64;
                (u64::from(order.floor) - lots * lot + above as u64 * lot) as u32
            }
        }
    }

    /// Executes one trade. The resting side receives its message first.
    pub(super) fn fill(&mut self, order: &mut Order, at: usize) {
        let quantity = order.open.min(self.orders[at].shown());
        self.fill_quantity(order, at, quantity);
    }

    pub(super) fn fill_quantity(&mut self, order: &mut Order, at: usize, quantity: u32) {
        let resting = &mut self.orders[at];
        resting.open -= quantity;
        resting.shown = resting.shown.saturating_sub(quantity);
        resting.executed += quantity;
        order.open -= quantity;
        order.executed += quantity;
        self.matches += 1;
        let printed = match self.fault {
            Fault::AggressorPrice if order.terms.price < MARKET => order.terms.price,
            _ => resting.price(),
        };
        let mut executed = Executed {
            user_ref: resting.terms.user_ref,
            quantity: Quantity(quantity),
            price: Price(printed),
            liquidity: if hidden(&resting.terms) { b'J' } else { b'A' },
            match_number: MatchNumber(self.matches),
        };
        let session = resting.session;
        let left = resting.open;
        let instrument = resting.terms.instrument;
        let price = resting.price();
        self.prices.push(price);
        self.traded(instrument, price, u64::from(quantity));
        let other = self.orders[at].clone();
        self.settle_trade(&other, order, price, quantity, false);
        self.emit_executed(session, executed, order);
        executed.user_ref = order.terms.user_ref;
        executed.liquidity = b'R';
        self.emit_executed(order.session, executed, &other);
        self.remember(at, order, quantity);
        self.printed(instrument, price);
        if left == 0 {
            self.orders.remove(at);
        } else if self.orders[at].floor != 0 {
            self.refresh(at);
        } else if self.fault == Fault::PartialFillLosesPriority {
            let moved = self.orders.remove(at);
            self.orders.push(moved);
        }
    }
}

/// Returns 64 random bits derived from the day's seed, the order and its refresh count.
fn drawn(seed: u64, reference: u64, number: u64) -> u64 {
    let mut x = seed ^ reference.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ number.wrapping_mul(0xD1B5_4A32_D192_ED03);
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}
