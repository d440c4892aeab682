//! Executes an order against the book, reports each trade to both sides, and prevents self-trades.
//!
//! A trade is reported to the resting side first, then to the aggressor, with the same match number
//! and at the resting order's price. If self-trade prevention applies, quantity is cancelled
//! instead and no match number is used.

use crate::book::Limit;
use crate::book::allocation::{Allocation, AllocationPolicy};
use crate::book::pool::{Book, OrderPool};
use crate::book::take::{Decrement, Fill, FillSink, MatchAction};
use crate::matching::reports::attribution::deliver_execution;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::Admitted;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::risk::funds::budget::Budget;
use crate::matching::risk::funds::funded::deliver_with_fee;
use crate::matching::risk::notional::live_cap;
use crate::state::definition::directory::Directory;
use crate::state::definition::firm::Firms;
use crate::state::features::guard::Guarded;
use crate::state::features::order_rule::OrderRules;
use crate::state::features::values::Features;
use crate::state::machine::{LastNumbers, StateMachine};
use crate::state::orders::extension::{Draw, Extensions};
use crate::state::orders::order::Detail;
use crate::state::orders::peg::{PegInputs, Pegs, PricedPeg};
use crate::state::price::{Grid, OptionalPrice};
use crate::state::risk::exposure::Matching;
use crate::state::risk::trade::{Trade, TradeSide};
use crate::state::risk::{OrderRisk, Risk, notional};
use crate::state::sessions::session::{Sessions, owner_ref, owner_session};
use crate::table::NONE;
use lockstep_prefetch::prefetch;
use lockstep_record::event::{
    BookEvent, CancelReason, Canceled, Control, DisplayedOrder, Event, EventSink, Executed, Restated,
    SelfMatchCanceled, Settlement,
};
use lockstep_record::ouch::{liquidity, self_trade};
use lockstep_record::{Locate, MatchNumber, OrderReference, Price, Quantity, Side};

impl StateMachine {
    #[inline(always)]
    pub(crate) fn would_take(&self, order: &Aggressor) -> bool {
        let Admitted { side, limit, .. } = order.admitted;
        let id = order.instrument;
        self.instruments.get(id).book.would_match(side, limit)
            || (self.has_pegs(id) && self.first_peg_against(id, side, limit).is_some())
    }

    /// The self-trade prevention mode of an order: its own, or else its session's or the venue's.
    #[inline(always)]
    pub(crate) fn self_trade_of(&self, owner: u32, own: u8) -> u8 {
        match own {
            0 => self.sessions.get(owner_session(owner)).default_self_trade_mode,
            own => own,
        }
    }

    /// Returns whether the live order in `slot` belongs to the party of an aggressor with a self-trade prevention mode.
    pub(crate) fn is_own_order(&self, order: &Aggressor, detail: &Detail, slot: u32, owner: u32) -> bool {
        self.sessions.same_party((order.owner, detail), (owner, &self.details[slot as usize]))
    }
}

/// The action of a self-trade prevention mode when two orders of one party match.
pub(crate) fn self_trade_action(self_trade: u8, features: &Features) -> MatchAction {
    match self_trade {
        self_trade::CANCEL_NEWEST => MatchAction::CancelAggressor,
        self_trade::CANCEL_OLDEST => MatchAction::CancelResting,
        self_trade::CANCEL_BOTH => MatchAction::CancelBoth,
        self_trade::DECREMENT if features.decrements_whole_orders() => MatchAction::Decrement,
        self_trade::DECREMENT => MatchAction::DecrementSlice,
        _ => MatchAction::Trade,
    }
}

/// Turns fills into events.
struct Executions<'a, 'b, S> {
    sessions: &'a mut Sessions,
    firms: &'a Firms,
    directory: &'a Directory,
    features: &'a Features,
    details: &'a mut [Detail],
    extensions: &'a mut Extensions,
    last: &'a mut LastNumbers,
    pegs: &'a mut Pegs,
    risk: &'a mut Risk,
    order_rules: &'a mut OrderRules,
    out: &'a mut Outbox<'b, S>,
    instrument: Locate,
    grid: Grid,
    lot_size: Quantity,
    random_seed: u64,
    /// The aggressor's side.
    side: Side,
    /// The aggressor.
    detail: &'a Detail,
    owner: u32,
    number: u32,
    self_trade: u8,
    traded: Quantity,
    /// What the aggressor has lost by [`MatchAction::Decrement`].
    decremented: Quantity,
    executions_left: u32,
    /// The part of the aggressor's open quantity that its budget does not pay for at the current price.
    withheld: Quantity,
    /// Ticks of the first and the last trade.
    first_tick: u32,
    last_tick: u32,
}

