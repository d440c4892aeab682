//! Risk and funds: limits, positions, market-maker protections, and the switches that disable order entry.
//!
//! The code here sets limits and positions, breaks trades, and decides whether an order fits its limits. A kill, a
//! tripped protection or a notional limit removes orders through `cancels`. An order changes totals and balances only
//! through `state/risk/exposure.rs`.

mod bounds;
mod cancel_only;
mod entry_state;
mod firm_defaults;
pub(crate) mod funds;
mod instrument_limits;
mod limits;
pub(crate) mod notional;
pub(crate) mod positions;
mod protection;
mod screening;
