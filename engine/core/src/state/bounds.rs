//! The venue's capacity limits, which are in the log and can cause rejects, and the capacity of
//! this process, which is not in the log.

use crate::book::{LEVELS_MAX, ORDERS_MAX};
use crate::state::registry::{Feature, REGISTRY};
use lockstep_record::command::ArchivedSetBounds;

/// Highest instrument id: the ITCH stock locate is a u16.
pub const INSTRUMENTS_MAX: u32 = 65_535;

/// Highest session id: an order stores its owner in 32 bits, of which 8 are the channel.
pub const SESSIONS_MAX: u32 = (1 << 24) - 1;

/// Highest firm id: an order stores it in 16 bits.
pub const FIRMS_MAX: u32 = 65_535;

/// The maximum table sizes of this process, and the features of its binary. The node refuses a log
/// that needs more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capacity {
    /// Live orders in all books.
    pub open_orders_max: u32,
    pub instruments_max: u32,
    pub sessions_max: u32,
    pub firms_max: u32,
    /// Occupied price levels in all books.
    pub price_levels_max: u32,
    /// Positions of firms in instruments.
    pub positions_max: u32,
    /// Trades that can be broken.
    pub trades_max: u32,
    /// Market-maker protections over all sessions.
    pub protections_max: u32,
    /// Number of the last feature that the binary supports. Only the simulator lowers it, to model
    /// earlier releases.
    pub features_max: u32,
}

impl Default for Capacity {
    /// The capacity itself allocates nothing: memory is allocated for the log's [`Bounds`].
    fn default() -> Self {
        Self {
            open_orders_max: 1 << 26,
            instruments_max: INSTRUMENTS_MAX,
            sessions_max: 1 << 17,
            firms_max: FIRMS_MAX,
            price_levels_max: 1 << 22,
            positions_max: 1 << 22,
            trades_max: 1 << 24,
            protections_max: 1 << 17,
            features_max: REGISTRY.len() as u32,
        }
    }
}

impl Capacity {
    /// The feature with this number and name, if the binary supports it.
    pub(crate) fn feature(&self, number: u32, name: &[u8]) -> Option<&'static Feature> {
        let feature = Feature::of_number(number).filter(|_| number <= self.features_max);
        feature.filter(|feature| feature.name.as_bytes() == name)
    }
}

/// The venue's capacity limits, as set in the log; all 0 before the first `SetBounds`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Bounds {
    pub open_orders_max: u32,
    pub instruments_max: u32,
    pub sessions_max: u32,
    pub firms_max: u32,
    pub price_levels_max: u32,
}

impl Bounds {
    pub(crate) fn of(body: &ArchivedSetBounds) -> Self {
        Self {
            open_orders_max: body.open_orders_max.to_native(),
            instruments_max: body.instruments_max.to_native(),
            sessions_max: body.sessions_max.to_native(),
            firms_max: body.firms_max.to_native(),
            price_levels_max: body.price_levels_max.to_native(),
        }
    }

    /// Each limit as (name, value, hard maximum, capacity of the process).
    fn rows(&self, capacity: &Capacity) -> [(&'static str, u32, u32, u32); 5] {
        [
            (
                "open_orders_max",
                self.open_orders_max,
                ORDERS_MAX,
                capacity.open_orders_max,
            ),
            (
                "instruments_max",
                self.instruments_max,
                INSTRUMENTS_MAX,
                capacity.instruments_max,
            ),
            (
                "sessions_max",
                self.sessions_max,
                SESSIONS_MAX,
                capacity.sessions_max,
            ),
            ("firms_max", self.firms_max, FIRMS_MAX, capacity.firms_max),
            (
                "price_levels_max",
                self.price_levels_max,
                LEVELS_MAX,
                capacity.price_levels_max,
            ),
        ]
    }

    /// Returns whether these limits may replace `before`: none may be 0, above its hard maximum, or
    /// lower than before.
    pub(crate) fn may_follow(&self, before: &Self) -> bool {
        let any = Capacity::default();
        let now = self.rows(&any);
        let then = before.rows(&any);
        now.iter()
            .zip(&then)
            .all(|(now, then)| (1..=now.2).contains(&now.1) && now.1 >= then.1)
    }

    /// The first limit that exceeds the capacity of the process, as (name, value, capacity).
    pub(crate) fn beyond(&self, capacity: &Capacity) -> Option<(&'static str, u32, u32)> {
        let row = self.rows(capacity).into_iter().find(|row| row.1 > row.3)?;
        Some((row.0, row.1, row.3))
    }
}
