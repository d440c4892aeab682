//! Entering and changing orders.

mod amendments;
mod attribution;
mod client_order_ids;
mod rejects;
pub(crate) mod restatement;
mod signed;
mod stops;
mod wrap_around;
