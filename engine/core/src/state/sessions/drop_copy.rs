//! Drop copy entitlements. The state machine only stores them; `engine/feed` makes the streams.

use lockstep_record::{FirmId, letter_enum};

/// Most drop copy sessions that are entitled to a stream at the same time.
pub const DROP_COPY_SESSIONS_MAX: usize = 256;

letter_enum! {
    /// What a drop copy session receives. The discriminant is the letter in the log.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum DropCopy {
        /// No orders: its stream pauses, and it cannot log in.
        Off = b'O',
        /// The orders of the session's own firm and of its permitted firms.
        Firms = b'F',
        /// The orders of all firms.
        Venue = b'V',
        /// Only the funded executions, transfers and balances of all firms. Requires the feature `corrections_0_4`.
        Funds = b'M',
    }
}

impl DropCopy {
    pub fn has_stream(self) -> bool {
        self != Self::Off
    }
}

/// What the checks compare between two definitions of a drop copy session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DropCopySession {
    pub user: [u8; 6],
    pub firm: FirmId,
    pub scope: DropCopy,
}
