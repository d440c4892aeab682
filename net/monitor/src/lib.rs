//! `lockstep monitor`: Prometheus metrics, health checks and the read-only web console of one node.
#![forbid(unsafe_code)]

pub mod api;
pub mod assets;
