//! The part of the image for limits, positions and protections. Totals over live orders are not stored; loading
//! calculates them again.

use super::load::Loaded;
use super::walk::{Reader, Walk, Writer};
use crate::state::instrument_limits::InstrumentLimits;
use crate::state::machine::StateMachine;
use crate::state::risk::limits::Limits;
use crate::state::risk::position::{FREE_POSITION, Position};
use crate::state::risk::protection::{FREE_PROTECTION, Protection};
use crate::state::risk::throttle::Throttle;
use crate::state::risk::trade::{NO_TRADE, Trade, TradeSide, Trades};
use crate::state::risk::{EntryState, Firm, Grace, LimitUsage, Risk, RiskBounds};
use crate::state::session::owner_session;
use crate::table::NONE;
use alloc::vec::Vec;
use lockstep_record::Scale;
use lockstep_record::{FirmId, Locate, SessionId, Side};

/// Largest carried position that an image may contain. Trading cannot reach it, and it is far from
/// overflowing.
const CARRIED_MAX: i128 = 1 << 100;

impl StateMachine {
    pub(super) fn write_risk(&self, writer: &mut Writer<'_>) {
        let Risk {
            entry,
            node_entry,
            cancel_only_until,
            bounds,
            tracking: _,      // on if anything needs the totals
            is_restricted: _, // used only within a record
            restriction: _,
            converts: _,   // follows from the instruments and the limits
            conversion: _, // written by write_rates; the rest is calculated
            grace,
            sessions: _, // by id, below
            firms: _,    // by id, below
            positions,
            trades,
            protections: _, // with the sessions
            ledger: _,      // written by write_funds
        } = &self.risk;
        walk_bounds(writer, &mut bounds.clone());
        entry.clone().walk(writer);
        node_entry.clone().walk(writer);
        writer.u64(&mut cancel_only_until.0.clone());
        walk_grace(writer, &mut grace.clone());
        self.write_rates(writer);
        for (id, _) in self.firms.defined() {
            walk_firm(writer, &mut self.risk.firm(id).clone());
        }
        for id in self.sessions.defined() {
            self.write_session_risk(id, writer);
        }
        writer.put(positions.live());
        for mut position in positions.sorted() {
            walk_position(writer, &mut position);
        }
        writer.put(positions.purge_from.unwrap_or(NONE));
        writer.u64(&mut trades.today.clone());
        writer.u64(&mut trades.first_breakable.clone());
        if let Some(mut first) = trades.first_priced {
            writer.u64(&mut first);
        }
        let known = trades.known();
        writer.put(known.clone().count() as u32);
        for trade in known {
            walk_trade(writer, &mut trade.clone(), trades);
        }
    }

    pub(super) fn write_session_risk(&self, id: SessionId, writer: &mut Writer<'_>) {
        walk_usage(writer, &mut self.risk.session(id).clone());
        walk_throttle(writer, &mut self.risk.throttle(id).clone());
        let first = self.sessions.get(id).first_protection;
        let list = self.risk.protections.list(first);
        writer.put(list.clone().count() as u32);
        for protection in list {
            walk_protection(writer, &mut protection.clone());
        }
    }

    pub(super) fn read_risk(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut bounds = RiskBounds::default();
        walk_bounds(reader, &mut bounds);
        self.risk.entry.walk(reader);
        self.risk.node_entry.walk(reader);
        reader.u64(&mut self.risk.cancel_only_until.0);
        walk_grace(reader, &mut self.risk.grace);
        self.read_rates(reader)?;
        self.apply_risk_bounds(reader, &bounds)?;
        let firms: Vec<FirmId> = self.firms.defined().map(|(id, _)| id).collect();
        for id in firms {
            walk_firm(reader, self.risk.firm_mut(id));
        }
        let sessions: Vec<SessionId> = self.sessions.defined().collect();
        for id in sessions {
            self.read_session_risk(id, reader)?;
        }
        self.read_positions(reader)?;
        self.read_trades(reader)
    }

    fn apply_risk_bounds(&mut self, reader: &Reader<'_>, bounds: &RiskBounds) -> Loaded {
        if !bounds.may_follow(&RiskBounds::default()) {
            return Err(reader.invalid("a risk table capacity is above its maximum"));
        }
        self.capacity.check(&self.bounds, bounds)?;
        let progress = &mut || ();
        self.risk.positions.grow(bounds.positions_max, progress);
        self.risk.trades.grow(bounds.trades_max, progress);
        self.risk.protections.grow(bounds.protections_max, progress);
        self.risk.bounds = *bounds;
        Ok(())
    }

