//! Loads the state from its image. Each `read_*` function reads what the `write_*` function of the same name wrote.
//!
//! The image may come from a corrupt or forged file, so no content may cause a panic. Ids, counts,
//! prices and keys are validated before use; `check_invariants` checks the rest at the end.

use super::access::walk_calendar;
use super::instrument::{walk_instrument, walk_phase, walk_ticks};
use super::order::{walk_extension, walk_order, walk_peg, walk_waiting};
use super::session::{walk_channel, walk_restatement, walk_session, walk_sweep};
use super::venue::{
    OptionalParts, walk_bounds, walk_counters, walk_day, walk_features, walk_last_numbers, walk_position,
};
use super::walk::{Reader, Walk};
use super::{IMAGE_VERSION, LoadError, Section};
use crate::book::ladder::{Key, TICK_MAX};
use crate::book::pool::LANES;
use crate::book::pool::{FREE_ORDER, NewOrder, side_of};
use crate::state::book_kind::BookKind;
use crate::state::bounds::Bounds;
use crate::state::bounds::Capacity;
use crate::state::channel::Channel;
use crate::state::extension::Extension;
use crate::state::features::{PRICE_CEILING, QUANTITY_CEILING};
use crate::state::firm::BLANK_FIRM;
use crate::state::machine::StateMachine;
use crate::state::order::Detail;
use crate::state::order::FREE_DETAIL;
use crate::state::peg::{Peg, PegKind};
use crate::state::session::{UNDEFINED, owner, owner_session};
use crate::state::stop::{Trigger, Waiting};
use crate::state::sweep::{OrderFilter, RESTATEMENTS_MAX, Restatement, Sweep};
use crate::table::NONE;
use crate::view::invariants::{Part, PartTotals};
use alloc::vec::Vec;
use core::hint::black_box;
use lockstep_record::event::CancelReason;
use lockstep_record::{FirmId, InstrumentId, Locate, SessionId, Timestamp};

pub(super) type Loaded = Result<(), LoadError>;

/// Bytes of an order without its extension.
const ORDER_LENGTH: usize = 53;
/// Number of orders whose index entries are prefetched together. A large index does not fit in the
/// cache.
const ORDERS_AHEAD: usize = 32;

/// (order reference, slot) of all live orders.
type References = Vec<(u64, u32)>;

impl StateMachine {
    /// Loads the state from an image, within this process's capacity. Allocates memory for the
    /// image's [`Bounds`].
    pub fn load_image(capacity: Capacity, sections: &[(Section, &[u8])]) -> Result<Self, LoadError> {
        Self::load_image_with(capacity, sections, |one, other| (one(), other()))
    }

    /// Loads the state from an image. `both` runs the two parts of the final check, in parallel if it can.
    pub fn load_image_with(
        capacity: Capacity,
        sections: &[(Section, &[u8])],
        both: impl FnOnce(Part<'_>, Part<'_>) -> (PartTotals, PartTotals),
    ) -> Result<Self, LoadError> {
        // The image of an order is longer than 32 bytes.
        let with_orders = sections.iter().filter(|(section, _)| matches!(section, Section::Books | Section::Waiting));
        let orders_max =
            u32::try_from(with_orders.map(|(_, bytes)| bytes.len() / 32 + 1).sum::<usize>()).unwrap_or(u32::MAX);
        let orders_reserved = capacity.orders_reserved.map(|reserved| reserved.max(orders_max));
        let mut machine = Self::new(Capacity { orders_reserved, ..capacity });
        let mut reader = Reader::new(sections);
        reader.section(Section::Position)?;
        let version = reader.get()?;
        if version != IMAGE_VERSION {
            return Err(LoadError::Version { found: version });
        }
        walk_position(&mut reader, &mut machine.position, &mut machine.digest);
        reader.u64(&mut machine.staging.revision.0);
        machine.read_executions(&mut reader)?;
        let references = machine.read_content(&mut reader)?;
        reader.end()?;
        machine.check_loaded(&references, both)?;
        Ok(machine)
    }

