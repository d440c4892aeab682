//! The admin commands and checks about this node and its cluster: membership, health, restarts, upgrades and kernel
//! bypass.
//!
//! The code here never changes orders, funds or the definition.

pub(crate) mod audit;
mod bypass;
pub(crate) mod cluster;
mod gateway_keys;
mod health;
mod join;
pub(crate) mod members;
mod poison;
mod restart;
mod upgrade;
