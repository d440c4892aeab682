//! The order path between the ingress and egress rings: sequencer, journal, consensus, engine.
//!
//! Consensus decides in which term the sequencer may append, and where the log continues (`leadership.rs`). A single
//! node uses `Solo`, and a cluster uses the `Replica` of `lockstep-cluster`. The journal and the engine work on a
//! follower as on a leader.
//!
//! # Invariants
//! - The engine applies only committed batches, so no message leaves before its batch is committed.
//! - When a term ends, records that are still in rings are dropped, and the node closes its connections (decision
//!   0036).
//! - Each producer wakes its consumer, because a thread with the idle strategy `park` sleeps until it has work
//!   (`status/wakers.rs`, decision 0077).
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod consensus;
pub mod consensus_agent;
pub mod egress;
pub mod engine;
pub mod journal;
pub mod leadership;
mod metrics;
mod outage;
pub mod pages;
pub mod poison;
pub mod published;
pub mod queries;
pub mod secrets;
pub mod sequencer;
pub mod sink;
pub mod status;
pub mod suspension;
pub mod timeline;