/// The orders that an aggressor can match.
struct Against<'a> {
    pool: &'a mut OrderPool,
    book: &'a mut Book,
    policy: AllocationPolicy,
    /// The quote before the aggressor, if the instrument has pegged orders.
    peg_inputs: Option<PegInputs>,
}

impl<S: EventSink> FillSink for Executions<'_, '_, S> {
    #[inline(always)]
    fn action_for(&mut self, owner: u32, slot: u32) -> MatchAction {
        if self.self_trade == 0
            || !self.sessions.same_party((self.owner, self.detail), (owner, &self.details[slot as usize]))
        {
            return MatchAction::Trade;
        }
        self_trade_action(self.self_trade, self.features)
    }

    /// An iceberg order counts with its reserve, so that it costs one step. A remainder below the minimum notional is
    /// cancelled too, because a participant could otherwise fill the book with worthless orders for free.
    #[inline(always)]
    fn decrement(&self, slot: u32, tick: u32, open: Quantity, wanted: Quantity) -> Decrement {
        let whole = open + self.extensions.of(self.details[slot as usize].extension).reserve;
        let quantity = wanted.min(whole);
        let notional_min = self.directory.get(self.instrument).limits.order_notional_min;
        let is_too_small = notional(self.grid.magnitude(tick), whole - quantity) < notional_min.into();
        Decrement { quantity, left: if is_too_small { Quantity::ZERO } else { whole - quantity } }
    }

    #[inline(always)]
    fn executions_left(&self) -> u32 {
        self.executions_left
    }

    #[inline(always)]
    fn prefetch_next(&mut self, slot: u32) {
        prefetch(self.details, slot as usize);
    }

    #[inline(always)]
    fn filled(&mut self, fill: &Fill) -> Quantity {
        self.executions_left -= 1;
        if fill.action == MatchAction::Trade {
            self.trade(fill);
        } else {
            self.prevent(fill);
        }
        if self.out.sink.wants_book() {
            self.publish(fill);
        }
        let counted = self.risk.tracked(
            #[inline(always)]
            || self.resting(fill),
        );
        self.risk.resize(counted, fill.resting_loss);
        if !fill.resting_open.is_zero() {
            return Quantity::ZERO;
        }
        let extension = self.details[fill.slot as usize].extension;
        // Self-trade prevention cancels the reserve together with the order.
        let reserve = self.extensions.of(extension).reserve;
        if extension != NONE {
            let refreshed = self.refresh_or_end(fill, extension);
            if !refreshed.is_zero() {
                return refreshed;
            }
        }
        self.risk.release(counted, reserve);
        self.extensions.deadlines.leave(fill.slot, self.details);
        let session = owner_session(fill.owner);
        self.sessions.unlink(self.details, session, self.instrument, fill.slot);
        Quantity::ZERO
    }
}

impl<S: EventSink> Executions<'_, '_, S> {
    /// Matches a quantity up to a limit, and returns what is left of it.
    #[inline(always)]
    fn take(&mut self, against: &mut Against<'_>, limit: Limit, mut open: Quantity) -> Quantity {
        let Against { pool, book, policy, peg_inputs } = against;
        let side = self.side;
        loop {
            // A pegged order comes after all other orders of its price.
            let peg = peg_inputs.as_ref().and_then(|peg_inputs| {
                let first = self.pegs.first(self.instrument.0, peg_inputs)?;
                limit.allows(side, first.tick).then_some(first)
            });
            let until = peg.map_or(limit, |priced| Limit::Tick(priced.tick));
            open = if policy.allocation == Allocation::PriceTime {
                pool.take(book, side, until, open, self)
            } else {
                pool.take_allocated(book, side, until, open, policy, self)
            };
            match peg {
                Some(priced) if !open.is_zero() && self.executions_left != 0 => {
                    if self.risk.is_tracking() && self.cancel_over_notional(pool, &priced) {
                        continue;
                    }
                    open = pool.take_held(priced.slot, priced.tick, open, self);
                }
                _ => return open,
            }
        }
    }

