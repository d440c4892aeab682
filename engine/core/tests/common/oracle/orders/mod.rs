//! The oracle's order entry, stop orders and pegged orders.

mod entry;
pub(crate) mod pegs;
pub(crate) mod stops;
mod user_ref;
