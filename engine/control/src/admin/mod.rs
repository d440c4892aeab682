//! Administration over a Unix socket: authorises requests, serves queries, and translates commands
//! into records.
//!
//! It runs on the operator worker thread, off the pinned cores, and never changes the state
//! directly. A command becomes a log record like any other. Queries are small, and the engine runs
//! them between two batches (docs/decisions/0006). The protocol is in docs/reference/admin-protocol.md.

mod apply;
mod audit;
mod bypass;
mod bypass_control;
mod capacity;
mod client_interface;
mod cluster;
pub mod command_log;
mod context;
mod days;
mod define;
mod dispatch;
mod engine_state;
mod feature;
mod followed;
mod forward;
mod forwarder;
mod gateway_keys;
mod health;
mod identity;
mod join;
mod members;
mod monitor;
pub mod os;
mod payout;
mod poison;
mod records;
mod repeat_filter;
mod request;
mod response;
mod restart;
mod restart_state;
mod rule;
pub mod seed;
pub mod server;
mod state_follower;
pub mod submit;
mod suspension;
mod term;
mod transfer;
mod transfer_batch;
pub mod translate;
mod upgrade;
mod uploads;
mod views;

pub use bypass_control::BypassControl;
pub use context::CommandContext;
pub use feature::{check_in, features_in, operators_in, orders_in, symbol_of};
pub use followed::Followed;
pub use forwarder::{Call, Ticket};
pub use identity::identity;
pub use members::members_in;
pub use monitor::ClusterMonitor;
pub use os::own_uid;
pub use restart_state::{ProbationState, Restarter, Restarts};
pub use rule::{rule_fields, rule_state_in, rules_in};
pub use server::AdminServer;
pub use uploads::Uploads;

#[cfg(test)]
mod tests;
