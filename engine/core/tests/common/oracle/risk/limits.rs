//! The oracle's limits, throttles, market-maker protections, positions and trades.
//!
//! It sums all live orders on each check.

use crate::oracle::definition::scale;
use crate::oracle::orders::pegs;
use crate::oracle::*;
use lockstep_record::Quantity;
use std::collections::BTreeSet;

/// One side of a trade, as stored for a later correction.
#[derive(Clone)]
struct Side {
    session: u32,
    user_ref: UserRef,
    firm: u32,
    buy: bool,
    id: [u8; 14],
}

#[derive(Clone)]
struct Trade {
    number: u64,
    instrument: u32,
    quantity: u32,
    /// Resting side, then aggressor.
    sides: [Side; 2],
    counted: bool,
}

/// The limits of a record, and the real value of one unit of its quantities.
#[derive(Clone)]
pub(crate) struct Limits(SetLimits, i128);

impl std::ops::Deref for Limits {
    type Target = SetLimits;

    fn deref(&self) -> &SetLimits {
        &self.0
    }
}

#[derive(Clone)]
struct Guard {
    body: SetProtection,
    /// The real value of one unit of the body's quantity. `quantity` is a real one.
    unit: i128,
    start: u64,
    executions: u64,
    quantity: i128,
    tripped: bool,
    pending: bool,
}

#[derive(Clone, Default)]
struct Throttle {
    window: u64,
    most: u32,
    start: u64,
    count: u64,
}

#[derive(Clone, Copy, Default)]
struct Position {
    carried: i128,
    bought: i128,
    sold: i128,
}

#[derive(Clone, Default)]
pub(crate) struct Risk {
    pub positions_max: u32,
    trades_max: u32,
    protections_max: u32,
    pub(crate) sessions: BTreeMap<u32, Limits>,
    pub(crate) firms: BTreeMap<u32, Limits>,
    pub(crate) rates: scale::Rates,
    positions: BTreeMap<(u32, u32), Position>,
    trades: Vec<Trade>,
    last_of_previous_day: u64,
    /// By session and then 0 for all orders, or group + 1.
    guards: BTreeMap<(u32, u32), Guard>,
    throttles: BTreeMap<u32, Throttle>,
    pub over_rate: bool,
    /// Disconnected sessions and when their orders are cancelled; `NEVER` = no deadline yet.
    pub disconnected: BTreeMap<u32, u64>,
    grace: u64,
    /// The earliest of these times when they last changed; 0 = none.
    pub deadline: u64,
}

/// The deadline of a session that has none.
pub const NEVER: u64 = u64::MAX;

impl Risk {
    /// Adds one deadline. That of a session which has reconnected stays the earliest.
    pub(crate) fn await_until(&mut self, session: u32, at: u64) {
        self.disconnected.insert(session, at);
        if at != NEVER && (self.deadline == 0 || at < self.deadline) {
            self.deadline = at;
        }
    }

    pub(super) fn find_deadline(&mut self) {
        let earliest = self.disconnected.values().min().filter(|at| **at != NEVER);
        self.deadline = earliest.copied().unwrap_or(0);
    }
}

impl Oracle {
    /// Handles the operator's records about limits, positions and trades.
    pub(crate) fn limit(&mut self, request: &Request) {
        match request {
            Request::SetThrottle(body) => self.set_throttle(body),
            Request::ResetProtection(body) => {
                let by_group = body.by_group == 1;
                if self.sessions.contains_key(&body.session) && (by_group || (body.by_group == 0 && body.group_id == 0))
                {
                    let group_key = by_group.then(|| u32::from(body.group_id) + 1);
                    self.reset_protections(body.session, group_key);
                }
            }
            Request::SetPosition(body) => {
                let pair = (body.firm, body.instrument);
                if self.firms.contains_key(&body.firm)
                    && self.instruments.contains_key(&body.instrument)
                    && self.has_level_for(pair)
                {
                    let risk = &mut self.protection.risk;
                    risk.positions.entry(pair).or_default().carried = body.position.into();
                    self.instruments.get_mut(&body.instrument).unwrap().is_used = true;
                    self.report_settlement(body.instrument);
                }
            }
            Request::BreakTrade(body) => self.break_trade(body),
            Request::RetireInstrument(body) => self.retire(body.instrument),
            Request::SettleInstrument(body) => self.settle_instrument(body),
            Request::SetGrace(body) => self.protection.risk.grace = body.grace,
            _ => {}
        }
    }

