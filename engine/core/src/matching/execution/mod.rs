//! Continuous trading: an aggressor against the book, and the stops and pegs that its trades set off.
//!
//! The code here reduces and removes the orders that trade, and assigns match numbers. Auctions are in `market`.

mod cascade;
mod execute;
pub(crate) mod minimum;
