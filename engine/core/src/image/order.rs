//! Live orders, and the extra fields of reserve, stop and pegged orders.

use super::Walk;
use crate::book::pool::Order;
use crate::state::extension::Extension;
use crate::state::order::{Detail, PackedOptions};
use crate::state::ouch::tif;
use crate::state::peg::{Peg, PegKind};
use crate::state::stop::{Trigger, Waiting};
use lockstep_record::Timestamp;

/// Walks a resting order. Price, side and display are those of the level under which it is written. Only
/// GTT and GTD orders have a `deadline`.
#[inline(always)]
pub(super) fn walk_order(walk: &mut impl Walk, order: &mut Order, detail: &mut Detail, deadline: &mut Timestamp) {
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
    walk.u8(side);
    walk.u8(time_in_force);
    walk.u8(display);
    walk.u8(capacity);
    walk.u8(cross_type);
    let mut codes = options.codes();
    let mut expire_time = options.expire_time();
    walk.bytes(&mut codes);
    if *time_in_force == tif::GTD {
        walk.u64(&mut deadline.0);
        walk.u32(&mut expire_time);
    }
    match PackedOptions::new(codes, expire_time) {
        Some(packed) => *options = packed,
        None => walk.refuse("an order has an invalid option"),
    }
}

/// Walks an order's extension, whose presence a flag of the order indicates.
pub(super) fn walk_extension(walk: &mut impl Walk, extension: &mut Extension) {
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
    walk.u32(max_floor);
    walk.u32(random);
    walk.u32(refreshed);
    walk.u32(&mut reserve.0);
    walk.u32(&mut exposed.0);
    walk.u64(display_reference);
    walk.u32(valuation);
}

pub(super) fn walk_waiting(walk: &mut impl Walk, waiting: &mut Waiting, trigger: &mut Trigger) {
    let Waiting {
        slot: _,
        reference: _, // written with the order
        price,
        side: _, // taken from the order
    } = waiting;
    let Trigger { extreme, offset, fixed } = trigger;
    walk.i64(price);
    walk.u32(extreme);
    walk.u32(offset);
    walk.u32(fixed);
}

pub(super) fn walk_peg(walk: &mut impl Walk, peg: &mut Peg) {
    let Peg { kind, offset, price } = peg;
    let mut letter = *kind as u8;
    walk.u8(&mut letter);
    match PegKind::from_u8(letter) {
        Some(known) if known as u8 == letter => *kind = known,
        _ => walk.refuse("a peg is unknown"),
    }
    walk.i32(offset);
    walk.i64(price);
}
