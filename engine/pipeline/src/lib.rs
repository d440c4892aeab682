//! The order path between the ingress and egress rings: sequencer, journal, consensus, engine.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod addresses;
pub mod audit;
pub mod batch_times;
pub mod consensus;
pub mod consensus_agent;
pub mod digests;
pub mod egress;
pub mod engine;
pub mod feed_status;
pub mod gateway_keys;
pub mod journal;
pub mod keys;
pub mod leader_history;
pub mod leadership;
pub mod logins;
pub mod pages;
pub mod poison;
pub mod published;
pub mod queries;
pub mod repairs;
pub mod segments;
pub mod sequencer;
pub mod sink;
pub mod status;
pub mod stream_status;
pub mod suspension;
pub mod timeline;
mod trading_metrics;
pub mod wakers;
