//! State that a leader leaves for its successor. It does not influence matching.

use lockstep_record::{Term, Timestamp};

/// All 0 in a venue whose log has no `Handover` record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaderState {
    /// The last term in which clients were served.
    pub term: Term,
    /// Timestamp of the last batch of that term; 0 while the term lasts.
    pub until: Timestamp,
    /// When the open day closes, as an operator has announced; 0 = not announced.
    pub closes_at: Timestamp,
}
