//! The terms of a pegged order.

use crate::image::walk::Walk;
use crate::state::orders::peg::{Peg, PegKind};

pub(crate) fn walk_peg(walk: &mut impl Walk, peg: &mut Peg) {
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
