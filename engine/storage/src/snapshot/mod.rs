//! Snapshots: the stored state, so that a start need not replay the whole log.
//!
//! A [`StateCopy`] follows the committed log in the segments and writes snapshots of itself, in an
//! agent or in a separate process. The engine's thread is never involved, so trading does not pause.

mod agent;
mod backoff;
mod content;
mod coverage;
mod gauges;
mod process;
mod roll;
mod scrub;
mod sink;
mod state_copy;
mod trial;

pub use agent::{SnapshotAgent, SnapshotRequest, StateReader};
pub use backoff::Backoff;
pub use content::{
    FEED_TAG, LoadedSnapshot, STREAMS_TAG, StreamMarkSink, Unusable, check_no_floor, load, open_newest,
    read_checkpoint, save,
};
pub use coverage::{EndedDay, MessageTypes};
pub use process::{FollowOptions, follow, take, take_floor};
pub(super) use roll::RollSnapshots;
pub use sink::SnapshotSink;
pub use state_copy::StateCopy;
pub use trial::{FoundOrders, TriedOrders, try_feature};