    /// Like [`Self::take`], for a buy with a budget. It takes one price at a time, because the quantity cannot be
    /// calculated in advance: self-trade prevention removes offers, and icebergs add them.
    #[cold]
    #[inline(never)]
    fn take_within(
        &mut self,
        budget: &mut Budget,
        mut against: Against<'_>,
        limit: Limit,
        mut open: Quantity,
    ) -> Quantity {
        while self.executions_left != 0 {
            let peg = against.peg_inputs.as_ref().and_then(|inputs| self.pegs.first(self.instrument.0, inputs));
            let offers = against.book.best_of_all(Side::Sell).into_iter().chain(peg.map(|priced| priced.tick));
            let Some(tick) = offers.min() else {
                break;
            };
            if !limit.allows(Side::Buy, tick) {
                break;
            }
            let price = self.grid.magnitude(tick);
            let slice = open.min(budget.quantity_at(price));
            if slice.is_zero() {
                break;
            }
            // A decrement uses up the budget as a trade does. Otherwise each further slice would repeat it.
            let used_before = self.traded + self.decremented;
            self.withheld = open - slice;
            open = self.take(&mut against, Limit::Tick(tick), slice) + self.withheld;
            budget.spend(price, self.traded + self.decremented - used_before);
        }
        open
    }

    #[inline(always)]
    fn price(&self, fill: &Fill) -> Price {
        Price(self.grid.price(fill.tick))
    }

    /// Reports what the market sees of a fill. The aggressor is not in the book, so it does not appear.
    fn publish(&mut self, fill: &Fill) {
        let detail = &self.details[fill.slot as usize];
        let reference = self.extensions.display_reference(detail);
        let quantity = fill.resting_loss;
        let match_number = MatchNumber(self.last.match_number);
        let event = match fill.action {
            MatchAction::Trade if fill.hidden => {
                BookEvent::HiddenTrade { quantity, price: self.price(fill), match_number }
            }
            MatchAction::Trade => BookEvent::Executed { reference, quantity, match_number },
            _ if fill.hidden || quantity.is_zero() => return,
            _ if fill.resting_open.is_zero() => BookEvent::Deleted(reference),
            _ => BookEvent::Reduced { reference, quantity },
        };
        self.out.sink.book(self.instrument, &event);
    }

    /// The resting order's contribution to the risk totals.
    #[inline(always)]
    fn resting(&self, fill: &Fill) -> OrderRisk {
        let detail = &self.details[fill.slot as usize];
        // A pegged order counts at its valuation, regardless of its current price.
        let price = if detail.extension != NONE && self.pegs.holds(detail.extension) {
            u64::from(self.extensions.get(detail.extension).valuation)
        } else {
            self.price(fill).0.unsigned_abs()
        };
        OrderRisk {
            session: owner_session(fill.owner),
            firm: detail.firm(),
            instrument: self.instrument,
            side: self.side.opposite(),
            price,
        }
    }

    /// Cancels a resting pegged order if its current price would exceed a notional limit. Returns
    /// whether it did.
    #[cold]
    fn cancel_over_notional(&mut self, pool: &mut OrderPool, priced: &PricedPeg) -> bool {
        let order = *pool.order(priced.slot);
        let detail = self.details[priced.slot as usize];
        let counted = OrderRisk {
            session: owner_session(order.owner),
            firm: detail.firm(),
            instrument: self.instrument,
            side: order.side(),
            price: u64::from(self.extensions.get(detail.extension).valuation),
        };
        let limit = self.pegs.get(detail.extension).price;
        let price = self.grid.magnitude(priced.tick);
        if price <= live_cap(self.risk, &counted, &order, limit) {
            return false;
        }
        self.executions_left -= 1;
        pool.remove_held(priced.slot);
        self.sessions.unlink(self.details, counted.session, self.instrument, priced.slot);
        self.pegs.remove(detail.extension);
        self.extensions.remove(detail.extension, self.instrument);
        self.extensions.deadlines.leave(priced.slot, self.details);
        self.details[priced.slot as usize].extension = NONE;
        self.risk.release(self.risk.tracked(|| counted), order.open);
        let canceled = Canceled {
            user_ref: owner_ref(order.owner, order.number),
            quantity: order.open,
            reason: CancelReason::NotionalLimit,
        };
        self.out.deliver(self.sessions, counted.session, Event::Canceled(&canceled));
        true
    }

