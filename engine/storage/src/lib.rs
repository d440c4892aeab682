//! The node's data on disk: recovery, snapshots, stream files, archiving, retention and repair.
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
