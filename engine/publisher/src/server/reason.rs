//! Why the server refuses a login or ends a connection.

use crate::store::ReadError;
use lockstep_wire::soup::{PermanentRefusal, Violation};
use thiserror::Error;

/// The text of the Debug packet.
#[derive(Clone, Debug, Error)]
pub(super) enum Reason {
    #[error("{0}")]
    Permanent(PermanentRefusal),
    #[error("sequence number {number} is ahead of this node, whose next is {next}; try again")]
    Ahead { number: u64, next: u64 },
    #[error("the requested sequence number is not a decimal number below 2^64")]
    BadNumber,
    #[error("a snapshot cannot be resumed; log in with a blank session and sequence number 1")]
    SnapshotResumed,
    #[error("no trading session has begun; try again")]
    NoSession,
    #[error("the trading session has changed; log in again")]
    SessionChanged,
    #[error("this node has no leader or is catching up; try another node")]
    NotLive,
    #[error("this node is shutting down; try another node")]
    Stopping,
    #[error("this node is overloaded; try another node")]
    Overloaded,
    #[error("cannot read the feed store: {0}; try another node")]
    Read(ReadError),
    #[error("feed.connections_max ({0}) is reached; try another node")]
    ConnectionsMax(u32),
    #[error("the limit of {0} ITCH streams (7/8 of feed.connections_max) is reached; try another node")]
    ItchStreamsMax(u32),
    #[error("feed.connections_per_address_max ({0}) is reached; close another connection")]
    ConnectionsPerAddressMax(u32),
    #[error("no login in time")]
    LoginTimeout,
    #[error("no heartbeat in time; send one every second")]
    IdleTimeout,
    #[error("the subscriber has stopped reading")]
    Stalled,
    #[error("the feed accepts no Unsequenced Data")]
    Data,
    #[error(transparent)]
    Violation(Violation),
    /// Never sent.
    #[error("not authorized")]
    Denied,
    #[error("{0}")]
    Revoked(&'static str),
}
