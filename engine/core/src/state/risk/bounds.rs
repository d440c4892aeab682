//! The capacity limits of the tables for positions, trades and protections.

use crate::state::bounds::Capacity;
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

    /// Each limit as (name, value, hard maximum, capacity of the process).
    fn rows(&self, capacity: &Capacity) -> [(&'static str, u32, u32, u32); 3] {
        [
            (
                "positions_max",
                self.positions_max,
                POSITIONS_MAX,
                capacity.positions_max,
            ),
            (
                "trades_max",
                self.trades_max,
                TRADES_MAX,
                capacity.trades_max,
            ),
            (
                "protections_max",
                self.protections_max,
                PROTECTIONS_MAX,
                capacity.protections_max,
            ),
        ]
    }

    /// Returns whether these limits may replace `before`: none may be above its hard maximum, or
    /// lower than before.
    pub(crate) fn may_follow(&self, before: &Self) -> bool {
        let any = Capacity::default();
        let (now, then) = (self.rows(&any), before.rows(&any));
        now.iter()
            .zip(&then)
            .all(|(now, then)| now.1 <= now.2 && now.1 >= then.1)
    }

    /// The first limit that exceeds the capacity of the process, as (name, value, capacity).
    pub(crate) fn beyond(&self, capacity: &Capacity) -> Option<(&'static str, u32, u32)> {
        let row = self.rows(capacity).into_iter().find(|row| row.1 > row.3)?;
        Some((row.0, row.1, row.3))
    }
}
