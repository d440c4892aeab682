//! The venue's definition: firms, sessions and instruments, from their creation to their retirement.
//!
//! The definition changes by an operator's record, and `staging.rs` applies many such records at once, or none. Without
//! a record, a timer retires an expired contract, and a new day deletes retired instruments. A change can disconnect a
//! session, and convert or cancel an instrument's orders.

mod contract;
mod define;
pub(crate) mod operator_parts;
mod pending_units;
mod regrid;
mod reserved;
mod retire;
mod scale;
pub(crate) mod staging;
