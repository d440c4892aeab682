//! The data of the state machine: one folder for each subject (see the table in `lib.rs`).
//!
//! The files beside the folders serve several subjects. `machine.rs` has the struct that owns all tables, and
//! `live_order.rs` and `expired_orders.rs` have the queries that read several of them.
//!
//! The code here makes no decision about orders and sends no events; `matching` does that.

pub(crate) mod bounds;
pub(crate) mod cancels;
pub(crate) mod cluster;
pub(crate) mod definition;
pub(crate) mod digest;
pub(crate) mod execution;
pub(crate) mod expired_orders;
pub(crate) mod features;
pub(crate) mod live_order;
pub(crate) mod machine;
pub(crate) mod market;
pub(crate) mod orders;
pub(crate) mod price;
pub(crate) mod risk;
pub(crate) mod sessions;
pub(crate) mod timers;

use lockstep_record::Timestamp;

/// The value of a deadline that is not set.
pub(crate) const NEVER: Timestamp = Timestamp(u64::MAX);
