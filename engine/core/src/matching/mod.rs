//! The venue's logic, as methods of `StateMachine`: one folder for each subject (see the table in `lib.rs`).
//!
//! `apply` calls these methods for each record, and for the work that is due at the start of a batch. A subject keeps
//! its data in the folder of the same name in `state`. Subjects call each other's methods, and each `mod.rs` says what
//! its own code changes.

pub(crate) mod cancels;
mod cluster;
pub(crate) mod definition;
mod execution;
pub(crate) mod features;
mod market;
pub(crate) mod orders;
pub(crate) mod reports;
pub(crate) mod request;
pub(crate) mod risk;
mod sessions;
