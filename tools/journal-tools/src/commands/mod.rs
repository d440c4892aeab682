//! One module for each command. Only `repair`, `archive`, `log_buffers` and the snapshot commands change a venue's
//! files.

pub(crate) mod archive;
pub(crate) mod diff;
mod difference;
pub(crate) mod export;
pub(crate) mod features;
pub(crate) mod inspect;
pub(crate) mod log_buffers;
pub mod loss;
pub(crate) mod rehearse;
pub(crate) mod repair;
pub(crate) mod replay;
mod replay_report;
mod restore_point;
pub mod shadow;
pub mod snapshots;
pub mod snapshotter;
pub(crate) mod trace;
pub(crate) mod verify;
