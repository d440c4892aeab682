//! One live order, with its extension.

use super::peg::walk_peg;
use crate::book::pool::{FREE_ORDER, NewOrder, Order, side_of};
use crate::image::LoadError;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::features::values::QUANTITY_CEILING;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::orders::extension::Extension;
use crate::state::orders::order::{Detail, FREE_DETAIL, PackedOptions};
use crate::state::orders::peg::{Peg, PegKind};
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use alloc::vec::Vec;
use lockstep_record::ouch::{CrossType, OrderCapacity, OrderDisplay, OrderSide, TimeInForce};
use lockstep_record::{Locate, Quantity, Timestamp};

/// (order reference, slot) of all live orders.
pub(crate) type References = Vec<(u64, u32)>;

impl StateMachine {
    #[inline(always)]
    pub(crate) fn write_order(&self, slot: u32, writer: &mut Writer<'_>) {
        let mut order = *self.pool.order(slot);
        let mut detail = self.details[slot as usize];
        walk_order(writer, &mut order, &mut detail, &mut self.deadline_at(slot));
        let mut extended = detail.extension != NONE;
        writer.flag(&mut extended);
        if self.extensions.first.is_kept {
            writer.put(self.initial_quantity(slot).0);
        }
        if extended {
            walk_extension(writer, &mut self.extensions.get(detail.extension).clone());
            let mut pegged = self.pegs.holds(detail.extension);
            writer.flag(&mut pegged);
            if pegged {
                walk_peg(writer, &mut self.pegs.get(detail.extension).clone());
            }
        }
    }

    /// Reads an order that rests at `tick`, or a held order if `tick` is `None`.
    #[inline(always)]
    pub(crate) fn read_order(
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
            self.extensions.first.set(slot, Quantity(initial_quantity));
        }
        Ok(slot)
    }

    /// Builds each session's list of orders, oldest order reference first.
    pub(crate) fn link_sessions(&mut self, references: &[(u64, u32)]) {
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

/// Walks a resting order. Price, side and display are those of the level under which it is written. Only
/// GTT and GTD orders have a `deadline`.
#[inline(always)]
fn walk_order(walk: &mut impl Walk, order: &mut Order, detail: &mut Detail, deadline: &mut Timestamp) {
    let Order {
        next: _, // orders are written in order of priority
        prev: _,
        level: _, // the price is written before its orders
        open,
        executed,
        number,
        owner,
        location: _, // the book and the side are written before
    } = order;
    let Detail {
        reference,
        next: _, // the session's list is rebuilt by reference
        prev: _,
        client_order_id,
        firm,
        group_id,
        kept,
        side,
        time_in_force,
        display,
        capacity,
        cross_type,
        options,
        extension: _, // written after the order
    } = detail;
    walk.u32(owner);
    walk.u32(number);
    walk.u32(&mut open.0);
    walk.u32(&mut executed.0);
    walk.u64(reference);
    walk.bytes(client_order_id);
    walk.u16(firm);
    walk.u16(group_id);
    walk.u8(kept);
    *side = walk_letter(walk, *side as u8, OrderSide::from_u8).unwrap_or(*side);
    *time_in_force = walk_letter(walk, *time_in_force as u8, TimeInForce::from_u8).unwrap_or(*time_in_force);
    *display = walk_letter(walk, *display as u8, OrderDisplay::from_u8).unwrap_or(*display);
    *capacity = walk_letter(walk, *capacity as u8, OrderCapacity::from_u8).unwrap_or(*capacity);
    *cross_type = walk_letter(walk, *cross_type as u8, CrossType::from_u8).unwrap_or(*cross_type);
    let mut codes = options.codes();
    let mut expire_time = options.expire_time();
    walk.bytes(&mut codes);
    if *time_in_force == TimeInForce::Gtd {
        walk.u64(&mut deadline.0);
        walk.u32(&mut expire_time);
    }
    match PackedOptions::new(codes, expire_time) {
        Some(packed) => *options = packed,
        None => walk.refuse("an order has an invalid option"),
    }
}

/// Walks one of an order's letters, and returns its value. An unknown letter is refused: no release has accepted an
/// order with one.
#[inline(always)]
fn walk_letter<T>(walk: &mut impl Walk, mut letter: u8, from_u8: impl Fn(u8) -> Option<T>) -> Option<T> {
    walk.u8(&mut letter);
    let value = from_u8(letter);
    if value.is_none() {
        walk.refuse("an order has an invalid side, time in force, display, capacity or cross type");
    }
    value
}

/// Walks an order's extension, whose presence a flag of the order indicates.
fn walk_extension(walk: &mut impl Walk, extension: &mut Extension) {
    let Extension {
        max_floor,
        random,
        refreshed,
        reserve,
        exposed,
        display_reference,
        valuation,
        slot: _,
        next: _, // the list is rebuilt by instrument and reference
        prev: _,
    } = extension;
    walk.u32(&mut max_floor.0);
    walk.u32(&mut random.0);
    walk.u32(refreshed);
    walk.u32(&mut reserve.0);
    walk.u32(&mut exposed.0);
    walk.u64(display_reference);
    walk.u32(valuation);
}
