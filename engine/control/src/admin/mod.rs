//! Administration over a Unix socket: authorises requests, serves queries, and translates commands
//! into records.
//!
//! It runs on the operator worker thread, off the pinned cores, and never changes the state
//! directly. A command becomes a log record like any other. Queries are small, and the engine runs
//! them between two batches (docs/decisions/0006). The protocol is in docs/reference/admin-protocol.md.

pub mod commands;
mod context;
mod engine_state;
mod identity;
mod node;
mod records;
mod response;
pub mod socket;
mod state_follower;
pub mod submit;
mod term;
mod views;

pub use commands::feature::{check_in, feature_in, features_in, operators_in, orders_in, symbol_of};
pub use commands::rule::{
    NameReserved, check_rule_name, check_state_is_kept, lost_fields, rule_fields, rule_schemas, rule_state_in, rules_in,
};
pub use context::CommandContext;
pub use context::bypass_control::BypassControl;
pub use context::followed::Followed;
pub use context::forwarder::{Call, Ticket};
pub use context::monitor::ClusterMonitor;
pub use context::restart_state::{ProbationState, RestartError, Restarter, Restarts};
pub use context::uploads::Uploads;
pub use identity::{IdentityError, identity};
pub use node::members::members_in;
pub use socket::os::own_uid;
pub use socket::server::AdminServer;

#[cfg(test)]
mod tests;
