//! The node's data on disk: recovery, snapshots, stream files, archiving, retention and repair.
//!
//! # Invariants
//! - A second state machine, the `StateCopy`, follows the committed log in the segments and writes the snapshots. It
//!   never runs on the engine's thread.
//! - After a power failure, no snapshot on disk is newer than the log on disk.
//! - `repair` writes only verified bytes, and only over bytes that failed verification. No failure of a repair stops a
//!   running node.
//! - The `archiver` seals, archives and removes old files. It removes a file only after the copy was read back and is
//!   in the manifest.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod archiver;
pub mod backup;
pub mod drill;
pub mod recovery;
pub mod repair;
pub mod replay;
pub mod snapshot;
pub mod stream_agent;
pub mod streams;
pub mod witness;
