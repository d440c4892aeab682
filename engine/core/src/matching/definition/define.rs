//! Operator commands that define firms, sessions and instruments.
//!
//! A definition creates or updates an entry. If any part exceeds a capacity limit or contradicts
//! the state, the whole definition is refused and counted. Every refusal is in a `check_*` function, which
//! a commit of staged definitions calls too (`staging.rs`).

use crate::book::allocation::Allocation;
use crate::book::ladder::TICK_MAX;
use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::state::definition::firm::BLANK_FIRM;
use crate::state::definition::tick::TickTable;
use crate::state::machine::StateMachine;
use crate::state::market::band::ReferenceParameters;
use crate::state::market::collar::AuctionParameters;
use crate::state::price::PRICE_CEILING;
use crate::state::price::{Grid, OptionalPrice};
use crate::state::sessions::credential::PasswordHash;
use crate::state::sessions::drop_copy::DropCopy;
use crate::state::sessions::drop_copy::DropCopySession;
use crate::state::sessions::session::PERMITTED_FIRMS_MAX;
use crate::table::Progress;
use lockstep_record::codes::{allocation_method, collar_action};
use lockstep_record::command::{ArchivedDefineFirm, ArchivedDefineInstrument, ArchivedDefineSession};
use lockstep_record::event::{EventSink, Refusal, SystemEventCode};
use lockstep_record::ouch::self_trade;
use lockstep_record::{FirmId, InstrumentId, Locate, PartTag, Quantity, Record, SessionId};

