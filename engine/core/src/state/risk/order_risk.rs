//! What limits, positions and holds need to know of a live order.

use lockstep_record::{FirmId, Locate, SessionId, Side};

/// A live order's contribution to the risk totals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrderRisk {
    pub session: SessionId,
    pub firm: FirmId,
    pub instrument: Locate,
    pub side: Side,
    /// An absolute price: its limit, or the valuation of a waiting stop or a pegged order. A market order that waits
    /// for an auction counts at 0 until the uncrossing. For a buy in a funded instrument it is always the limit.
    pub price: u64,
}
