//! Market phases and price protection: the trading day, trading states, auctions, and the price band of collars.
//!
//! The table of instruments, in `definition`, owns each instrument's phase.

pub(crate) mod band;
pub(crate) mod book_kind;
pub(crate) mod calendar;
pub(crate) mod collar;
pub(crate) mod day;
pub(crate) mod schedule;
pub(crate) mod statistics;
pub(crate) mod trading_state;
