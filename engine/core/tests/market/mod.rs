//! Trading days, market phases and price protection.

mod adversary;
mod auctions;
mod days;
mod live_prices;
pub mod outage;
pub mod overdue;
pub mod price_band;
mod roll;
