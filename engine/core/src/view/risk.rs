//! Views of limits, request rates and protections: how much of each is used. They never run on the hot path.

use crate::state::machine::StateMachine;
use crate::state::risk::conversion::Notional;
use crate::state::risk::limits::Limits;
use crate::state::risk::position::Position;
use crate::state::risk::rates::Rates;
use crate::state::risk::trade::TradeSide;
use crate::state::risk::{Exposure, RiskBounds, Scope, notional};
use crate::state::sessions::session::{owner_ref, owner_session};
use crate::table::NONE;
use lockstep_record::event::Refusal;
use lockstep_record::event::UserRef;
use lockstep_record::{Currency, FirmId, InstrumentId, Locate, MatchNumber, Quantity, SessionId, Side, Timestamp};

/// A firm's position in an instrument, as quantities.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PositionView {
    pub firm: FirmId,
    pub instrument: InstrumentId,
    /// A negative value is a short position.
    pub net: i128,
    /// Quantity bought today, excluding broken trades.
    pub bought: u64,
    pub sold: u64,
    /// Open quantity of live buy orders.
    pub open_buy: u64,
    pub open_sell: u64,
}

/// A session's throttle, and how much of it is used in the current window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ThrottleView {
    /// Length of the window in ns.
    pub window: u64,
    pub messages_max: u32,
    pub count: u32,
    pub start: Timestamp,
}

/// A market-maker protection, and what it has counted in the current window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProtectionView {
    /// `None`: all orders of the session.
    pub group_id: Option<u16>,
    /// Length of the window in ns.
    pub window: u64,
    /// Highest number of executions in a window; 0 = no limit.
    pub executions_max: u32,
    /// Quantities are real ones, in 10^-[`QUANTITY_DECIMALS`](crate::QUANTITY_DECIMALS).
    pub quantity_max: u128,
    pub executions: u32,
    pub quantity: u128,
    pub start: Timestamp,
    /// True if it has tripped: its orders were cancelled, and new ones are refused.
    pub tripped: bool,
}

/// A trade of the day that the operator can break.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TradeView {
    pub match_number: MatchNumber,
    pub instrument: InstrumentId,
    pub quantity: Quantity,
    pub buyer: TradeSideView,
    pub seller: TradeSideView,
}

/// One side of a trade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TradeSideView {
    pub session: SessionId,
    pub firm: FirmId,
    pub user_ref: UserRef,
}

impl StateMachine {
    /// The capacities of the risk tables.
    pub fn risk_bounds(&self) -> RiskBounds {
        self.risk.bounds
    }

    /// Number of positions that hold a slot, which `positions_max` limits.
    pub fn position_count(&self) -> u32 {
        self.risk.positions.live()
    }

    pub fn session_limits(&self, id: SessionId) -> Option<Limits> {
        self.sessions.find(id).map(|_| self.risk.session(id).limits)
    }

    pub fn firm_limits(&self, id: FirmId) -> Option<Limits> {
        let defined = self.firms.is_defined(id);
        defined.then(|| self.risk.firm(id).usage.limits)
    }

    /// [`Self::firm_limits`], with the venue's default for `open_orders_max` where the firm has none.
    pub fn firm_limits_in_force(&self, id: FirmId) -> Option<Limits> {
        let own = self.firm_limits(id)?;
        Some(Limits { open_orders_max: self.risk.firm(id).usage.open_orders_max, ..own })
    }

    /// The tracked totals of a session's live orders. `None` while no limits or positions are in
    /// use.
    pub fn tracked_session_exposure(&self, id: SessionId) -> Option<Exposure> {
        let counted = self.risk.is_tracking() && self.sessions.find(id).is_some();
        counted.then(|| self.risk.session(id).exposure)
    }

    /// The tracked totals of a firm's live orders. `None` while no limits or positions are in use.
    pub fn tracked_firm_exposure(&self, id: FirmId) -> Option<Exposure> {
        let counted = self.risk.is_tracking() && self.firms.is_defined(id);
        counted.then(|| self.risk.firm(id).usage.exposure)
    }

    /// The limit currency and the rates of other currencies.
    pub fn rates(&self) -> Rates {
        self.risk.conversion.rates.sorted()
    }

    /// The value of all live orders of a defined session or firm, in the limit currency. `None` while totals are not
    /// tracked, or while a quote currency has no rate.
    pub fn open_notional(&self, scope: Scope) -> Option<Notional> {
        let conversion = &self.risk.conversion;
        let (exposure, totals) = match scope {
            Scope::Session(id) => (self.tracked_session_exposure(id)?, conversion.of_session(id)),
            Scope::Firm(id) => (self.tracked_firm_exposure(id)?, conversion.of_firm(id)),
            Scope::Venue | Scope::Node => return None,
        };
        let is_covered = self.quote_currencies().all(|it| conversion.rates.covers(it));
        is_covered.then(|| conversion.sum(exposure.open_notional, totals))
    }

