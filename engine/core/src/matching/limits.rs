//! Pre-trade risk limits of sessions and firms: the operator sets them, and each new order is
//! checked against them.
//!
//! The check assumes that the whole order executes. A lower limit does not cancel orders that are already live.
//! `notional.rs` has the price at which an order is valued, and checks the notional limits again when it executes.

use crate::book::Limit;
use crate::matching::admission::{Admitted, OrderRequest};
use crate::matching::options::Options;
use crate::matching::outbox::Outbox;
use crate::matching::reject::cold;
use crate::matching::staging::Pending;
use crate::state::machine::StateMachine;
use crate::state::risk::conversion::Notional;
use crate::state::risk::limits::Limits;
use crate::state::risk::position::FREE_POSITION;
use crate::state::risk::throttle::Throttle;
use crate::state::risk::{LimitUsage, Scope, notional};
use core::hint::select_unpredictable;
use lockstep_record::command::{ArchivedSetLimits, ArchivedSetThrottle};
use lockstep_record::event::{EventSink, Refusal, RejectReason};
use lockstep_record::{FirmId, Locate, Quantity, Record, SessionId, Side};

impl StateMachine {
    pub(crate) fn set_limits<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetLimits,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let (scope, limits) = self.check_set_limits(record, body, &self.nothing_pending())?;
        let usage = match scope {
            Scope::Session(id) => self.risk.session_mut(id),
            Scope::Firm(id) => &mut self.risk.firm_mut(id).usage,
            _ => unreachable!("only sessions and firms have limits"),
        };
        let before = core::mem::replace(&mut usage.limits, limits);
        self.risk.conversion.notional_limits += u32::from(limits.limits_notional());
        self.risk.conversion.notional_limits -= u32::from(before.limits_notional());
        self.risk.converts |= limits.quantity_exponent != 0;
        match scope {
            Scope::Session(id) => self.apply_session_default(id),
            Scope::Firm(id) => self.apply_firm_default(id),
            Scope::Venue | Scope::Node => {}
        }
        self.ensure_tracking();
        Ok(())
    }

    /// The limits of all sessions and firms.
    pub(crate) fn all_limits(&self) -> impl Iterator<Item = &Limits> {
        let sessions = self.sessions.defined().map(|id| self.risk.session(id));
        let firms = self.firms.defined().map(|(id, _)| &self.risk.firm(id).usage);
        sessions.chain(firms).map(|usage| &usage.limits)
    }

    /// Returns the session or the firm, and its new limits.
    pub(crate) fn check_set_limits(
        &self,
        record: &Record<'_>,
        body: &ArchivedSetLimits,
        pending: &Pending,
    ) -> Result<(Scope, Limits), Refusal> {
        let limits = Limits::of(body, record.parts()).ok_or(Refusal::Value)?;
        let scope = Scope::read(body.scope, body.id.to_native()).ok_or(Refusal::Value)?;
        // Positions belong to firms, and exist only if `positions_max` is set.
        if limits.limits_position() && !matches!(scope, Scope::Firm(_)) {
            return Err(Refusal::Value);
        }
        if limits.limits_position() && pending.risk_bounds.positions_max == 0 {
            return Err(Refusal::PositionCapacity);
        }
        let is_defined = match scope {
            Scope::Session(id) => self.has_session(id, pending),
            Scope::Firm(id) => self.has_firm(id, pending),
            _ => return Err(Refusal::Value),
        };
        if !is_defined {
            return Err(Refusal::Undefined);
        }
        if limits.limits_notional() {
            self.check_covered(self.rates_after(pending), pending)?;
        }
        Ok((scope, limits))
    }

    pub(crate) fn check_throttle(&self, body: &ArchivedSetThrottle, pending: &Pending) -> Result<(), Refusal> {
        if !self.has_session(SessionId(body.session.to_native()), pending) {
            return Err(Refusal::Undefined);
        }
        if (body.window == 0) != (body.messages_max == 0) {
            return Err(Refusal::Value);
        }
        Ok(())
    }

    pub(crate) fn set_throttle<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetThrottle,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = SessionId(body.session.to_native());
        let window = body.window.to_native();
        let messages_max = body.messages_max.to_native();
        self.check_throttle(body, &self.nothing_pending())?;
        *self.risk.throttle_mut(id) = Throttle { window, messages_max, ..Throttle::default() };
        self.update_screening(id);
        Ok(())
    }
}

