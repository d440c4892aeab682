//! Administration over a Unix socket: checks who may ask, answers questions, and turns commands into records.
//!
//! It runs on the operator's helper thread, off the pinned cores, and changes nothing by itself. A command becomes a
//! record in the log like any other. A question about the state is small, and the engine answers it between two batches
//! (docs/decisions/0006). The protocol is in docs/admin-protocol.md.

mod asked;
mod auction;
mod audit;
pub mod carriers;
mod cluster;
mod commands;
mod days;
mod define;
mod feature;
mod members;
pub mod os;
mod poison;
mod reload;
pub mod report;
pub mod server;
pub mod submit;
mod supervise;
mod term;
pub mod translate;
mod views;
mod watch;

pub use feature::{check_in, features_in, operators_in, orders_in, symbol_of};
pub use members::members_in;
pub use os::own_uid;
pub use server::{AdminServer, CommandContext};
pub use term::Prepared;
pub use watch::GroupWatch;

#[cfg(test)]
mod tests;
