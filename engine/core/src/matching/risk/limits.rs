//! Pre-trade risk limits of sessions and firms: the operator sets them, and each new order is
//! checked against them.
//!
//! The check assumes that the whole order executes. A lower limit does not cancel orders that are already live.
//! `notional.rs` has the price at which an order is valued, and checks the notional limits again when it executes.

use crate::book::Limit;
use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::{Admitted, OrderRequest};
use crate::matching::request::options::Options;
use crate::matching::request::reject::cold;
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
        out: &mut Outbox<'_, S>,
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
        self.ensure_tracking(&mut || out.sink.progress());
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
    limit != 0 && value > i128::from(limit)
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
    pub is_stop: bool,
    pub is_pegged: bool,
}

/// What a replacement releases: the original order's price in the totals, and its open quantity. Both are 0 for a new
/// order.
#[derive(Clone, Copy, Debug)]
struct Freed {
    price: u64,
    open: Quantity,
}

impl LimitUsage {
    /// Returns whether one more live order would exceed the limit. A replacement takes the place of its original.
    #[inline(always)]
    fn lacks_room_for_order(&self, freed: Freed) -> bool {
        exceeds(self.open_orders_max.into(), i128::from(self.exposure.open_orders) + i128::from(freed.open.is_zero()))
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
            let prices = OrderPrices {
                limit: request.price,
                stop: options.stop_price,
                is_stop: admitted.stop,
                is_pegged: admitted.peg,
            };
            self.check_instrument_limits(&incoming, prices, admitted.slice_min(), replaced)?;
        }
        let freed = match replaced {
            Some(slot) => Freed { price: self.order_risk(slot).price, open: self.open_of(slot) },
            None => Freed { price: 0, open: Quantity::ZERO },
        };
        if self.risk.converts {
            self.check_converted(&incoming, freed)?;
        } else {
            self.check_plain(&incoming, freed)?;
        }
        if self.risk.ledger.is_funded(instrument) {
            return self.check_funds(&incoming, admitted.limit == Limit::Market, options, replaced);
        }
        Ok(())
    }

    /// Checks the limits of the session and the firm, in a venue that has only the default units.
    #[inline(always)]
    fn check_plain(&self, incoming: &IncomingOrder, freed: Freed) -> Result<(), RejectReason> {
        let session = self.risk.session(incoming.session);
        let firm = &self.risk.firm(incoming.firm).usage;
        let is_too_large = |usage: &LimitUsage| exceeds(usage.limits.order_quantity_max.into(), incoming.total.into());
        if is_too_large(session) || is_too_large(firm) {
            return Err(cold(RejectReason::RiskMaxQuantity));
        }
        // Prices and quantities have at most 32 bits (state/features/values.rs).
        let worth = notional(incoming.price, incoming.total) as i128;
        if exceeds(session.limits.order_notional_max, worth) || exceeds(firm.limits.order_notional_max, worth) {
            return Err(cold(RejectReason::RiskSingleOrderNotional));
        }
        if incoming.may_rest && (session.lacks_room_for_order(freed) || firm.lacks_room_for_order(freed)) {
            return Err(cold(RejectReason::RiskAggregateExposure));
        }
        let added = notional(incoming.price, incoming.open) as i128 - notional(freed.price, freed.open) as i128;
        let is_overexposed =
            |usage: &LimitUsage| exceeds(usage.limits.open_notional_max, usage.exposure.open_notional as i128 + added);
        if is_overexposed(session) || is_overexposed(firm) {
            return Err(cold(RejectReason::ExceedsMaxNotional));
        }
        self.check_position(incoming, freed.open, exceeds)
    }

    /// The checks of [`Self::check_plain`], for any scale and currency.
    #[inline(never)]
    fn check_converted(&self, incoming: &IncomingOrder, freed: Freed) -> Result<(), RejectReason> {
        let conversion = &self.risk.conversion;
        let id = incoming.instrument;
        let unit = conversion.units(id).quantity_unit();
        let session = self.risk.session(incoming.session);
        let firm = &self.risk.firm(incoming.firm).usage;
        for limits in [&session.limits, &firm.limits] {
            if limits.is_exceeded(limits.order_quantity_max.into(), incoming.total.into(), unit) {
                return Err(cold(RejectReason::RiskMaxQuantity));
            }
        }
        let worth = |price, quantity| conversion.value(id, notional(price, quantity));
        for limit in [session.limits.order_notional_max, firm.limits.order_notional_max] {
            if limit != 0 && worth(incoming.price, incoming.total) > Notional::plain(limit.into()) {
                return Err(cold(RejectReason::RiskSingleOrderNotional));
            }
        }
        if incoming.may_rest && (session.lacks_room_for_order(freed) || firm.lacks_room_for_order(freed)) {
            return Err(cold(RejectReason::RiskAggregateExposure));
        }
        if session.limits.limits_notional() || firm.limits.limits_notional() {
            for (usage, totals) in self.risk.usages(incoming.session, incoming.firm) {
                let limit = usage.limits.open_notional_max;
                if limit == 0 {
                    continue;
                }
                let open = conversion.sum(usage.exposure.open_notional, totals);
                let allowed = Notional::plain(limit.into()).plus(worth(freed.price, freed.open));
                if open.plus(worth(incoming.price, incoming.open)) > allowed {
                    return Err(cold(RejectReason::ExceedsMaxNotional));
                }
            }
        }
        self.check_position(incoming, freed.open, |limit, quantity| firm.limits.is_exceeded(limit, quantity, unit))
    }

    /// Checks the firm's position limits. A replacement first releases the open quantity `freed` on
    /// this side. `exceeds` compares a limit with a quantity of this instrument.
    #[inline(always)]
    fn check_position(
        &self,
        incoming: &IncomingOrder,
        freed: Quantity,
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
        let open = i128::from(incoming.open) - i128::from(freed);
        let net = position.net();
        // A buy counts towards the long limit, a sell towards the short limit. There is no branch on the side, because
        // it would be unpredictable.
        let buys = incoming.side == Side::Buy;
        let net = select_unpredictable(buys, net, -net);
        let opened = select_unpredictable(buys, position.open_buy, position.open_sell);
        let most = select_unpredictable(buys, limits.long_max, limits.short_max);
        let exceeded = exceeds(most, net + i128::from(opened) + open);
        if exceeded || exceeds(limits.gross_max, position.gross(positions.day()) + open) {
            return Err(cold(RejectReason::SharesExceedThreshold));
        }
        Ok(())
    }
}