    /// Reads everything but the log position. Returns all live orders, sorted by reference.
    fn read_content(&mut self, reader: &mut Reader<'_>) -> Result<References, LoadError> {
        reader.section(Section::Venue)?;
        let mut bounds = Bounds::default();
        walk_bounds(reader, &mut bounds);
        walk_features(reader, &mut self.features);
        self.read_active(reader)?;
        let mut optional = OptionalParts::default();
        walk_day(reader, &mut self.day, &mut self.handover, &mut optional);
        let OptionalParts { has_members, has_confirmation, has_feature_only_orders, has_calendar } = optional;
        if has_members {
            self.read_members(reader)?;
        }
        if has_confirmation {
            self.read_confirmation(reader)?;
        }
        if has_calendar {
            walk_calendar(reader, &mut self.calendar);
        }
        walk_last_numbers(reader, &mut self.last.reference, &mut self.last.match_number);
        reader.u64(&mut self.random_seed);
        walk_counters(reader, &mut self.counters);
        reader.u64(&mut self.random.0);
        reader.check()?;
        self.apply_bounds(reader, &bounds)?;
        self.follow_migration();
        self.extensions.first.complete();
        self.extensions.has_feature_only_orders = has_feature_only_orders;
        self.read_firms(reader)?;
        self.read_staged(reader)?;
        reader.section(Section::Sessions)?;
        self.read_sessions(reader)?;
        if self.features.corrections_0_3 {
            self.read_corrections(reader)?;
        }
        if self.access_sequence() > self.position.sequence {
            return Err(reader.invalid("a credential or the calendar is newer than the state"));
        }
        reader.section(Section::Books)?;
        let mut references = References::new();
        self.read_books(reader, &mut references)?;
        self.check_overrides(reader)?;
        reader.section(Section::Risk)?;
        self.read_risk(reader)?;
        reader.section(Section::Waiting)?;
        self.read_waiting(reader, &mut references)?;
        if self.features.corrections_0_4 {
            self.read_corrections_0_4(reader)?;
        }
        if self.features.rules {
            reader.section(Section::Rules)?;
            self.read_rules(reader)?;
        }
        if self.features.funds {
            reader.section(Section::Funds)?;
            self.read_funds(reader)?;
        }
        #[cfg(feature = "future")]
        if self.features.orders_max != u32::MAX {
            reader.section(Section::Trial)?;
            self.active.orders = reader.get()?;
        }
        references.sort_unstable();
        self.link_sessions(&references);
        self.count_loaded(reader)?;
        self.restore_backlog();
        self.restore_expiry();
        Ok(references)
    }

    /// Allocates memory for the capacity limits. A state before its first `SetBounds` has none and
    /// is empty.
    fn apply_bounds(&mut self, reader: &Reader<'_>, bounds: &Bounds) -> Loaded {
        if *bounds == Bounds::default() {
            return Ok(());
        }
        if !bounds.may_follow(&Bounds::default()) {
            return Err(reader.invalid("a capacity limit is 0 or above its maximum"));
        }
        self.capacity.check(bounds, &self.risk.bounds)?;
        self.grow(bounds, &mut || ());
        Ok(())
    }

    fn read_firms(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = FirmId(0);
        for _ in 0..reader.get()? {
            let id = FirmId(reader.get()?);
            let mut code = BLANK_FIRM;
            reader.bytes(&mut code);
            reader.check()?;
            if id <= last || !self.firms.in_bounds(id) || code == BLANK_FIRM {
                return Err(reader.invalid("a firm is out of order, out of range or has no code"));
            }
            if self.firms.find(code).is_some() {
                return Err(reader.invalid("two firms have the same code"));
            }
            self.firms.set_code(id, code);
            last = id;
        }
        Ok(())
    }

    fn read_sessions(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = SessionId(0);
        for _ in 0..reader.get()? {
            let id = SessionId(reader.get()?);
            let mut session = UNDEFINED;
            walk_session(reader, &mut session);
            reader.check()?;
            if id <= last || !self.sessions.in_bounds(id) {
                return Err(reader.invalid("a session id is out of order or out of range"));
            }
            if !session.firms().all(|firm| self.firms.is_defined(firm)) {
                return Err(reader.invalid("a session has a firm that is not defined"));
            }
            if session.is_broker && (!self.features.corrections_0_4 || session.drop_copy.is_some()) {
                return Err(reader.invalid("a session is a broker without the feature, or also a drop copy session"));
            }
            if session.level != 0 && !self.features.attribution {
                return Err(reader.invalid("a session has a protocol level without the feature"));
            }
            if self.sessions.index.find(session.user).is_some() {
                return Err(reader.invalid("two sessions have the same user"));
            }
            session.defined = true;
            let newest = &mut self.sessions.credential_sequence;
            *newest = session.credential_sequence.max(*newest);
            let level = core::mem::take(&mut session.level);
            *self.sessions.get_mut(id) = session;
            self.sessions.reindex(id, &UNDEFINED);
            self.sessions.set_level(id, level);
            self.read_numbers(id, reader)?;
            last = id;
        }
        Ok(())
    }

