//! The oracle's risk controls and funds.

pub(crate) mod funds;
pub(crate) mod instrument_limits;
pub(crate) mod limits;
pub(crate) mod market_buy;
mod notional;
pub(crate) mod protection;
