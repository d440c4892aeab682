//! Gateway processes, clients that rely on them, and the checks of what a gateway promises.
//!
//! The checks compare two independent accounts: what each client did on each connection (`checker.rs`), and what the
//! committed log says about that connection (`model.rs`). Both identify it by the client's address, which the gateway
//! passes on. Neither uses the gateway's own state.

mod checker;
mod client;
mod host;
mod model;
mod requests;

pub use checker::{Checker, Departure};
pub use client::{Context, PlainClient};
pub use host::{GatewayHost, HandoverEnd};
pub use model::ConnectionModel;

const MS: u64 = 1_000_000;
/// The gateways' `stale_after`. Shorter than the default, so that more failovers exceed it.
pub const STALE_AFTER_NS: u64 = 500 * MS;
/// The gateways' `grace`. Shorter than the default, so that some outages exceed it.
pub const GRACE_NS: u64 = 5_000 * MS;
/// A gateway resumes its clients within this time after a fault has ended.
pub const RESUMES_WITHIN_NS: u64 = 1_500 * MS;
/// The part of a request's age that a gateway cannot see: the path from the client, and one step of the simulation.
const SLACK_NS: u64 = 100 * MS;
