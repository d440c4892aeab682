//! The data of live orders that the book does not hold: details, reserves, deadlines, triggers, pegs and client order
//! ids.
//!
//! These tables change together with the order pool.

pub(crate) mod client_order_ids;
mod deadlines;
pub(crate) mod extension;
pub(crate) mod initial_quantity;
pub(crate) mod order;
pub(crate) mod peg;
pub(crate) mod stop;