    fn read_session_risk(&mut self, id: SessionId, reader: &mut Reader<'_>) -> Loaded {
        walk_usage(reader, self.risk.session_mut(id));
        let throttle = self.risk.throttle_mut(id);
        walk_throttle(reader, throttle);
        let Throttle { window, messages_max, .. } = *throttle;
        if (window == 0) != (messages_max == 0) {
            return Err(reader.invalid("a throttle has no window"));
        }
        self.update_screening(id);
        let mut above = 0;
        for _ in 0..reader.get()? {
            let mut protection = FREE_PROTECTION;
            walk_protection(reader, &mut protection);
            reader.check()?;
            let Protection { window, group_key, executions_max, quantity_max, .. } = protection;
            let limits = executions_max != 0 || quantity_max != 0;
            if group_key < above || group_key > 1 << 16 || window == 0 || !limits {
                return Err(reader.invalid("a protection is out of order or has no limit"));
            }
            above = group_key + 1;
            protection.session = id;
            let first = &mut self.sessions.get_mut(id).first_protection;
            if self.risk.protections.set(first, &protection).is_none() {
                return Err(reader.invalid("protections exceed protections_max"));
            }
        }
        Ok(())
    }

    fn read_positions(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = (0, 0);
        let mut needs_purge = false;
        for _ in 0..reader.get()? {
            let mut read = FREE_POSITION;
            walk_position(reader, &mut read);
            reader.check()?;
            let pair = (read.firm, read.instrument);
            let firm = FirmId(read.firm);
            let instrument = Locate(read.instrument);
            let known = self.firms.is_defined(firm) && (1..self.instruments.id_end()).contains(&instrument.0);
            needs_purge |= !self.instruments.is_defined(instrument);
            let sane = (-CARRIED_MAX..=CARRIED_MAX).contains(&read.carried);
            if pair <= last || !known || !sane {
                return Err(reader.invalid("a position is out of order or out of range"));
            }
            last = pair;
            match self.risk.positions.claim(firm, instrument) {
                Some(position) => *position = read,
                None => return Err(reader.invalid("positions exceed positions_max")),
            }
        }
        let positions = &mut self.risk.positions;
        positions.purge_from = Some(reader.get()?).filter(|from| *from != NONE);
        match positions.purge_from {
            Some(from) if from as usize >= positions.slots() => {
                return Err(reader.invalid("the purge of positions is beyond their table"));
            }
            None if needs_purge => {
                return Err(reader.invalid("a position has an undefined instrument"));
            }
            _ => {}
        }
        Ok(())
    }

    fn read_trades(&mut self, reader: &mut Reader<'_>) -> Loaded {
        reader.u64(&mut self.risk.trades.today);
        reader.u64(&mut self.risk.trades.first_breakable);
        let first = self.risk.trades.first_breakable;
        let today = self.risk.trades.today;
        if first > today || today.saturating_sub(1) > self.last.match_number {
            return Err(reader.invalid("the day's first match number is in the future"));
        }
        if self.features.live_prices {
            reader.u64(self.risk.trades.first_priced.insert(0));
        }
        let mut last = first.saturating_sub(1);
        for _ in 0..reader.get()? {
            let mut trade = NO_TRADE;
            walk_trade(reader, &mut trade, &self.risk.trades);
            reader.check()?;
            let trades = &self.risk.trades;
            let has_slot = trades.are_kept() && trades.overwritten_by(trade.match_number) == 0;
            if !has_slot || trade.match_number <= last || trade.match_number > self.last.match_number {
                return Err(reader.invalid("a trade is out of order or does not fit the ring"));
            }
            last = trade.match_number;
            let defined = |side: &TradeSide| {
                let session = self.sessions.find(owner_session(side.owner));
                session.is_some() && self.firms.is_defined(side.firm)
            };
            let sides = defined(&trade.resting) && defined(&trade.aggressor);
            if !sides || !self.instruments.is_defined(trade.instrument) {
                return Err(reader.invalid("a trade has an undefined session, firm or instrument"));
            }
            self.risk.trades.keep(&trade);
        }
        Ok(())
    }

    /// Calculates the totals over all live orders, if a limit needs them.
    pub(super) fn count_loaded(&mut self, reader: &Reader<'_>) -> Loaded {
        let kept = self.risk.positions.are_kept();
        let is_limited = self.all_limits().any(|limits| *limits != Limits::default());
        let has_limits = |id| self.directory.get(id).limits != InstrumentLimits::NONE;
        let is_limited = is_limited || self.instruments.defined().any(has_limits);
        let has_exponent = self.all_limits().any(|limits| limits.quantity_exponent != 0);
        let notional_limits = self.all_limits().filter(|limits| limits.limits_notional());
        self.risk.conversion.notional_limits = notional_limits.count() as u32;
        self.risk.converts |= has_exponent;
        if kept && !self.orders_have_positions() {
            return Err(reader.invalid("a live order's firm has no position"));
        }
        self.apply_firm_defaults();
        if kept || is_limited || self.firm_defaults().open_orders_max != 0 || self.risk.ledger.is_used() {
            self.track();
        }
        Ok(())
    }

