//! Risk controls and funds.

pub(crate) mod assets;
mod cancel_only;
mod funds;
mod instrument_limits;
pub(crate) mod limits;
mod mismatch;
pub(crate) mod notional;
pub(crate) mod stopped_venue;
mod supervision;
pub(crate) mod transfers;
