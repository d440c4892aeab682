//! Risk and funds in the image: limits, positions, recent trades, rates, balances and transfers.

mod bounds;
mod funds;
mod limits;
mod position;
mod rates;
mod trade;