    pub(crate) fn set_risk_bounds(&mut self, body: &SetRiskBounds, parts: &[(u16, Policy, Vec<u8>)]) {
        let assets_max = match parts.iter().find(|part| part.0 == 480 && self.has_feature("corrections_0_4")) {
            Some(part) => part.2[..].try_into().map_or(0, u32::from_le_bytes) as usize,
            None => self.ledger.assets_max(),
        };
        let pairs: BTreeSet<(u32, u32)> =
            self.orders.iter().map(|order| (order.firm, order.terms.instrument)).collect();
        let risk = &mut self.protection.risk;
        if body.positions_max < risk.positions_max
            || body.trades_max < risk.trades_max
            || body.protections_max < risk.protections_max
            || !(self.ledger.assets_max()..=4_096).contains(&assets_max)
        {
            return;
        }
        if risk.positions_max == 0 && body.positions_max != 0 {
            if pairs.len() > body.positions_max as usize {
                return;
            }
            risk.positions = pairs.into_iter().map(|pair| (pair, Position::default())).collect();
        }
        let newest = self.matches;
        let kept = u64::from(risk.trades_max);
        risk.trades.retain(|trade| trade.number + kept > newest);
        risk.positions_max = body.positions_max;
        risk.trades_max = body.trades_max;
        risk.protections_max = body.protections_max;
        self.ledger.assets_raised_by += assets_max - self.ledger.assets_max();
    }

    pub(crate) fn set_limits(&mut self, body: &SetLimits, parts: &[(u16, Policy, Vec<u8>)]) {
        let of_notional = body.order_notional_max | body.open_notional_max != 0;
        let is_covered = !of_notional || self.covers_all(&self.protection.risk.rates);
        let Some(unit) = scale::quantity_unit(parts).filter(|_| is_covered) else {
            return;
        };
        let of_position = body.long_max | body.short_max | body.gross_max != 0;
        let risk = &mut self.protection.risk;
        if of_position && (body.scope != b'F' || risk.positions_max == 0) {
            return;
        }
        match body.scope {
            b'S' if self.sessions.contains_key(&body.id) => {
                risk.sessions.insert(body.id, Limits(*body, unit));
            }
            b'F' if self.firms.contains_key(&body.id) => {
                risk.firms.insert(body.id, Limits(*body, unit));
            }
            _ => {}
        }
    }

    fn has_level_for(&self, pair: (u32, u32)) -> bool {
        let risk = &self.protection.risk;
        risk.positions.contains_key(&pair) || risk.positions.len() < risk.positions_max as usize
    }

    /// Records that a firm has had an order in an instrument.
    pub(crate) fn note_pair(&mut self, firm: u32, instrument: u32) {
        self.instruments.get_mut(&instrument).unwrap().is_used = true;
        let risk = &mut self.protection.risk;
        if risk.positions_max != 0 {
            risk.positions.entry((firm, instrument)).or_default();
        }
    }

