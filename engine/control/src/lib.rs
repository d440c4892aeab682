//! The control plane: admin socket, definitions, trading calendar and disk space monitoring.
//!
//! The control worker (`run.rs`) follows the schedule of the day and serves the admin socket. It turns a command into
//! records (decision 0021) and sends them through a ring of their own; the state machine reports each result as an
//! `OperatorResult`. The engine serves a query about the state between two batches (decision 0006).
//!
//! # Invariants
//! - The log is the only source of the definition, including password hashes and the calendar
//!   (`admin/state_follower.rs`). A file seeds a new venue once (`admin/commands/seed.rs`).
//! - No tool prints a password hash (decision 0069).
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod admin;
mod commands;
pub mod disk_space;
pub mod run;
pub mod schedule;
