//! Market phases and price protection: the trading day, trading states, auctions, collars and the price band.
//!
//! The code here changes an instrument's phase, timers and official prices. It makes the trades of an auction, and
//! limits the prices at which `execution` trades. Through `cancels`, it ends the orders that a new phase, day or band
//! excludes.

mod auction;
mod auction_price;
mod band;
mod calendar;
mod call;
pub(crate) mod collar;
mod day;
mod drift;
mod last_price;
mod outage;
mod overdue;
mod reference_price;
mod schedule;
mod trading_state;