impl StateMachine {
    pub(crate) fn define_firm<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedDefineFirm,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        self.check_firm(body, &self.nothing_pending())?;
        let firm = FirmId(body.firm.to_native());
        self.reserve_code(firm, body.code);
        if !self.firms.is_defined(firm) {
            self.order_rules.reset_states(lockstep_rule::Scope::Firm, firm.0);
        }
        self.firms.set_code(firm, body.code);
        self.apply_firm_default(firm);
        Ok(())
    }

    pub(crate) fn check_firm(&self, body: &ArchivedDefineFirm, pending: &Pending) -> Result<(), Refusal> {
        let firm = FirmId(body.firm.to_native());
        check_id(firm.0, pending.bounds.firms_max, Refusal::FirmCapacity)?;
        if body.code == BLANK_FIRM {
            return Err(Refusal::Value);
        }
        if self.firms.find(body.code).is_some_and(|holder| holder != firm) || pending.firms.is_taken(body.code, firm.0)
        {
            return Err(Refusal::Taken);
        }
        // No message reports a rename, so a backend would miss the firm's live orders when it cancels those of the new
        // code.
        let is_rename = self.firms.is_defined(firm) && self.firms.code(firm) != body.code;
        if is_rename && self.sessions.broker_orders.count(firm) != 0 {
            return Err(Refusal::CustomerBusy);
        }
        self.check_reserved_code(firm, body.code)
    }

    pub(crate) fn check_session_definition(
        &self,
        record: &Record<'_>,
        body: &ArchivedDefineSession,
        pending: &Pending,
    ) -> Result<CheckedSession, Refusal> {
        let id = SessionId(body.session.to_native());
        let user = body.user.map(|letter| letter.to_ascii_uppercase());
        check_id(id.0, pending.bounds.sessions_max, Refusal::SessionCapacity)?;
        let firm = FirmId(body.firm.to_native());
        if !self.has_firm(firm, pending) {
            return Err(Refusal::Undefined);
        }
        if user == [b' '; 6] || body.cancel_on_disconnect > 1 || body.order_entry > 1 {
            return Err(Refusal::Value);
        }
        if self.sessions.index.find(user).is_some_and(|holder| holder != id) || pending.sessions.is_taken(user, id.0) {
            return Err(Refusal::Taken);
        }
        let permitted = self.permitted_firms(record, pending);
        Ok(CheckedSession {
            user,
            permitted: permitted.ok_or(Refusal::Undefined)?,
            self_trade: self_trade(record).ok_or(Refusal::Value)?,
            password: password_of(record).ok_or(Refusal::Value)?,
            drop_copy: self.check_drop_copy(record, id, user, firm, pending)?,
            is_broker: self.check_broker(record, id)?,
        })
    }

    pub(crate) fn define_session<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedDefineSession,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = SessionId(body.session.to_native());
        let firm = FirmId(body.firm.to_native());
        let CheckedSession {
            user,
            password,
            drop_copy,
            is_broker,
            permitted: (permitted, permitted_count),
            self_trade: (self_trade_group, self_trade_mode),
        } = self.check_session_definition(record, body, &self.nothing_pending())?;
        self.end_grace_if_overdue(id, out);
        let is_revoked = self.sessions.find(id).is_some_and(|now| {
            let loses_password = now.password.is_set() && !password.is_set();
            now.user != user || now.firm != firm || now.is_broker != is_broker || loses_password
        });
        if is_revoked {
            // The connection was authorised by the former definition, whose cancel-on-disconnect setting applies.
            self.force_disconnect(id, out);
        }
        let before = *self.sessions.get(id);
        self.set_credential(id, user, password);
        let session = self.sessions.get_mut(id);
        let is_new = !session.defined;
        session.defined = true;
        session.firm = firm;
        session.user = user;
        let is_other_user = !is_new && before.user != user;
        if is_other_user {
            session.other_user_until = self.day.date;
            session.has_new_user = true;
            if self.day.has_rolled {
                session.first_readable = session.next_outbound;
            }
        }
        session.cancel_on_disconnect = body.cancel_on_disconnect == 1;
        session.order_entry = body.order_entry == 1;
        session.is_broker = is_broker;
        session.permitted = permitted;
        session.permitted_count = permitted_count;
        session.self_trade_group = self_trade_group;
        session.self_trade_mode = self_trade_mode;
        session.drop_copy = drop_copy.map(|it| it.scope);
        // Order entry that the client disabled stays disabled for each firm that is still permitted. A broker
        // could not enable it again.
        let mut disabled = 0;
        for (at, firm) in session.firms().enumerate() {
            if before.is_disabled(firm) && !is_broker {
                disabled |= 1 << at;
            }
        }
        session.disabled = disabled;
        self.sessions.reindex(id, &before);
        self.apply_session_default(id);
        if is_other_user && before.level != 0 {
            // The new user's client may not support the fields of that level, or Session Terms.
            self.sessions.set_level(id, 0);
            self.sessions.wants_terms[id.0 as usize] = false;
        }
        if let Some(DropCopySession { scope, .. }) = drop_copy {
            if before.drop_copy.map(DropCopy::has_stream) != Some(scope.has_stream()) {
                self.end_drop_copy_logins(id);
            }
        } else if is_new && self.day.open {
            // A session defined while a day is open begins its stream like all others.
            self.send_system_event(id, SystemEventCode::StartOfDay, out);
        }
        Ok(())
    }

    /// Sets a session's password. Call it before the user changes. A change invalidates the logins that were verified
    /// against the former credential and are still on their way to the log.
    fn set_credential(&mut self, id: SessionId, user: [u8; 6], password: PasswordHash) {
        let session = self.sessions.get_mut(id);
        if session.password != password || (session.user != user && password.is_set()) {
            session.password = password;
            session.credential_sequence = self.applied.sequence;
            self.sessions.credential_sequence = self.applied.sequence;
        }
    }

    /// The permitted firms in a session's definition, in its order. `None` if one is not defined, or if there are too
    /// many.
    fn permitted_firms(&self, record: &Record<'_>, pending: &Pending) -> Option<([FirmId; PERMITTED_FIRMS_MAX], u8)> {
        let mut permitted = [FirmId(0); PERMITTED_FIRMS_MAX];
        let mut count = 0;
        for part in record.parts().filter(|part| part.tag == PartTag::PERMITTED_FIRM) {
            let firm = FirmId(part.u32()?);
            *permitted.get_mut(count)? = self.has_firm(firm, pending).then_some(firm)?;
            count += 1;
        }
        Some((permitted, count as u8))
    }

    /// Sets the allocation. Pro-rata needs the instrument's orders ranked by size.
    pub(crate) fn set_allocation(&mut self, id: Locate, allocation: Allocation, progress: Progress<'_>) {
        let by_size = |allocation| matches!(allocation, Allocation::ProRata { .. });
        let instrument = self.instruments.get_mut(id);
        let before = core::mem::replace(&mut instrument.allocation, allocation);
        if by_size(before) != by_size(allocation) {
            let ranked = by_size(allocation);
            self.pool.set_ranked(&instrument.book, self.bounds.instruments_max, ranked, progress);
        }
    }

    /// Defines an instrument or changes it. A change must not alter the price or the symbol of live orders.
    pub(crate) fn define_instrument<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedDefineInstrument,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let (grid, ticks, allocation, parameters) = self.check_instrument(record, body, &self.nothing_pending())?;
        let entry = self.check_directory_entry(record, body, &self.nothing_pending())?;
        let expires_at = self.check_expires_at(record, &self.nothing_pending())?;
        let funding = self.check_funding(record, body, &entry.data, &self.nothing_pending())?;
        let reference = self.check_reference_parameters(record, grid)?;
        let id = match self.locate(body.instrument.to_native()) {
            Locate(0) => self.list_instrument(InstrumentId(body.instrument.to_native()), out),
            locate => locate,
        };
        let has_same_units = self.directory.get(id).has_same_units(&entry);
        let centre = if has_same_units { self.market_centre(id) } else { OptionalPrice::NONE };
        self.reserve_names(id, body.symbol, entry.data.name);
        self.set_allocation(id, allocation, &mut || out.sink.progress());
        if self.instruments.get(id).grid() != grid {
            if self.has_orders(id) {
                self.regrid(id, grid, out);
            }
            let last_price = &mut self.instruments.get_mut(id).last_price;
            if !(self.features.changes_live_grids() && last_price.get().is_some_and(|price| grid.contains(price))) {
                *last_price = OptionalPrice::NONE;
            }
        }
        self.instruments.define(id, body.symbol, grid, Quantity(body.lot_size.to_native()));
        self.instruments.get_mut(id).banded = ticks.count != 0;
        *self.ticks.get_mut(id) = ticks;
        self.instruments.phase_mut(id).parameters = parameters;
        self.instruments.get_mut(id).collared = parameters.collars();
        if !has_same_units {
            // The stored reference price would mean another price in the new units.
            self.instruments.phase_mut(id).clear_reference_price();
        }
        self.prepare_limits(id, &entry.limits, &mut || out.sink.progress());
        self.set_directory_entry(id, entry);
        self.set_funding(id, funding, out);
        self.instruments.phase_mut(id).contract.expires_at = expires_at;
        self.instruments.phase_mut(id).band.parameters = reference;
        self.start_band(id, centre, out.timestamp);
        self.publish_listing(id, out);
        self.publish_state(id, out);
        if self.features.reprices_pegs_on_definition() {
            self.reprice_pegs(id);
        }
        self.enforce_band(id, out);
        self.arm(id);
        Ok(())
    }

    /// Returns the values of the record's parts, except those that `check_directory_entry` checks afterwards.
    pub(crate) fn check_instrument(
        &self,
        record: &Record<'_>,
        body: &ArchivedDefineInstrument,
        pending: &Pending,
    ) -> Result<(Grid, TickTable, Allocation, AuctionParameters), Refusal> {
        let id = self.locate(body.instrument.to_native());
        let tick_size = body.tick_size.to_native();
        let lot_size = Quantity(body.lot_size.to_native());
        let instrument = InstrumentId(body.instrument.to_native());
        self.check_identity(instrument, body.symbol, pending)?;
        self.check_expires_at(record, pending)?;
        if body.symbol == [b' '; 8] || !(1..=TICK_MAX).contains(&tick_size) || lot_size.is_zero() {
            return Err(Refusal::Value);
        }
        let ticks = TickTable::read(record, tick_size, PRICE_CEILING).ok_or(Refusal::Value)?;
        let allocation = allocation_of(record).ok_or(Refusal::Value)?;
        let parameters = AuctionParameters::of(record).ok_or(Refusal::Value)?;
        if parameters.collar_action == collar_action::REPRICE && !self.features.has_price_bands() {
            return Err(Refusal::Value);
        }
        let price_min = match record.parts().find(PartTag::PRICE_MIN) {
            Some(part) => Some(part.i32().ok_or(Refusal::Value)?),
            None => None,
        };
        let grid = Grid::new(tick_size, price_min).ok_or(Refusal::PriceMin)?;
        if grid.is_signed() && parameters.has_percent_collar() {
            return Err(Refusal::PercentCollar);
        }
        self.check_reference_parameters(record, grid)?;
        self.check_defined_limits(record, id, grid, pending)?;
        if self.instruments.is_defined(id) && self.has_orders(id) {
            let now = self.instruments.get(id);
            let is_fixed = self.day.open && !self.features.live_allocation;
            let is_grid_fixed = !self.features.changes_live_grids();
            if is_grid_fixed && now.grid() != grid
                || now.symbol != body.symbol
                || is_fixed && now.allocation != allocation
            {
                return Err(Refusal::LiveOrders);
            }
            if now.grid() != grid && !self.orders_fit(id, grid) {
                return Err(Refusal::OrdersOffGrid);
            }
        }
        Ok((grid, ticks, allocation, parameters))
    }

    /// Reads and checks the parts about the reference price. Without `corrections_0_4` they are ignored: a record gets
    /// here with such a part only if the part has the policy `Ignore`.
    fn check_reference_parameters(&self, record: &Record<'_>, grid: Grid) -> Result<ReferenceParameters, Refusal> {
        if !self.features.has_price_bands() {
            return Ok(ReferenceParameters::NONE);
        }
        let parameters = ReferenceParameters::read(record.parts()).ok_or(Refusal::Value)?;
        if grid.is_signed() && parameters.needs_positive_prices() {
            return Err(Refusal::PercentCollar);
        }
        Ok(parameters)
    }

    /// Checks that a definition may use this id and symbol, and that a new instrument has a locate.
    fn check_identity(&self, id: InstrumentId, symbol: [u8; 8], pending: &Pending) -> Result<(), Refusal> {
        if id.0 == 0 {
            return Err(Refusal::OutOfBounds);
        }
        let locates = &self.instruments.locates;
        if !self.has_instrument(id, pending) {
            if id <= locates.deleted_max {
                return Err(Refusal::InstrumentIdUsed);
            }
            if locates.count() + pending.listed >= pending.bounds.instruments_max {
                return Err(Refusal::InstrumentCapacity);
            }
        }
        let has_ended = |id: InstrumentId| pending.retired.contains(&id.0) || self.has_ended(locates.locate(id));
        let holder = self.instruments.find(symbol).map(|locate| locates.id(locate));
        if has_ended(id) || holder.is_some_and(has_ended) {
            return Err(Refusal::Retired);
        }
        if holder.is_some_and(|holder| holder != id) || pending.instruments.is_taken(symbol, id.0) {
            return Err(Refusal::Taken);
        }
        Ok(())
    }
}