    /// Updates positions, balances, the stored trades and the market-maker protections.
    #[inline(always)]
    fn account(&mut self, fill: &Fill) -> Option<Settlement> {
        let resting = &self.details[fill.slot as usize];
        let sides = [(fill.owner, resting), (self.owner, self.detail)];
        for (owner, detail) in sides {
            let first = self.sessions.get(owner_session(owner)).first_protection;
            if first != NONE {
                let now = self.out.timestamp;
                self.risk.count_execution(first, detail.group_id, self.instrument, fill.quantity, now);
            }
        }
        self.risk.fill(
            Matching::Continuous,
            #[inline(always)]
            || {
                let side = |owner, number, detail: &Detail| TradeSide {
                    owner,
                    number,
                    firm: detail.firm(),
                    client_order_id: detail.client_order_id,
                };
                Trade {
                    match_number: self.last.match_number,
                    instrument: self.instrument,
                    quantity: fill.quantity,
                    price: OptionalPrice::some(self.grid.price(fill.tick)),
                    side: self.side,
                    counted: false,
                    resting: side(fill.owner, fill.number, resting),
                    aggressor: side(self.owner, self.number, self.detail),
                }
            },
        )
    }

    #[inline(always)]
    fn trade(&mut self, fill: &Fill) {
        self.last.match_number += 1;
        let settlement = self.account(fill);
        if self.order_rules.updates_at_trades {
            self.update_rule_states(fill.slot, self.price(fill), fill.quantity);
        }
        if self.traded.is_zero() {
            self.first_tick = fill.tick;
        }
        self.last_tick = fill.tick;
        self.traded += fill.quantity;
        let mut executed = Executed {
            user_ref: owner_ref(fill.owner, fill.number),
            quantity: fill.quantity,
            price: self.price(fill),
            liquidity: if fill.hidden { liquidity::ADDED_HIDDEN } else { liquidity::ADDED },
            match_number: MatchNumber(self.last.match_number),
        };
        if let Some(settlement) = &settlement {
            return self.deliver_settled(fill, executed, settlement);
        }
        if self.sessions.have_levels() {
            return self.deliver_by_level(fill, executed);
        }
        let resting = owner_session(fill.owner);
        self.out.deliver(self.sessions, resting, Event::Executed(&executed));
        executed.user_ref = owner_ref(self.owner, self.number);
        executed.liquidity = liquidity::REMOVED;
        let aggressor = owner_session(self.owner);
        self.out.deliver(self.sessions, aggressor, Event::Executed(&executed));
    }

    #[cold]
    #[inline(never)]
    fn update_rule_states(&mut self, resting_slot: u32, price: Price, quantity: Quantity) {
        let own = self.detail.firm();
        let resting = self.details[resting_slot as usize].firm();
        let (buyer, seller) = if self.side == Side::Buy { (own, resting) } else { (resting, own) };
        self.order_rules.update_instrument_at_trade(self.instrument, price, quantity);
        self.order_rules.update_firms_at_trade(self.firms, buyer, seller, price, quantity);
    }

    /// Reports a trade in a funded instrument.
    #[inline(never)]
    fn deliver_settled(&mut self, fill: &Fill, mut executed: Executed, settlement: &Settlement) {
        self.out.control(&Control::TradeSettled(*settlement));
        let resting = (owner_session(fill.owner), self.side.opposite());
        deliver_with_fee(self.sessions, self.firms, resting, &executed, self.detail, settlement, self.out);
        executed.user_ref = owner_ref(self.owner, self.number);
        executed.liquidity = liquidity::REMOVED;
        let aggressor = (owner_session(self.owner), self.side);
        let other = &self.details[fill.slot as usize];
        deliver_with_fee(self.sessions, self.firms, aggressor, &executed, other, settlement, self.out);
    }

