//! The outcome of an operator's command, as transfers and the recent admin commands store it.

use super::walk::Walk;
use lockstep_record::event::Refusal;

pub(crate) fn walk_refusal(walk: &mut impl Walk, refusal: &mut Option<Refusal>) {
    let mut number = refusal.map_or(0, |why| why as u16);
    walk.u16(&mut number);
    *refusal = Refusal::from_u16(number);
    if refusal.is_none() && number != 0 {
        walk.refuse("a command has an unknown refusal");
    }
}
