//! Ends orders without a trade: cancels by clients and operators, and expiry.
//!
//! The code here reduces and removes live orders, in slices if there are many. `expiry.rs` also fires the due timers of
//! `market` and `sessions`, because timers and expiries must take effect in the order of their times.

mod cancel;
mod expired;
mod expiry;
mod mass_cancel;
mod operator_cancel;
pub(crate) mod pending_cancels;
mod sweep;