    /// Checks all limits against the order's worst case. `without` is the order that it replaces.
    pub(crate) fn check_limits(
        &self,
        session: u32,
        firm: u32,
        terms: &Terms,
        options: &Read,
        without: Option<usize>,
    ) -> Result<(), RejectReason> {
        self.check_instrument_limits(firm, terms, options, without)?;
        let state = self.instruments[&terms.instrument].state;
        let waits = self.stop_of(terms, options).is_some() || pegs::peg_of(options).is_some();
        let may_rest = waits || rests(terms, state);
        let risk = &self.protection.risk;
        let limits: Vec<(bool, &Limits)> = risk
            .sessions
            .get(&session)
            .map(|limits| (true, limits))
            .into_iter()
            .chain(risk.firms.get(&firm).map(|limits| (false, limits)))
            .collect();
        let over_real = |limit: u64, unit: i128, value: i128| limit != 0 && value > i128::from(limit) * unit;
        let over = |limit, value| over_real(limit, 1, value);
        let unit = self.instruments[&terms.instrument].units.quantity_unit();
        let any = |exceeded: &dyn Fn(bool, &Limits) -> bool| {
            limits.iter().any(|(session, limits)| exceeded(*session, limits))
        };
        let price = i128::from(self.valuation(terms, options)) * self.weight(terms.instrument);
        let total = i128::from(terms.quantity);
        let executed = without.map_or(0, |at| i128::from(self.orders[at].executed));
        if any(&|_, l| over_real(l.order_quantity_max.into(), l.1, total * unit)) {
            return Err(RejectReason::RiskMaxQuantity);
        }
        if any(&|_, l| over_real(l.order_notional_max, scale::LIMIT_UNIT, total * price)) {
            return Err(RejectReason::RiskSingleOrderNotional);
        }
        // The live orders of the session or of the firm, without the replaced one.
        let others = |of_session: bool| {
            let orders = self.orders.iter().enumerate();
            orders.filter(move |(at, order)| {
                let own = if of_session { order.session == session } else { order.firm == firm };
                own && (Some(*at) != without || self.fault == Fault::ReplaceCountsTwice)
            })
        };
        let count = |of_session| others(of_session).count() as i128 + 1;
        let slack = i128::from(self.fault == Fault::OpenOrdersOffByOne);
        let has_own_limit = limits.iter().any(|(of_session, limits)| !of_session && limits.open_orders_max != 0);
        let is_over_default = !has_own_limit && over(self.firm_defaults.0.into(), count(false));
        if may_rest && (is_over_default || any(&|s, l| over(l.open_orders_max.into(), count(s) - slack))) {
            return Err(RejectReason::RiskAggregateExposure);
        }
        let open_notional = |of_session| {
            let worth = |order: &Order| {
                i128::from(order.counted_price()) * i128::from(order.open) * self.weight(order.terms.instrument)
            };
            let sum: i128 = others(of_session).map(|(_, order)| worth(order)).sum();
            sum + (total - executed) * price
        };
        if any(&|s, l| over_real(l.open_notional_max, scale::LIMIT_UNIT, open_notional(s))) {
            return Err(RejectReason::ExceedsMaxNotional);
        }
        self.check_position(firm, terms, total - executed, without)
    }

    fn check_position(&self, firm: u32, terms: &Terms, open: i128, without: Option<usize>) -> Result<(), RejectReason> {
        let risk = &self.protection.risk;
        let pair = (firm, terms.instrument);
        if risk.positions_max != 0 && !self.has_level_for(pair) {
            return Err(RejectReason::PositionsFull);
        }
        let Some(limits) = risk.firms.get(&firm) else {
            return Ok(());
        };
        let position = risk.positions.get(&pair).copied().unwrap_or_default();
        let net = position.carried + position.bought - position.sold;
        let open_on = |buy: bool| {
            let own = |(at, order): &(usize, &Order)| {
                Some(*at) != without && (order.firm, order.terms.instrument) == pair && is_buy(order.terms.side) == buy
            };
            let orders = self.orders.iter().enumerate().filter(own);
            orders.map(|(_, order)| i128::from(order.open)).sum::<i128>()
        };
        let buy = is_buy(terms.side);
        let bids = open_on(true);
        let asks = open_on(false);
        let (bids, asks) = if buy { (bids + open, asks) } else { (bids, asks + open) };
        let unit = self.instruments[&terms.instrument].units.quantity_unit();
        let over = |limit: u64, value: i128| limit != 0 && value.saturating_mul(unit) > i128::from(limit) * limits.1;
        let asks_too = match self.fault {
            Fault::LongNetsSells => asks,
            _ => 0,
        };
        let far = if buy { over(limits.long_max, net + bids - asks_too) } else { over(limits.short_max, asks - net) };
        let gross = position.bought + position.sold + bids + asks;
        if far || over(limits.gross_max, gross) {
            return Err(RejectReason::SharesExceedThreshold);
        }
        Ok(())
    }

    fn set_throttle(&mut self, body: &SetThrottle) {
        let fits = (body.window == 0) == (body.messages_max == 0);
        if self.sessions.contains_key(&body.session) && fits {
            let throttle = Throttle { window: body.window, most: body.messages_max, ..Throttle::default() };
            self.protection.risk.throttles.insert(body.session, throttle);
        }
    }

    /// Counts a request. A disconnect does not count.
    pub(crate) fn count_request(&mut self, session: u32, request: &Request) {
        let risk = &mut self.protection.risk;
        risk.over_rate = false;
        if matches!(request, Request::Logout(_) | Request::Disconnect(_)) {
            return;
        }
        let Some(throttle) = risk.throttles.get_mut(&session) else {
            return;
        };
        if throttle.most == 0 {
            return;
        }
        if self.now - throttle.start >= throttle.window {
            throttle.start = self.now;
            throttle.count = 0;
        }
        throttle.count += 1;
        let slack = u64::from(self.fault == Fault::ThrottleOffByOne);
        risk.over_rate = throttle.count > u64::from(throttle.most) + slack;
    }