/// The values of a session's definition that had to be parsed.
pub(crate) struct CheckedSession {
    /// In upper case.
    pub user: [u8; 6],
    password: PasswordHash,
    pub drop_copy: Option<DropCopySession>,
    is_broker: bool,
    /// The firms and their count.
    permitted: ([FirmId; PERMITTED_FIRMS_MAX], u8),
    /// Group and mode.
    self_trade: (u32, u8),
}

/// The password hash in a session's definition. `None` if it is invalid.
fn password_of(record: &Record<'_>) -> Option<PasswordHash> {
    let part = record.parts().find(PartTag::PASSWORD_HASH);
    part.map_or(Some(PasswordHash::NONE), |part| PasswordHash::new(part.value))
}

/// Self-trade group and mode in a session's definition; both 0 if it has none.
fn self_trade(record: &Record<'_>) -> Option<(u32, u8)> {
    let group = match record.parts().find(PartTag::SELF_TRADE_GROUP) {
        Some(part) => part.u32()?,
        None => 0,
    };
    let mode = match record.parts().find(PartTag::SELF_TRADE_MODE) {
        Some(part) => part.u8().filter(|mode| {
            matches!(
                *mode,
                self_trade::CANCEL_NEWEST | self_trade::CANCEL_OLDEST | self_trade::CANCEL_BOTH | self_trade::DECREMENT
            )
        })?,
        None => 0,
    };
    Some((group, mode))
}

/// The allocation in an instrument's definition; price-time if it has none.
fn allocation_of(record: &Record<'_>) -> Option<Allocation> {
    let value = |tag| match record.parts().find(tag) {
        Some(part) => part.u32(),
        None => Some(0),
    };
    let letter = match record.parts().find(PartTag::ALLOCATION) {
        Some(part) => part.u8()?,
        None => allocation_method::PRICE_TIME,
    };
    let minimum = value(PartTag::ALLOCATION_MINIMUM)?;
    Allocation::of(letter, Quantity(minimum), value(PartTag::TOP_SHARE)?)
}

/// `capacity` is the refusal for an id above `id_max`.
fn check_id(id: u32, id_max: u32, capacity: Refusal) -> Result<(), Refusal> {
    match id {
        0 => Err(Refusal::OutOfBounds),
        id if id > id_max => Err(capacity),
        _ => Ok(()),
    }
}