#[inline(always)]
fn exceeds(limit: u64, value: i128) -> bool {
    (limit != 0) & (value > i128::from(limit))
}

/// The fields of a new order that the risk checks need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IncomingOrder {
    pub session: SessionId,
    pub firm: FirmId,
    pub instrument: Locate,
    pub side: Side,
    /// See [`StateMachine::valuation`].
    pub price: u64,
    /// Total quantity of the replace chain.
    pub total: Quantity,
    /// Quantity that would be open.
    pub open: Quantity,
    /// True if the order may rest in the book or wait for its trigger.
    pub may_rest: bool,
}

/// The prices of a new order, which have passed `check_request`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrderPrices {
    pub limit: i64,
    /// 0 if it has none.
    pub stop: i64,
    pub is_pegged: bool,
}

/// What a new order adds to the totals of a session or a firm.
struct Increment {
    total: Quantity,
    worth: i128,
    may_rest: bool,
    /// Additional live orders.
    orders: i64,
    /// Additional open notional.
    notional: i128,
}

impl LimitUsage {
    /// A bit for each exceeded limit, in the order of the checks. It has no branch, because nearly always no limit is
    /// exceeded.
    #[inline(always)]
    fn exceeded(&self, increment: &Increment) -> u32 {
        let Self { exposure, limits, open_orders_max } = self;
        let open_orders = i64::from(exposure.open_orders) + increment.orders;
        let open_notional = exposure.open_notional as i128 + increment.notional;
        let most = *open_orders_max;
        let quantity = (limits.order_quantity_max != 0) & (increment.total > Quantity(limits.order_quantity_max));
        let notional = exceeds(limits.order_notional_max, increment.worth);
        let orders = increment.may_rest & (most != 0) & (open_orders > i64::from(most));
        let open = exceeds(limits.open_notional_max, open_notional);
        u32::from(quantity) | u32::from(notional) << 1 | u32::from(orders) << 2 | u32::from(open) << 3
    }
}

#[cold]
fn first_exceeded(bits: u32) -> RejectReason {
    match bits.trailing_zeros() {
        0 => RejectReason::RiskMaxQuantity,
        1 => RejectReason::RiskSingleOrderNotional,
        2 => RejectReason::RiskAggregateExposure,
        _ => RejectReason::ExceedsMaxNotional,
    }
}

impl StateMachine {
    /// Checks a new order, or a replacement of the live order at `replaced`, against all limits and the firm's funds.
    #[inline(always)]
    pub(crate) fn check_limits(
        &self,
        (session, firm, instrument): (SessionId, FirmId, Locate),
        request: &OrderRequest,
        admitted: &Admitted,
        options: &Options,
        replaced: Option<u32>,
    ) -> Result<(), RejectReason> {
        if !self.risk.is_tracking() {
            return Ok(());
        }
        let executed = replaced.map_or(Quantity::ZERO, |slot| self.pool.order(slot).executed);
        let incoming = IncomingOrder {
            session,
            firm,
            instrument,
            side: admitted.side,
            price: u64::from(self.valuation(instrument, admitted, request.price, options.stop_price)),
            total: request.quantity,
            open: request.quantity - executed,
            may_rest: admitted.rests_at.is_some() || admitted.stop || admitted.peg,
        };
        if self.features.instrument_limits {
            let prices = OrderPrices { limit: request.price, stop: options.stop_price, is_pegged: admitted.peg };
            self.check_instrument_limits(&incoming, prices, replaced)?;
        }
        match replaced {
            None => self.check_new(&incoming),
            Some(slot) => self.check_replacing(&incoming, slot),
        }?;
        if self.risk.ledger.is_funded(instrument) {
            return self.check_funds(&incoming, admitted.limit == Limit::Market, options, replaced);
        }
        Ok(())
    }

    /// Compiled on its own, so that a new order skips the arithmetic for a replaced one.
    #[inline(never)]
    fn check_new(&self, incoming: &IncomingOrder) -> Result<(), RejectReason> {
        self.check_incoming(incoming, None)
    }

    #[inline(never)]
    fn check_replacing(&self, incoming: &IncomingOrder, replaced: u32) -> Result<(), RejectReason> {
        self.check_incoming(incoming, Some(replaced))
    }

