//! The capacity limits.

use super::Loaded;
use super::walk::{Reader, Walk};
use crate::state::bounds::Bounds;
use crate::state::machine::StateMachine;

impl StateMachine {
    /// Allocates memory for the capacity limits. A state before its first `SetBounds` has none and
    /// is empty.
    pub(crate) fn apply_bounds(&mut self, reader: &Reader<'_>, bounds: &Bounds) -> Loaded {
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
}

pub(crate) fn walk_bounds(walk: &mut impl Walk, bounds: &mut Bounds) {
    let Bounds { open_orders_max, instruments_max, sessions_max, firms_max, price_levels_max } = bounds;
    walk.u32(open_orders_max);
    walk.u32(instruments_max);
    walk.u32(sessions_max);
    walk.u32(firms_max);
    walk.u32(price_levels_max);
}