    pub(crate) fn set_protection(&mut self, body: &SetProtection, parts: &[(u16, Policy, Vec<u8>)]) {
        let Some(unit) = scale::quantity_unit(parts) else {
            return;
        };
        let ends = body.executions_max == 0 && body.quantity_max == 0;
        let grouped = body.by_group == 1 || (body.by_group == 0 && body.group_id == 0);
        if !self.sessions.contains_key(&body.session) || !grouped || (body.window == 0) != ends {
            return;
        }
        let group_key = if body.by_group == 1 { u32::from(body.group_id) + 1 } else { 0 };
        let key = (body.session, group_key);
        let risk = &mut self.protection.risk;
        if ends {
            risk.guards.remove(&key);
        } else if risk.guards.contains_key(&key) || risk.guards.len() < risk.protections_max as usize {
            let guard =
                Guard { body: *body, unit, start: 0, executions: 0, quantity: 0, tripped: false, pending: false };
            risk.guards.insert(key, guard);
        }
    }

    pub(crate) fn reset_protections(&mut self, session: u32, group_key: Option<u32>) {
        for ((of, key_group), guard) in &mut self.protection.risk.guards {
            if *of == session && group_key.is_none_or(|group_key| group_key == *key_group) {
                guard.start = 0;
                guard.executions = 0;
                guard.quantity = 0;
                guard.tripped = false;
            }
        }
    }

    pub(crate) fn has_tripped(&self, session: u32, terms: &Terms) -> bool {
        let group = group_of(terms);
        let guards = self.protection.risk.guards.iter();
        let mut own = guards
            .filter(|((of, key_group), _)| *of == session && (*key_group == 0 || *key_group == u32::from(group) + 1));
        own.any(|(_, guard)| guard.tripped) && self.fault != Fault::TrippedEnters
    }

    /// Stores everything that a trade changes, apart from its events: positions, protections and the trade itself.
    pub(crate) fn remember(&mut self, at: usize, aggressor: &Order, quantity: u32) {
        let resting = self.orders[at].clone();
        let instrument = aggressor.terms.instrument;
        let number = self.matches;
        let sides = [&resting, aggressor].map(|order| Side {
            session: order.session,
            user_ref: order.terms.user_ref,
            firm: order.firm,
            buy: is_buy(order.terms.side),
            id: order.terms.client_order_id,
        });
        let now = self.now;
        let unit = self.instruments[&instrument].units.quantity_unit();
        let risk = &mut self.protection.risk;
        let counted = risk.positions_max != 0;
        for side in sides.iter().filter(|_| counted) {
            let position = risk.positions.entry((side.firm, instrument)).or_default();
            if side.buy {
                position.bought += i128::from(quantity);
            } else {
                position.sold += i128::from(quantity);
            }
        }
        if risk.trades_max != 0 {
            risk.trades.push(Trade { number, instrument, quantity, sides, counted });
        }
        for order in [&resting, aggressor] {
            let group = group_of(&order.terms);
            for ((session, key_group), guard) in &mut risk.guards {
                let covers = *key_group == 0 || *key_group == u32::from(group) + 1;
                if *session != order.session || !covers || guard.tripped {
                    continue;
                }
                if now - guard.start >= guard.body.window {
                    guard.start = now;
                    guard.executions = 0;
                    guard.quantity = 0;
                }
                guard.executions += 1;
                guard.quantity += i128::from(quantity) * unit;
                let GuardLimits { many, much } = guard.limits();
                guard.tripped = many || much;
                guard.pending = guard.tripped;
            }
        }
    }

    /// Cancels the orders of tripped protections: by session, first those for all orders, then by group.
    pub(crate) fn cancel_protected_orders(&mut self) {
        let guards = self.protection.risk.guards.iter_mut();
        let mut pending = Vec::new();
        for (key, guard) in guards.filter(|(_, guard)| guard.pending) {
            guard.pending = false;
            pending.push(*key);
        }
        if self.fault == Fault::TrippedStays {
            return;
        }
        for (session, group_key) in pending {
            let mut selected: Vec<Order> = self
                .orders
                .iter()
                .filter(|order| order.session == session)
                .filter(|order| group_key == 0 || group_key == u32::from(group_of(&order.terms)) + 1)
                .cloned()
                .collect();
            selected.sort_by_key(|order| order.terms.order_reference);
            for order in selected {
                let UserRef { number, index } = order.terms.user_ref;
                let at = self.find(session, index, number).unwrap();
                self.cancel_at(at, CancelReason::System);
            }
        }
    }

