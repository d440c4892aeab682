//! The keys and verified logins with which nodes, gateways and clients are authenticated. None is written to the log.

pub mod cluster_keys;
pub mod gateway_keys;
pub mod logins;
