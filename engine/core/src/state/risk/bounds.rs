//! The capacity limits of the tables for positions, trades, protections and assets.

use crate::state::risk::RiskBounds;
use crate::state::risk::funds::{ASSETS_DEFAULT, ASSETS_MAX};

/// Highest number of positions. The table has twice as many entries, of 64 bytes each.
pub const POSITIONS_MAX: u32 = 1 << 26;

pub const TRADES_MAX: u32 = 1 << 28;

pub const PROTECTIONS_MAX: u32 = 1 << 24;

impl Default for RiskBounds {
    /// The limits before the first `SetRiskBounds`.
    fn default() -> Self {
        Self { positions_max: 0, trades_max: 0, protections_max: 0, assets_max: ASSETS_DEFAULT }
    }
}

impl RiskBounds {
    /// Returns whether these limits need the feature `corrections_0_4`.
    pub fn has_raised_assets(&self) -> bool {
        self.assets_max > ASSETS_DEFAULT
    }

    /// Each limit as (name, value, hard maximum).
    pub fn rows(&self) -> [(&'static str, u32, u32); 4] {
        [
            ("positions_max", self.positions_max, POSITIONS_MAX),
            ("trades_max", self.trades_max, TRADES_MAX),
            ("protections_max", self.protections_max, PROTECTIONS_MAX),
            ("assets_max", self.assets_max, ASSETS_MAX),
        ]
    }

    /// Returns whether these limits may replace `before`: none may be above its hard maximum, or
    /// lower than before.
    pub(crate) fn may_follow(&self, before: &Self) -> bool {
        let mut rows = self.rows().into_iter().zip(before.rows());
        rows.all(|((_, now, max), (_, then, _))| (then..=max).contains(&now))
    }
}
