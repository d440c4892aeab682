//! The oracle's connections.

mod connection;
pub(crate) mod gateway;