    /// Only the latest trades of the current day, and of the day before a roll, can be broken, each once.
    fn break_trade(&mut self, body: &BreakTrade) {
        let newest = self.matches;
        let fault = self.fault;
        let risk = &mut self.protection.risk;
        let kept = u64::from(risk.trades_max);
        let known = |trade: &Trade| trade.number == body.match_number && trade.number + kept > newest;
        let Some(at) = risk.trades.iter().position(known) else {
            return;
        };
        if !self.day_open || !b"ECSX".contains(&body.reason) {
            return;
        }
        let Trade { sides, instrument, counted, .. } = &risk.trades[at];
        if self.ledger.is_funded(*instrument) && fault != Fault::FundedTradeBroken {
            return;
        }
        let mut pairs: BTreeSet<_> = risk.positions.keys().copied().collect();
        pairs.extend(sides.iter().map(|side| (side.firm, *instrument)));
        if *counted && pairs.len() > risk.positions_max as usize {
            return;
        }
        let trade = risk.trades.remove(at);
        let is_earlier = trade.number <= risk.last_of_previous_day;
        let counted = trade.counted && fault != Fault::BustKeepsPosition;
        for side in trade.sides {
            if counted {
                let position = risk.positions.entry((side.firm, trade.instrument)).or_default();
                if is_earlier {
                    position.carried -= i128::from(trade.quantity) * if side.buy { 1 } else { -1 };
                } else if side.buy {
                    position.bought -= i128::from(trade.quantity);
                } else {
                    position.sold -= i128::from(trade.quantity);
                }
            }
            let broken = Broken {
                user_ref: side.user_ref,
                match_number: MatchNumber(trade.number),
                reason: body.reason,
                client_order_id: side.id,
                instrument: InstrumentId(trade.instrument),
                firm: FirmId(side.firm),
                side: if side.buy { lockstep_record::Side::Buy } else { lockstep_record::Side::Sell },
                quantity: Quantity(trade.quantity),
            };
            let stream = side.session;
            let message = Message::Broken(broken);
            let number = self.sessions[&stream].next_outbound;
            self.sessions.get_mut(&stream).unwrap().next_outbound += 1;
            self.output.push(Output::Event { session: stream, number, time_ns: self.now - self.midnight, message });
        }
        let risk = &self.protection.risk;
        let is_valid = |other: &&Trade| other.instrument == trade.instrument && other.number + kept > newest;
        let latest = risk.trades.iter().rfind(is_valid).map(|other| other.number);
        if self.feature("live_prices") == 1 && latest < Some(trade.number) {
            let previous = latest.map(|number| (number, number > risk.last_of_previous_day));
            self.restore_last_price(trade.instrument, previous);
        }
        self.report_settlement(trade.instrument);
    }

    /// The orders expire now. The instrument is removed when a later day begins.
    fn retire(&mut self, id: u32) {
        let live = self.orders.iter().any(|order| order.terms.instrument == id);
        if self.instruments.get(&id).is_some_and(|it| !it.retired) && (self.day_open || !live) {
            self.end_instrument(id);
        }
    }

    pub(crate) fn end_instrument(&mut self, id: u32) {
        let instrument = self.instruments.get_mut(&id).unwrap();
        instrument.retired = true;
        instrument.schedule.clear();
        self.enter_state(id, b'C');
        self.instruments.get_mut(&id).unwrap().planned.clear();
    }

    /// Returns whether a price is valid for an instrument. The last band that begins at or below
    /// the absolute price applies.
    pub(crate) fn on_tick(&self, instrument: &Instrument, price: i64) -> bool {
        let mut bands = instrument.bands.iter();
        let here = bands.rfind(|band| u64::from(band.0) <= price.unsigned_abs());
        let tick = here.map_or(instrument.tick_size, |band| i64::from(band.1));
        match self.fault {
            Fault::BandsIgnored => price % instrument.tick_size == 0,
            _ => price % tick == 0 && price % instrument.tick_size == 0,
        }
    }

