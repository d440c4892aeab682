//! The capacity limits of the tables for positions, trades and protections.

use crate::state::risk::RiskBounds;
use lockstep_record::command::ArchivedSetRiskBounds;

/// Highest number of positions. The table has twice as many entries, of 64 bytes each.
pub const POSITIONS_MAX: u32 = 1 << 26;

pub const TRADES_MAX: u32 = 1 << 28;

pub const PROTECTIONS_MAX: u32 = 1 << 24;

impl RiskBounds {
    pub(crate) fn of(body: &ArchivedSetRiskBounds) -> Self {
        Self {
            positions_max: body.positions_max.to_native(),
            trades_max: body.trades_max.to_native(),
            protections_max: body.protections_max.to_native(),
        }
    }

    /// Each limit as (name, value, hard maximum).
    pub fn rows(&self) -> [(&'static str, u32, u32); 3] {
        [
            ("positions_max", self.positions_max, POSITIONS_MAX),
            ("trades_max", self.trades_max, TRADES_MAX),
            ("protections_max", self.protections_max, PROTECTIONS_MAX),
        ]
    }

    /// Returns whether these limits may replace `before`: none may be above its hard maximum, or
    /// lower than before.
    pub(crate) fn may_follow(&self, before: &Self) -> bool {
        let mut rows = self.rows().into_iter().zip(before.rows());
        rows.all(|((_, now, max), (_, then, _))| (then..=max).contains(&now))
    }
}
