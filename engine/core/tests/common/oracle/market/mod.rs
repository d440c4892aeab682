//! The oracle's market phases and price protection.

pub(crate) mod auction;
pub(crate) mod band;
pub(crate) mod live_prices;
pub(crate) mod phase;
