//! Cancels and expiries whose orders are not all removed yet. `sweep.rs` also has the restatements in progress, which
//! visit a session's orders in the same way.
//!
//! The types here select and count orders. They never remove one.

pub(crate) mod expiry;
pub(crate) mod order_counts;
pub(crate) mod pending_cancels;
pub(crate) mod sweep;