    fn read_numbers(&mut self, id: SessionId, reader: &mut Reader<'_>) -> Loaded {
        let mut above = 0;
        for _ in 0..reader.get()? {
            let mut index = 0;
            let mut channel = Channel::default();
            walk_channel(reader, &mut index, &mut channel);
            reader.check()?;
            if u32::from(index) < above || channel.last == 0 {
                return Err(reader.invalid("a channel is out of order or its last number is 0"));
            }
            above = u32::from(index) + 1;
            self.sessions.set_channel(owner(id, index), channel);
        }
        Ok(())
    }

    fn read_books(&mut self, reader: &mut Reader<'_>, references: &mut References) -> Loaded {
        self.instruments.locates.deleted_max = InstrumentId(reader.get()?);
        let mut last = Locate(0);
        for _ in 0..reader.get()? {
            let id = Locate(reader.get()?);
            if id <= last {
                return Err(reader.invalid("instruments are not sorted by locate"));
            }
            self.read_book(id, reader, references)?;
            last = id;
        }
        Ok(())
    }

    fn read_book(&mut self, id: Locate, reader: &mut Reader<'_>, references: &mut References) -> Loaded {
        if !self.instruments.in_bounds(id) {
            return Err(reader.invalid("a locate is out of range"));
        }
        let listed = InstrumentId(reader.get()?);
        if listed.0 == 0 || self.instruments.locate(listed) != Locate(0) {
            return Err(reader.invalid("an instrument id is 0 or a duplicate"));
        }
        self.instruments.list(listed, id);
        let mut instrument = *self.instruments.get(id);
        walk_instrument(reader, &mut instrument);
        walk_ticks(reader, self.ticks.get_mut(id));
        reader.check()?;
        let tick_size = instrument.tick_size;
        let lot_size = instrument.lot_size;
        let legal = (1..=TICK_MAX).contains(&tick_size) && instrument.grid().is_legal() && lot_size != 0;
        if !legal || self.instruments.find(instrument.symbol).is_some() {
            return Err(
                reader.invalid("an instrument has an invalid tick size, origin or lot size, or a duplicate symbol")
            );
        }
        self.instruments.define(id, instrument.symbol, instrument.grid(), lot_size);
        let last = instrument.last_price.get().map(|price| instrument.grid().height(price));
        if last.is_some_and(|height| !(1..=u64::from(TICK_MAX)).contains(&height)) {
            return Err(reader.invalid("a last price is out of range"));
        }
        let ticks = self.ticks.get(id);
        if !ticks.is_legal(tick_size, PRICE_CEILING) {
            return Err(reader.invalid("a tick table is not sorted by price or not in multiples of the tick size"));
        }
        let banded = ticks.count != 0;
        let mut phase = *self.instruments.phase(id);
        walk_phase(reader, &mut phase);
        reader.check()?;
        *self.instruments.phase_mut(id) = phase;
        self.read_directory_entry(id, reader)?;
        let listing = self.instruments.get_mut(id);
        listing.banded = banded;
        listing.retired = instrument.retired;
        listing.state = instrument.state;
        listing.last_price = instrument.last_price;
        listing.statistics = instrument.statistics;
        listing.collared = phase.parameters.collars();
        self.set_allocation(id, instrument.allocation);
        self.arm(id);
        for book_kind in BookKind::ALL {
            self.read_ladders(id, book_kind, reader, references)?;
        }
        Ok(())
    }

    fn read_ladders(
        &mut self,
        id: Locate,
        book_kind: BookKind,
        reader: &mut Reader<'_>,
        references: &mut References,
    ) -> Loaded {
        for lane in 0..LANES {
            let mut last = None;
            loop {
                let tick = reader.get()?;
                if tick == NONE {
                    break;
                }
                let key = (tick <= TICK_MAX).then(|| Key::of(side_of(lane), tick));
                if key.is_none() || key <= last {
                    return Err(reader.invalid("a price level is out of order or out of range"));
                }
                last = key;
                self.read_level((id, book_kind), lane, tick, reader, references)?;
            }
        }
        Ok(())
    }

    fn read_level(
        &mut self,
        target: (Locate, BookKind),
        lane: usize,
        tick: u32,
        reader: &mut Reader<'_>,
        references: &mut References,
    ) -> Loaded {
        let count = reader.get()?;
        if count == 0 {
            return Err(reader.invalid("a level has no order"));
        }
        for _ in 0..count {
            if references.len().is_multiple_of(ORDERS_AHEAD) {
                self.read_ahead(reader);
            }
            let slot = self.read_order(target, lane, Some(tick), reader)?;
            references.push((self.details[slot as usize].reference, slot));
        }
        Ok(())
    }

