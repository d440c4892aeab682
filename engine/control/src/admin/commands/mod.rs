//! The admin commands about trading: definitions, days, features, funds and the suspension.
//!
//! They change the state machine only by records in the log. `translate.rs` builds those for the simple commands.

pub(crate) mod apply;
mod capacity;
pub(crate) mod days;
mod define;
pub(crate) mod feature;
mod payout;
pub(crate) mod rule;
mod rule_fields;
pub mod seed;
mod suspension;
pub(crate) mod transfer;
mod transfer_batch;
pub mod translate;
