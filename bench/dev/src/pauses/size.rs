//! The size of the venue.

use serde::Serialize;

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Size {
    pub firms: u32,
    pub sessions: u32,
    pub instruments: u32,
    pub assets: u32,
    pub orders: u32,
    /// How many of the orders are in the deep book, each at a price of its own.
    pub deep: u32,
}

impl Size {
    pub fn divided_by(divisor: u32) -> Self {
        Self {
            firms: 65_535 / divisor,
            sessions: 10_000 / divisor,
            instruments: 10_000 / divisor,
            assets: (600 / divisor).max(2),
            orders: 1_000_000 / divisor,
            deep: 100_000 / divisor,
        }
    }

    /// The assets beyond the default capacity, if any. Each has one instrument, which is listed after the upgrade.
    pub fn later_assets(self) -> u32 {
        self.assets.saturating_sub(lockstep_core::ASSETS_DEFAULT)
    }

    /// The instruments that are listed before the upgrade. Only they have orders.
    pub fn first_instruments(self) -> u32 {
        self.instruments - self.later_assets()
    }

    /// The number of contracts that a case may list in addition.
    pub fn contracts(self) -> u32 {
        self.instruments / 2
    }
}