    /// Reports a trade to both sides when some session has a protocol level above 0.
    #[cold]
    fn deliver_by_level(&mut self, fill: &Fill, mut executed: Executed) {
        let resting = owner_session(fill.owner);
        let aggressor = owner_session(self.owner);
        let sessions = &mut *self.sessions;
        let firms = self.firms;
        deliver_execution(sessions, firms, resting, &executed, self.detail, self.out);
        executed.user_ref = owner_ref(self.owner, self.number);
        executed.liquidity = liquidity::REMOVED;
        let other = &self.details[fill.slot as usize];
        deliver_execution(sessions, firms, aggressor, &executed, other, self.out);
    }

    /// Refreshes a reserve order, restates it and returns its new display quantity. If nothing is
    /// left, frees the extension and returns 0.
    fn refresh_or_end(&mut self, fill: &Fill, extension: u32) -> Quantity {
        let shown = if fill.cancels_resting() {
            Quantity::ZERO
        } else {
            let draw = Draw {
                seed: self.random_seed,
                reference: self.details[fill.slot as usize].reference,
                lot_size: self.lot_size,
            };
            self.extensions.refresh(extension, &draw, &mut self.last.reference)
        };
        if shown.is_zero() {
            if self.pegs.holds(extension) {
                self.pegs.remove(extension);
            }
            self.extensions.remove(extension, self.instrument);
            self.details[fill.slot as usize].extension = NONE;
            return Quantity::ZERO;
        }
        let refreshed = DisplayedOrder {
            reference: OrderReference(self.last.reference),
            side: self.side.opposite(),
            price: self.price(fill),
            quantity: shown,
        };
        self.out.book(self.instrument, || BookEvent::Added(refreshed));
        let user_ref = owner_ref(fill.owner, fill.number);
        let restated = Restated::display(user_ref, shown, Some(refreshed.reference));
        let session = owner_session(fill.owner);
        self.out.deliver(self.sessions, session, Event::Restated(&restated));
        shown
    }

    #[cold]
    fn prevent(&mut self, fill: &Fill) {
        let resting_loss = fill.resting_loss + self.prevent_in_reserve(fill);
        if fill.action == MatchAction::Decrement {
            self.decremented += fill.quantity;
        }
        if !resting_loss.is_zero() && self.extensions.first.is_kept {
            self.extensions.first.lose(fill.slot, resting_loss);
        }
        let resting = (fill.owner, fill.number, resting_loss, liquidity::ADDED);
        let ends = matches!(fill.action, MatchAction::CancelAggressor | MatchAction::CancelBoth);
        let withheld = if ends { core::mem::take(&mut self.withheld) } else { Quantity::ZERO };
        let aggressor = (self.owner, self.number, fill.aggressor_loss + withheld, liquidity::REMOVED);
        for (owner, number, decrement, liquidity) in [resting, aggressor] {
            if decrement.is_zero() {
                continue;
            }
            let canceled = SelfMatchCanceled {
                user_ref: owner_ref(owner, number),
                decrement,
                quantity_prevented: fill.quantity,
                price: self.price(fill),
                liquidity,
                strategy: self.self_trade,
            };
            let session = owner_session(owner);
            self.out.deliver(self.sessions, session, Event::SelfMatchCanceled(&canceled));
        }
    }

    /// Returns what self-trade prevention takes from the resting order's reserve. If the order stays, this subtracts
    /// it; otherwise the caller removes the reserve with the order.
    fn prevent_in_reserve(&mut self, fill: &Fill) -> Quantity {
        let extension = self.details[fill.slot as usize].extension;
        let reserve = self.extensions.of(extension).reserve;
        if fill.cancels_resting() {
            return reserve;
        }
        if fill.action != MatchAction::Decrement || reserve.is_zero() {
            return Quantity::ZERO;
        }
        let lost = fill.quantity - fill.resting_loss;
        self.extensions.lower(extension, fill.resting_open, fill.resting_open + (reserve - lost));
        self.risk.resize(self.risk.tracked(|| self.resting(fill)), lost);
        lost
    }
}

