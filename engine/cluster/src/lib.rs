//! Runs a node as a replica of a cluster. `lockstep_raft` decides, and this crate carries the decisions out.
//!
//! Each module imports only from those below it:
//!
//! | module | purpose |
//! |---|---|
//! | `file_exchange` | fetches and serves files while recovery cannot complete |
//! | `startup` | derives the replica's initial state from the configuration and the recovered log |
//! | `state_sync` | copies a peer's snapshot and segments before a new node's first start |
//! | `replica` | the duty cycle, which drives all modules below |
//! | `lifecycle` | the state machine that decides whether the replica may commit |
//! | `admin` | requests from the admin server, and their responses |
//! | `membership` | bootstrapping, membership changes, forced recovery and promotion |
//! | `health` | health checks, state digests, cluster time |
//! | `transport` | one connection to each peer |
//! | `forwarding` | admin requests to the leader, and their responses, as fragments |
//! | `replication` | the log, the hard state, what is sent to each peer, catch-up reads |
//! | `address` | the address table on disk and in gossip; host names |
//! | `handshake` | mutual authentication of two nodes, by Noise; retired keys |
//! | `protocol` | frames and their encryption, control messages and memberships as bytes |
//! | `fencing` | timelines, and the nodes that a forced promotion has fenced |
//! | `mailbox` | one request at a time between two threads |
//!
//! The duty cycle never blocks: worker threads write the hard state, read old batches and resolve host names.
//!
//! **Invariant:** a replica is in one of four states, and commits only in `Running`
//! (`docs/reference/cluster-protocol.md#life-cycle-of-a-replica`, decision 0063).
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod address;
mod admin;
pub mod fencing;
mod file_exchange;
pub mod forwarding;
#[cfg(test)]
mod golden;
pub mod handshake;
mod health;
mod lifecycle;
mod mailbox;
pub mod membership;
pub mod protocol;
mod replica;
mod replication;
pub mod startup;
pub mod state_sync;
mod transport;

pub use admin::{AdminRequest, AdminRequester, AdminResponse, ClusterStatus, ReplicaClient};
pub use file_exchange::FileExchange;
pub use health::cluster_time::{ClusterTime, TimeStep};
pub use health::peer_reports::PeerReport;
pub use lockstep_pipeline::secrets::cluster_keys as keys;
pub use membership::change::{ChangeProgress, JoinRequest, SwitchProgress, SwitchRequest};
pub use membership::loss::{LossRefused, PromotionPreview};
pub use membership::promotion::{PromotionRefused, PromotionRequest};
pub use protocol::control::LogReport;
pub use protocol::release::BuildVersion;
pub use replica::parts::ReplicaParts;
pub use replica::{DriverObserver, Replica};
pub use transport::{LinkCounters, LinkStatus, PEER_CONNECTIONS_MAX, limits};
