//! The control plane: admin socket, definitions, trading calendar and disk space monitoring.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod admin;
mod commands;
pub mod disk_space;
pub mod run;
pub mod schedule;