impl StateMachine {
    /// Matches an order as far as possible, in at most `work_max` executions. Only a market buy has a budget.
    #[inline(always)]
    pub(crate) fn execute<S: EventSink>(
        &mut self,
        order: &Aggressor,
        budget: Option<&mut Budget>,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> Outcome {
        if self.risk.is_tracking()
            && self.would_take(order)
            && let Some(cap) = self.binding_cap(order, detail)
        {
            return self.execute_capped(order, cap, budget, detail, out);
        }
        if !order.min_quantity.is_zero()
            && let Some(outcome) = self.miss_minimum(order, detail, out.sink)
        {
            return outcome;
        }
        let Admitted { side, limit, .. } = order.admitted;
        let pegged = self.has_pegs(order.instrument);
        let peg_inputs = pegged.then(|| self.peg_inputs(order.instrument, side.opposite()));
        if !pegged && !self.instruments.get(order.instrument).book.would_match(side, limit) {
            return Outcome::untraded(order);
        }
        if self.order_rules.updates_at_trades {
            self.prepare_rule_for_trades(order.instrument, true);
        }
        let instrument = self.instruments.get_mut(order.instrument);
        let first_match = self.last.match_number;
        let mut executions = Executions {
            sessions: &mut self.sessions,
            firms: &self.firms,
            directory: &self.directory,
            features: &self.features,
            details: &mut self.details,
            extensions: &mut self.extensions,
            last: &mut self.last,
            pegs: &mut self.pegs,
            risk: &mut self.risk,
            order_rules: &mut self.order_rules,
            out,
            instrument: order.instrument,
            grid: instrument.grid(),
            lot_size: instrument.lot_size,
            random_seed: self.random_seed,
            side,
            detail,
            owner: order.owner,
            number: order.number,
            self_trade: order.self_trade,
            traded: Quantity::ZERO,
            decremented: Quantity::ZERO,
            executions_left: self.features.work_max,
            withheld: Quantity::ZERO,
            first_tick: 0,
            last_tick: 0,
        };
        let policy = AllocationPolicy { allocation: instrument.allocation, lot_size: instrument.lot_size };
        let mut against = Against { pool: &mut self.pool, book: &mut instrument.book, policy, peg_inputs };
        let mut left = match budget {
            None => executions.take(&mut against, limit, order.open),
            Some(budget) => executions.take_within(budget, against, limit, order.open),
        };
        let traded = executions.traded;
        let decremented = executions.decremented;
        let first = executions.first_tick;
        let last = executions.last_tick;
        let executions_left = executions.executions_left;
        self.work.done += self.features.work_max - executions_left;
        if !traded.is_zero() {
            let trades = (self.last.match_number - first_match) as u32;
            let prices = [first, last].map(|tick| instrument.grid().price(tick));
            instrument.statistics.traded(prices[0], prices[1], u64::from(traded), trades);
            self.traded_at(order.instrument, prices[0], prices[1]);
            if first != last && self.active.is_guarded {
                self.count_order_event(Guarded::TradesThrough, order, detail.firm(), Limit::Tick(first.max(last)));
            }
        }
        if !decremented.is_zero() && self.would_rest_below_minimum(order, detail, left) {
            self.cancel_remainder(order, left, CancelReason::SelfMatch, out);
            left = Quantity::ZERO;
        }
        let limited = executions_left == 0 && !left.is_zero() && self.would_take(order);
        Outcome { left, traded, limited }
    }

    /// Returns whether the remainder `left` of an aggressor would stay live, and is below the minimum notional at the
    /// aggressor's limit. The band has already bounded that limit, so it is the price at which the order would rest.
    #[cold]
    fn would_rest_below_minimum(&self, order: &Aggressor, detail: &Detail, left: Quantity) -> bool {
        // A pegged order that is already live has an extension.
        let may_rest = order.admitted.rests_at.is_some() || order.admitted.peg || detail.extension != NONE;
        let Limit::Tick(tick) = order.admitted.limit else {
            return false;
        };
        let price = self.instruments.get(order.instrument).grid().magnitude(tick);
        may_rest && !left.is_zero() && self.is_below_notional_min(order.instrument, price, left)
    }

    /// Records that an order traded from price `first` to price `last`: sets the last trade price and
    /// triggers stops.
    #[inline(always)]
    pub(crate) fn traded_at(&mut self, instrument: Locate, first: i64, last: i64) {
        self.instruments.get_mut(instrument).last_price = OptionalPrice::some(last);
        if self.stops.any() {
            // The prices of one order's trades are monotonic, so the trades in between trigger no
            // additional stops.
            self.trigger_stops(instrument, first);
            if last != first {
                self.trigger_stops(instrument, last);
            }
            if self.stops.any_triggered() || !self.has_work_left() {
                self.touched.add(instrument.0);
            }
        }
    }
}