    /// The stated quote currencies of all defined instruments, in ascending order.
    pub fn quote_currencies(&self) -> impl Iterator<Item = Currency> + '_ {
        self.directory.quote_currencies()
    }

    /// How long sessions have to reconnect after a leader change, in ns; 0 = until the next day
    /// opens.
    pub fn grace_period(&self) -> u64 {
        self.risk.grace.period
    }

    /// Calculates the totals of a session's live orders by visiting them.
    ///
    /// The notional omits instruments whose currency or scale needs a conversion; [`Self::open_notional`] has them all.
    pub fn session_exposure(&self, id: SessionId) -> Exposure {
        self.exposure_of(id, |_| true)
    }

    /// Calculates the totals of a firm's live orders by visiting all live orders.
    /// The notional omits the same instruments as in [`Self::session_exposure`].
    pub fn firm_exposure(&self, firm: FirmId) -> Exposure {
        let mut sum = Exposure::default();
        for id in self.sessions.defined() {
            let part = self.exposure_of(id, |of| of == firm);
            sum.open_orders += part.open_orders;
            sum.open_notional += part.open_notional;
        }
        sum
    }

    fn exposure_of(&self, id: SessionId, selected: impl Fn(FirmId) -> bool) -> Exposure {
        let mut sum = Exposure::default();
        let mut slot = self.sessions.find(id).map_or(NONE, |session| session.first_order);
        while slot != NONE {
            let order = self.order_risk(slot);
            if selected(order.firm) {
                sum.open_orders += 1;
                if self.risk.conversion.units(order.instrument).is_plain() {
                    sum.open_notional += notional(order.price, self.open_of(slot));
                }
            }
            slot = self.details[slot as usize].next;
        }
        sum
    }

    /// All positions, by firm, then by instrument. Allocates.
    pub fn positions(&self) -> impl Iterator<Item = PositionView> + '_ {
        let sorted = self.risk.positions.sorted();
        sorted
            .into_iter()
            .filter(|position| self.instruments.is_defined(Locate(position.instrument)))
            .map(|position| self.position_view(&position))
    }

    /// A firm's position in an instrument, if it has one.
    pub fn position(&self, firm: FirmId, instrument: InstrumentId) -> Option<PositionView> {
        let defined = self.firms.is_defined(firm) && self.instruments.is_defined(self.locate(instrument.0));
        let position = defined.then(|| self.risk.positions.find(firm, self.locate(instrument.0)));
        position.flatten().map(|position| self.position_view(position))
    }

    /// The session's throttle. `None` if it has none.
    pub fn throttle(&self, id: SessionId) -> Option<ThrottleView> {
        self.sessions.find(id)?;
        let throttle = self.risk.throttle(id);
        (throttle.messages_max != 0).then_some(ThrottleView {
            window: throttle.window,
            messages_max: throttle.messages_max,
            count: throttle.count,
            start: throttle.start,
        })
    }

    /// A session's market-maker protections: the one for all orders first, then by group.
    pub fn protections(&self, id: SessionId) -> impl Iterator<Item = ProtectionView> + '_ {
        let first = self.sessions.find(id).map_or(NONE, |session| session.first_protection);
        let list = self.risk.protections.list(first);
        list.map(|protection| ProtectionView {
            group_id: protection.group_id(),
            window: protection.window,
            executions_max: protection.executions_max,
            quantity_max: protection.quantity_max,
            executions: protection.executions,
            quantity: protection.quantity,
            start: protection.start,
            tripped: protection.tripped,
        })
    }

    /// A trade that can be broken, or why it cannot.
    pub fn breakable_trade(&self, match_number: MatchNumber) -> Result<TradeView, Refusal> {
        let trade = self.risk.breakable(match_number.0, self.last.match_number)?;
        let side = |side: &TradeSide| TradeSideView {
            session: owner_session(side.owner),
            firm: side.firm,
            user_ref: owner_ref(side.owner, side.number),
        };
        let aggressor = side(&trade.aggressor);
        let resting = side(&trade.resting);
        let (buyer, seller) = match trade.side {
            Side::Buy => (aggressor, resting),
            _ => (resting, aggressor),
        };
        Ok(TradeView {
            match_number,
            instrument: self.instruments.id(trade.instrument),
            quantity: trade.quantity,
            buyer,
            seller,
        })
    }

    /// Match numbers of the trades that can be broken, in ascending order.
    pub fn breakable_trades(&self) -> impl Iterator<Item = MatchNumber> + '_ {
        let known = self.risk.trades.known();
        // A broken trade has quantity 0. A funded trade cannot be broken, because its proceeds may have been spent.
        let unbroken = known.filter(|trade| !trade.quantity.is_zero() && !self.risk.ledger.is_funded(trade.instrument));
        unbroken.map(|trade| MatchNumber(trade.match_number))
    }

    fn position_view(&self, position: &Position) -> PositionView {
        let position = self.risk.positions.today(position);
        PositionView {
            firm: FirmId(position.firm),
            instrument: self.instruments.id(Locate(position.instrument)),
            net: position.net(),
            bought: position.bought,
            sold: position.sold,
            open_buy: position.open_buy,
            open_sell: position.open_sell,
        }
    }
}