    #[inline(always)]
    fn check_incoming(&self, incoming: &IncomingOrder, replaced: Option<u32>) -> Result<(), RejectReason> {
        // What the replaced order releases.
        let freed = replaced.map(|slot| (self.order_risk(slot), self.open_of(slot)));
        let (orders, freed_notional) = freed.map_or((0, 0), |(order, open)| (1, notional(order.price, open) as i128));
        // Prices and quantities have at most 32 bits (state/features.rs).
        let worth = |quantity| notional(incoming.price, quantity) as i128;
        let increment = Increment {
            total: incoming.total,
            worth: worth(incoming.total),
            may_rest: incoming.may_rest,
            orders: 1 - orders,
            notional: worth(incoming.open) - freed_notional,
        };
        let freed = freed.map_or(0, |(_, open)| i128::from(open));
        if self.risk.converts {
            return self.check_converted(*incoming, freed_notional as u128, freed);
        }
        let session = self.risk.session(incoming.session).exceeded(&increment);
        let firm = self.risk.firm(incoming.firm).usage.exceeded(&increment);
        if session | firm != 0 {
            return Err(first_exceeded(session | firm));
        }
        self.check_position(incoming, freed, exceeds)
    }

    /// The same checks, for any scale and currency. A replacement releases `freed_notional` and the open quantity
    /// `freed`.
    #[cold]
    #[inline(never)]
    fn check_converted(&self, incoming: IncomingOrder, freed_notional: u128, freed: i128) -> Result<(), RejectReason> {
        let conversion = &self.risk.conversion;
        let id = incoming.instrument;
        let unit = conversion.units(id).quantity_unit();
        let worth = |quantity| conversion.value(id, notional(incoming.price, quantity));
        let mut bits = 0;
        for (LimitUsage { exposure, limits, open_orders_max }, totals) in
            self.risk.usages(incoming.session, incoming.firm)
        {
            let quantity = limits.is_exceeded(limits.order_quantity_max.into(), incoming.total.into(), unit);
            let limit = limits.order_notional_max;
            let single = limit != 0 && worth(incoming.total) > Notional::plain(limit.into());
            let open_orders = i128::from(exposure.open_orders) + i128::from(freed == 0);
            let orders = incoming.may_rest && exceeds((*open_orders_max).into(), open_orders);
            let limit = limits.open_notional_max;
            let open = limit != 0 && {
                let all = conversion.sum(exposure.open_notional, totals).plus(worth(incoming.open));
                all > Notional::plain(limit.into()).plus(conversion.value(id, freed_notional))
            };
            bits |= u32::from(quantity) | u32::from(single) << 1 | u32::from(orders) << 2 | u32::from(open) << 3;
        }
        if bits != 0 {
            return Err(first_exceeded(bits));
        }
        let limits = &self.risk.firm(incoming.firm).usage.limits;
        self.check_position(&incoming, freed, |limit, quantity| limits.is_exceeded(limit, quantity, unit))
    }

    /// Checks the firm's position limits. A replacement first releases the open quantity `freed` on
    /// this side. `exceeds` compares a limit with a quantity of this instrument.
    #[inline(always)]
    fn check_position(
        &self,
        incoming: &IncomingOrder,
        freed: i128,
        exceeds: impl Fn(u64, i128) -> bool,
    ) -> Result<(), RejectReason> {
        let positions = &self.risk.positions;
        if positions.lacks_capacity(incoming.firm, incoming.instrument) {
            return Err(cold(RejectReason::PositionsFull));
        }
        let limits = &self.risk.firm(incoming.firm).usage.limits;
        if !limits.limits_position() {
            return Ok(());
        }
        let position = positions.find(incoming.firm, incoming.instrument).unwrap_or(&FREE_POSITION);
        let open = i128::from(incoming.open) - freed;
        let net = position.net();
        // A buy counts towards the long limit, a sell towards the short limit. There is no branch on the side, because
        // it would be unpredictable.
        let buys = incoming.side == Side::Buy;
        let net = select_unpredictable(buys, net, -net);
        let opened = select_unpredictable(buys, position.open_buy, position.open_sell);
        let most = select_unpredictable(buys, limits.long_max, limits.short_max);
        let exceeded = exceeds(most, net + i128::from(opened) + open);
        if exceeded | exceeds(limits.gross_max, position.gross(positions.day()) + open) {
            return Err(RejectReason::SharesExceedThreshold);
        }
        Ok(())
    }
}
