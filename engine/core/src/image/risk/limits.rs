//! The part of the image for entry states, limits, throttles and protections. Totals over live orders are not stored;
//! loading calculates them again.

use super::bounds::walk_risk_bounds;
use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::risk::instrument_limits::InstrumentLimits;
use crate::state::risk::limits::Limits;
use crate::state::risk::protection::{FREE_PROTECTION, Protection};
use crate::state::risk::throttle::Throttle;
use crate::state::risk::{EntryState, Firm, Grace, LimitUsage, Risk, RiskBounds};
use alloc::vec::Vec;
use lockstep_record::{FirmId, Scale, SessionId};

impl StateMachine {
    pub(crate) fn write_risk(&self, writer: &mut Writer<'_>) {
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
            sessions: _,    // by id, below
            firms: _,       // by id, below
            positions: _,   // written by write_positions
            trades: _,      // written by write_trades
            protections: _, // with the sessions
            ledger: _,      // written by write_funds
        } = &self.risk;
        walk_risk_bounds(writer, &mut bounds.clone());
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
        self.write_positions(writer);
        self.write_trades(writer);
    }

    pub(crate) fn write_session_risk(&self, id: SessionId, writer: &mut Writer<'_>) {
        walk_usage(writer, &mut self.risk.session(id).clone());
        walk_throttle(writer, &mut self.risk.throttle(id).clone());
        let first = self.sessions.get(id).first_protection;
        let list = self.risk.protections.list(first);
        writer.put(list.clone().count() as u32);
        for protection in list {
            walk_protection(writer, &mut protection.clone());
        }
    }

    pub(crate) fn read_risk(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut bounds = RiskBounds::default();
        walk_risk_bounds(reader, &mut bounds);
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

    /// Calculates the totals over all live orders, if a limit needs them.
    pub(crate) fn count_loaded(&mut self, reader: &Reader<'_>) -> Loaded {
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
            self.track(&mut || ());
        }
        Ok(())
    }
}

impl EntryState {
    /// Walks the one-byte code of an entry state. An unknown code is an error.
    pub(crate) fn walk(&mut self, walk: &mut impl Walk) {
        let mut letter = *self as u8;
        walk.u8(&mut letter);
        match Self::from_u8(letter) {
            Some(known) => *self = known,
            None => walk.refuse("an entry state is unknown"),
        }
    }
}

impl Limits {
    pub(crate) fn walk(&mut self, walk: &mut impl Walk) {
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
