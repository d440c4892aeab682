//! An admitted order that is about to match, and what is left of it afterwards.

use crate::matching::request::admission::Admitted;
use lockstep_record::{Locate, Quantity};

/// An order that is about to match.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Aggressor {
    pub instrument: Locate,
    pub owner: u32,
    pub number: u32,
    pub admitted: Admitted,
    /// Open quantity.
    pub open: Quantity,
    /// Quantity that its replace chain has already executed.
    pub executed: Quantity,
    /// Unless at least this quantity can trade immediately, nothing trades.
    pub min_quantity: Quantity,
    /// `N` cancels the newest order (this one), `O` the oldest (the resting one), `B` both, `D` reduces both. 0: the
    /// order may trade with its own party.
    pub self_trade: u8,
}

impl Aggressor {
    /// This order with its limit moved to the tick `edge`, if it is beyond that.
    pub fn within(mut self, edge: Option<u32>) -> Self {
        let Admitted { side, limit, .. } = self.admitted;
        self.admitted.limit = edge.map_or(limit, |edge| limit.within(side, edge));
        self
    }
}

/// The result of matching an aggressor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub left: Quantity,
    pub traded: Quantity,
    /// True if the work limit stopped the order. The remainder must not rest, because it would
    /// cross the book.
    pub limited: bool,
}

impl Outcome {
    /// The outcome of an order that matched nothing.
    #[inline(always)]
    pub fn untraded(order: &Aggressor) -> Self {
        Self { left: order.open, traded: Quantity::ZERO, limited: false }
    }
}
