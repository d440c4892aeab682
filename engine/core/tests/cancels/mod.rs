//! Cancels and expiry.

mod expiry;
mod expiry_property;
pub mod pending_cancels;
mod sweep;