    pub(crate) fn begin_risk_day(&mut self) {
        self.delete_retired();
        let there = &self.instruments;
        let positions = &mut self.protection.risk.positions;
        positions.retain(|pair, _| there.contains_key(&pair.1));
        let with_orders: BTreeSet<(u32, u32)> =
            self.orders.iter().map(|order| (order.firm, order.terms.instrument)).collect();
        let risk = &mut self.protection.risk;
        let previous = std::mem::replace(&mut risk.last_of_previous_day, self.matches);
        let keeps = self.has_rolled && self.fault != Fault::RollEndsBreaks;
        risk.trades.retain(|trade| keeps && trade.number > previous && there.contains_key(&trade.instrument));
        for position in risk.positions.values_mut() {
            position.carried += position.bought - position.sold;
            position.bought = 0;
            position.sold = 0;
        }
        risk.positions.retain(|pair, position| position.carried != 0 || with_orders.contains(pair));
        for guard in risk.guards.values_mut().filter(|_| !self.has_rolled) {
            guard.start = 0;
            guard.executions = 0;
            guard.quantity = 0;
            guard.tripped = false;
        }
    }

    /// Starts a new leader's term, which disconnects all sessions.
    pub(crate) fn begin_grace(&mut self) {
        let connected: Vec<u32> =
            self.sessions.iter().filter(|(_, session)| session.connected).map(|(id, _)| *id).collect();
        self.disconnect_all();
        let risk = &mut self.protection.risk;
        risk.disconnected.extend(connected.into_iter().map(|id| (id, NEVER)));
        for (id, at) in &mut risk.disconnected {
            let grace = match (risk.grace, self.sessions[id].through) {
                (0, None) => continue,
                (venue, None) => venue,
                (0, Some(through)) => through.grace,
                (venue, Some(through)) => venue.min(through.grace),
            };
            if *at == NEVER && self.day_open {
                *at = self.now.saturating_add(grace);
            }
        }
        risk.find_deadline();
    }

    pub(crate) fn begin_grace_of_day(&mut self) {
        let risk = &mut self.protection.risk;
        for (id, at) in &mut risk.disconnected {
            if *at == NEVER && self.sessions[id].through.is_none_or(|it| it.void.is_some()) {
                *at = self.now.saturating_add(risk.grace);
            }
        }
        risk.find_deadline();
    }

    pub(crate) fn end_grace(&mut self) {
        let risk = &mut self.protection.risk;
        if risk.deadline == 0 || risk.deadline > self.now || !self.day_open {
            return;
        }
        let due = risk.disconnected.iter().filter(|(_, at)| **at <= risk.deadline);
        let due: Vec<u32> = due.map(|(id, _)| *id).collect();
        risk.disconnected.retain(|id, _| !due.contains(id));
        risk.find_deadline();
        if self.fault == Fault::GraceNeverExpires {
            return;
        }
        for session in due {
            self.connection_lost(session, ResumeRefusal::GraceOver);
        }
    }

    /// Positions and limit usage, for comparison: (firm, instrument) with net, bought, sold, and
    /// the open quantity on each side.
    pub fn positions(&self) -> Vec<((u32, u32), [i128; 5])> {
        let open = |pair: (u32, u32), buy: bool| {
            let own = |order: &&Order| (order.firm, order.terms.instrument) == pair && is_buy(order.terms.side) == buy;
            let orders = self.orders.iter().filter(own);
            orders.map(|order| i128::from(order.open)).sum::<i128>()
        };
        let positions = self.protection.risk.positions.iter();
        positions
            .map(|(pair, p)| {
                let net = p.carried + p.bought - p.sold;
                let bids = open(*pair, true);
                let asks = open(*pair, false);
                (*pair, [net, p.bought, p.sold, bids, asks])
            })
            .collect()
    }

    /// Number of the last match, so that the generator can break one of the latest trades.
    pub fn last_match(&self) -> u64 {
        self.matches
    }
}

struct GuardLimits {
    many: bool,
    much: bool,
}

impl Guard {
    fn limits(&self) -> GuardLimits {
        let most = u64::from(self.body.executions_max);
        let quantity = self.body.quantity_max;
        GuardLimits {
            many: most != 0 && self.executions >= most,
            much: quantity != 0 && self.quantity >= i128::from(quantity) * self.unit,
        }
    }
}

fn group_of(terms: &Terms) -> u16 {
    let group = terms.options.iter().find(|(tag, _)| *tag == 24);
    group.map_or(0, |(_, value)| u16::from_le_bytes([value[0], value[1]]))
}