    fn orders_have_positions(&self) -> bool {
        self.sessions.defined().all(|id| {
            let mut slot = self.sessions.get(id).first_order;
            let mut all = true;
            while slot != NONE {
                let order = self.order_risk(slot);
                let position = self.risk.positions.find(order.firm, order.instrument);
                all &= position.is_some();
                slot = self.details[slot as usize].next;
            }
            all
        })
    }
}

impl EntryState {
    /// Walks the one-byte code of an entry state. An unknown code is an error.
    pub(super) fn walk(&mut self, walk: &mut impl Walk) {
        let mut letter = *self as u8;
        walk.u8(&mut letter);
        match Self::from_u8(letter) {
            Some(known) => *self = known,
            None => walk.refuse("an entry state is unknown"),
        }
    }
}

impl Limits {
    pub(super) fn walk(&mut self, walk: &mut impl Walk) {
        let Self {
            order_quantity_max,
            open_orders_max,
            order_notional_max,
            open_notional_max,
            long_max,
            short_max,
            gross_max,
            quantity_exponent,
        } = self;
        walk.u32(order_quantity_max);
        walk.u32(open_orders_max);
        walk.u64(order_notional_max);
        walk.u64(open_notional_max);
        walk.u64(long_max);
        walk.u64(short_max);
        walk.u64(gross_max);
        let mut byte = quantity_exponent.cast_unsigned();
        walk.u8(&mut byte);
        *quantity_exponent = byte.cast_signed();
        if quantity_exponent.unsigned_abs() > Scale::QUANTITY_EXPONENT_MAX {
            walk.refuse("the quantity exponent of a limit is out of range");
        }
    }
}

fn walk_bounds(walk: &mut impl Walk, bounds: &mut RiskBounds) {
    // `write_corrections_0_4` writes `assets_max`.
    let RiskBounds { positions_max, trades_max, protections_max, assets_max: _ } = bounds;
    walk.u32(positions_max);
    walk.u32(trades_max);
    walk.u32(protections_max);
}

fn walk_grace(walk: &mut impl Walk, grace: &mut Grace) {
    let Grace { period, deadline } = grace;
    walk.u64(period);
    walk.u64(&mut deadline.0);
}

fn walk_firm(walk: &mut impl Walk, firm: &mut Firm) {
    let Firm { entry, usage } = firm;
    entry.walk(walk);
    walk_usage(walk, usage);
}

fn walk_usage(walk: &mut impl Walk, usage: &mut LimitUsage) {
    let LimitUsage {
        limits,
        exposure: _,        // calculated from the live orders
        open_orders_max: _, // derived
    } = usage;
    limits.walk(walk);
}

fn walk_throttle(walk: &mut impl Walk, throttle: &mut Throttle) {
    let Throttle {
        window,
        messages_max,
        count,
        start,
        unscreened_max: _, // derived
    } = throttle;
    walk.u64(window);
    walk.u32(messages_max);
    walk.u32(count);
    walk.u64(&mut start.0);
}

fn walk_protection(walk: &mut impl Walk, protection: &mut Protection) {
    let Protection {
        window,
        quantity_max,
        executions_max,
        group_key,
        executions,
        quantity,
        start,
        tripped,
        session: _, // written under its session
        next: _,    // follows from the order of the list
    } = protection;
    walk.u32(group_key);
    walk.u64(window);
    walk.u128(quantity_max);
    walk.u32(executions_max);
    walk.u32(executions);
    walk.u128(quantity);
    walk.u64(&mut start.0);
    walk.flag(tripped);
}

fn walk_position(walk: &mut impl Walk, position: &mut Position) {
    let Position {
        carried,
        bought,
        sold,
        open_buy: _, // calculated from the live orders
        open_sell: _,
        day: _, // positions are written as of today
        firm,
        instrument,
    } = position;
    walk.u32(firm);
    walk.u32(instrument);
    walk.i128(carried);
    walk.u64(bought);
    walk.u64(sold);
}

fn walk_trade(walk: &mut impl Walk, trade: &mut Trade, trades: &Trades) {
    let Trade { match_number, instrument, quantity, price: _, side, counted, resting, aggressor } = trade;
    walk.u64(match_number);
    walk.u32(&mut instrument.0);
    walk.u32(quantity);
    let mut sell = *side == Side::Sell;
    walk.flag(&mut sell);
    *side = if sell { Side::Sell } else { Side::Buy };
    walk.flag(counted);
    for side in [resting, aggressor] {
        let TradeSide { owner, number, firm, client_order_id } = side;
        walk.u32(owner);
        walk.u32(number);
        walk.u32(&mut firm.0);
        walk.bytes(client_order_id);
    }
    if trades.is_priced(trade) {
        walk.i32(&mut trade.price.0);
    }
}
