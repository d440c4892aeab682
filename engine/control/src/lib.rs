//! What operators and the calendar ask of the venue: admin socket, definitions, trading days, disk space.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod admin;
pub mod disk_space;
pub mod run;
pub mod schedule;