    /// Loads the index buckets of the next orders together, so that their cache misses overlap.
    #[inline(never)]
    fn read_ahead(&self, reader: &Reader<'_>) {
        let mut seen = 0;
        for order in 0..ORDERS_AHEAD {
            let (owner, number) = reader.peek_words(order * ORDER_LENGTH);
            seen ^= self.pool.touch_bucket(owner, number);
        }
        black_box(seen);
    }

    /// Reads an order that rests at `tick`, or a held order if `tick` is `None`.
    #[inline(always)]
    fn read_order(
        &mut self,
        (id, book_kind): (Locate, BookKind),
        lane: usize,
        tick: Option<u32>,
        reader: &mut Reader<'_>,
    ) -> Result<u32, LoadError> {
        let mut order = FREE_ORDER;
        let mut detail = FREE_DETAIL;
        let mut deadline = Timestamp(0);
        walk_order(reader, &mut order, &mut detail, &mut deadline);
        let mut extended = false;
        reader.flag(&mut extended);
        let mut initial_quantity = 0;
        if self.extensions.first.is_kept {
            reader.u32(&mut initial_quantity);
        }
        let mut extension = Extension::NONE;
        let mut peg = None;
        if extended {
            walk_extension(reader, &mut extension);
            let mut pegged = false;
            reader.flag(&mut pegged);
            if pegged {
                let mut value = Peg { kind: PegKind::Primary, offset: 0, price: 0 };
                walk_peg(reader, &mut value);
                peg = Some(value);
            }
        }
        reader.check()?;
        let owner = order.owner;
        let number = order.number;
        if self.sessions.find(owner_session(owner)).is_none() || !self.firms.is_defined(detail.firm()) {
            return Err(reader.invalid("an order's session or firm is not defined"));
        }
        if order.open.is_zero() || self.pool.find(owner, number) != NONE {
            return Err(reader.invalid("an order has no open quantity or a duplicate key"));
        }
        let book = self.instruments.book_mut(id, book_kind);
        let no_level = |tick| self.pool.lacks_level(book, lane, tick);
        if self.pool.is_full() || tick.is_some_and(no_level) {
            return Err(reader.invalid("orders exceed open_orders_max or levels exceed price_levels_max"));
        }
        if peg.is_some() && tick.is_some() {
            return Err(reader.invalid("a pegged order rests at a price"));
        }
        if extended && self.extensions.is_full() {
            return Err(reader.invalid("order extensions exceed their capacity"));
        }
        let new = NewOrder { owner, number, open: order.open, executed: order.executed, hidden: lane & 2 != 0 };
        let slot = match tick {
            Some(tick) => self.pool.rest(book, side_of(lane), tick, &new),
            None => self.pool.hold(book, side_of(lane), &new),
        };
        if extended {
            detail.extension = self.extensions.add(extension, slot);
        }
        if let Some(peg) = peg {
            // `link_sessions` puts it into its session's list later.
            self.pegs.hold(detail.extension, id.0, side_of(lane), peg, slot, detail.reference);
        }
        self.details[slot as usize] = detail;
        self.extensions.deadlines.add(slot, deadline, &self.details);
        if self.extensions.first.is_kept {
            // The quantities are not validated yet, so their sum may not fit 32 bits.
            let total = [order.open, order.executed, extension.reserve].map(u64::from);
            let legal = total.iter().sum()..=u64::from(QUANTITY_CEILING);
            if !legal.contains(&u64::from(initial_quantity)) {
                return Err(reader.invalid("an order's initial quantity is out of range"));
            }
            self.extensions.first.set(slot, initial_quantity);
        }
        Ok(slot)
    }

