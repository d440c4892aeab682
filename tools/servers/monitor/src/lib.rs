//! `lockstep monitor`: Prometheus metrics, health checks and the read-only web console of one node (decision 0095).
//!
//! ```text
//! metrics file ─▶ reading ─┬─▶ export ──────────────▶ /metrics, /ready, /leader
//!                          └─▶ sampler, findings ─┬─▶ /api/history
//! admin socket ─▶ poller ─────────────────────────┴─▶ /api/state
//! TCP feed ─────▶ the hub of lockstep-web ──────────▶ /feed/
//! ```
//! `routes` serves these and the `assets`, behind `access`. `api` has the JSON shapes.
//!
//! **Invariant:** no request waits for the node, and the number of clients does not change the node's work.
//!
//! This crate uses an async runtime, and is never part of a node.
#![forbid(unsafe_code)]

mod access;
pub mod api;
pub mod assets;
mod cache;
mod export;
mod findings;
mod monitor;
mod poller;
mod reading;
mod routes;
mod sampler;

pub use monitor::{Monitor, Sources};
