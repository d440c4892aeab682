//! A row of a LOBSTER message file.

use lockstep_record::Side;

/// What a message row reports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EventKind {
    /// 1: a new limit order rests.
    New,
    /// 2: part of a resting order is cancelled.
    PartialCancel,
    /// 3: a resting order is deleted.
    Delete,
    /// 4: a visible resting order executes.
    Execution,
    /// 5: a hidden order executes; the visible book does not change.
    HiddenExecution,
    /// 6: trade in an auction; the visible book does not change.
    CrossTrade,
    /// 7: trading halts, or quoting or trading resumes.
    Halt,
}

impl EventKind {
    pub(super) fn from_field(value: i64) -> Option<Self> {
        Some(match value {
            1 => Self::New,
            2 => Self::PartialCancel,
            3 => Self::Delete,
            4 => Self::Execution,
            5 => Self::HiddenExecution,
            6 => Self::CrossTrade,
            7 => Self::Halt,
            _ => return None,
        })
    }

    /// Returns whether the row concerns the visible book.
    pub const fn is_visible(self) -> bool {
        matches!(self, Self::New | Self::PartialCancel | Self::Delete | Self::Execution)
    }
}

/// One message row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    /// ns after midnight.
    pub time_ns: u64,
    pub kind: EventKind,
    pub order_id: u64,
    /// Quantity.
    pub size: u32,
    /// Price in units of 1/10,000; 0 for rows of kinds without a price.
    pub price: u64,
    /// Side of the resting order.
    pub side: Side,
}