    fn read_waiting(&mut self, reader: &mut Reader<'_>, references: &mut References) -> Loaded {
        let mut last = None;
        for _ in 0..reader.get()? {
            let id = Locate(reader.get()?);
            let lane = reader.get()? as usize;
            let known = self.instruments.in_bounds(id) && self.instruments.get(id).is_defined();
            if !known || lane >= LANES {
                return Err(reader.invalid("a held order has an invalid instrument or side"));
            }
            let slot = self.read_order((id, BookKind::Continuous), lane, None, reader)?;
            let Detail { reference, extension, .. } = self.details[slot as usize];
            let target = Some((owner_session(self.pool.order(slot).owner), reference));
            if target <= last {
                return Err(reader.invalid("held orders are not sorted by session and reference"));
            }
            last = target;
            references.push((reference, slot));
            if extension != NONE && self.pegs.holds(extension) {
                continue;
            }
            let side = side_of(lane);
            let mut waiting = Waiting { slot, reference, price: 0, side };
            let mut trigger = Trigger::fixed(side, 0);
            walk_waiting(reader, &mut waiting, &mut trigger);
            reader.check()?;
            if extension == NONE || !trigger.is_legal() {
                return Err(reader.invalid("a stop order has an invalid trigger"));
            }
            self.stops.add(extension, id.0, trigger, waiting);
        }
        let mut last = 0;
        for _ in 0..reader.get()? {
            let slot = self.pool.find(reader.get()?, reader.get()?);
            let held = slot != NONE && self.pool.order(slot).is_held();
            let index = if held { self.details[slot as usize].extension } else { NONE };
            if index == NONE || !self.stops.holds(index) || self.stops.is_triggered(index) {
                return Err(reader.invalid("a triggered order is not a held stop, or is listed twice"));
            }
            let instrument = self.pool.order(slot).book();
            if instrument < last {
                return Err(reader.invalid("triggered orders are not sorted by instrument"));
            }
            last = instrument;
            self.stops.mark_triggered(index, instrument);
        }
        self.read_sweeps(reader)
    }

    fn read_sweeps(&mut self, reader: &mut Reader<'_>) -> Loaded {
        for _ in 0..reader.get()? {
            let mut sweep = Sweep {
                session: SessionId::NONE,
                filter: OrderFilter::ALL,
                reason: CancelReason::User,
                last_reference: 0,
                slot: NONE,
            };
            let mut next = (0, 0);
            walk_sweep(reader, &mut sweep, &mut next);
            reader.check()?;
            if next != (0, 0) {
                sweep.slot = self.pool.find(next.0, next.1);
            }
            let known = next == (0, 0) || (sweep.slot != NONE && owner_session(next.0) == sweep.session);
            let (has_session, has_capacity) = if sweep.is_venue_wide() {
                let in_bounds = (1..self.sessions.id_end()).contains(&sweep.session.0);
                (in_bounds, !self.sessions.sweeps.iter().any(|other| other.reason == sweep.reason))
            } else {
                let has_capacity = self.sessions.may_sweep(sweep.session, sweep.filter.firm, &self.features);
                (self.sessions.find(sweep.session).is_some(), has_capacity)
            };
            if !has_session || !known {
                return Err(reader.invalid("a sweep refers to an unknown session or order"));
            }
            if !has_capacity {
                return Err(reader.invalid("too many sweeps are in progress"));
            }
            self.sessions.sweeps.add(sweep);
        }
        self.read_restatements(reader)
    }

    fn read_restatements(&mut self, reader: &mut Reader<'_>) -> Loaded {
        for _ in 0..reader.get()? {
            let mut restatement = Restatement { owner: 0, customer: None, slot: NONE };
            let mut next = (0, 0);
            walk_restatement(reader, &mut restatement, &mut next, &self.sessions);
            reader.check()?;
            let session = owner_session(restatement.owner);
            restatement.slot = self.pool.find(next.0, next.1);
            let is_own = restatement.slot != NONE && owner_session(next.0) == session;
            if self.sessions.find(session).is_none() || !(next == (0, 0) || is_own) {
                return Err(reader.invalid("a restatement refers to an unknown session or order"));
            }
            if restatement.customer.is_some_and(|firm| !self.firms.is_defined(firm)) {
                return Err(reader.invalid("a restatement refers to an unknown firm"));
            }
            let restatements = &mut self.sessions.sweeps.restatements;
            if restatements.len() == RESTATEMENTS_MAX {
                return Err(reader.invalid("too many restatements are in progress"));
            }
            restatements.push_back(restatement);
        }
        Ok(())
    }

    /// Builds each session's list of orders, oldest order reference first.
    fn link_sessions(&mut self, references: &[(u64, u32)]) {
        for &(_, slot) in references {
            let order = self.pool.order(slot);
            let session = owner_session(order.owner);
            let instrument = order.instrument();
            let extension = self.details[slot as usize].extension;
            if extension != NONE && !order.is_held() {
                self.extensions.link(extension, instrument);
            }
            self.sessions.link(&mut self.details, session, instrument, slot);
            let extension = self.details[slot as usize].extension;
            if extension != NONE && self.pegs.holds(extension) {
                self.rank_peg(extension, instrument);
            }
        }
    }
}
