//! Which drop copy messages are on the disk of a standby (decision 0153).
//!
//! A standby reports a batch, but the store does not know the batch of a message. So the server samples the extent of
//! a stream, and then the commit index. Once a standby has that batch, it has everything in that extent.
//!
//! **Invariant:** a sample is replaced only after a standby has reached it, and outlasts the connection that took it.
//! So neither continuous traffic nor a reconnect keeps the stored extent from growing.

use crate::store::{Cursor, Extent, LiveReader, ReadError};
use lockstep_feed::StreamId;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::status::Status;
use lockstep_record::LogIndex;
use std::collections::BTreeMap;

/// The Debug packet with which a subscriber asks that its messages wait for a standby.
pub(super) const AWAIT_STANDBY: &[u8] = b"\0\x0E+await standby";
/// After this time, the messages follow with their weaker durability, and the subscriber can try another node.
const WAIT_NS_MAX: u64 = 2_000_000_000;

/// Whether a subscriber's messages wait for a standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StandbyWait {
    /// The subscriber has not requested waiting, or a wait has timed out.
    Off,
    /// The subscriber has requested waiting, and no message waits now.
    Requested,
    Waiting {
        until_ns: u64,
    },
}

impl StandbyWait {
    /// Call it when the next message is not on a standby. Returns whether it must wait.
    pub fn poll(&mut self, now_ns: u64) -> bool {
        match *self {
            Self::Requested => *self = Self::Waiting { until_ns: now_ns + WAIT_NS_MAX },
            Self::Waiting { until_ns } if now_ns >= until_ns => *self = Self::Off,
            Self::Waiting { .. } | Self::Off => {}
        }
        *self != Self::Off
    }

    /// Call it when the next message is on a standby.
    pub fn handle_stored(&mut self) {
        if *self != Self::Off {
            *self = Self::Requested;
        }
    }
}

/// The samples of the streams that were read, by session and stream.
#[derive(Debug, Default)]
pub(super) struct StandbyProgress(BTreeMap<([u8; 10], StreamId), Samples>);

#[derive(Debug, Default)]
struct Samples {
    /// The newest sample whose batch a standby has reported.
    reached: Option<Sample>,
    /// The sample whose batch a standby must report next.
    awaited: Option<Sample>,
}

/// No batch after `index` has contributed to `extent`.
#[derive(Clone, Copy, Debug)]
struct Sample {
    extent: Extent,
    index: LogIndex,
}

impl StandbyProgress {
    /// The part of the cursor's stream that a standby is known to have on its disk.
    pub fn poll_stored<S: Storage>(
        &mut self,
        store: &mut LiveReader<S>,
        status: &Status,
        cursor: &Cursor,
    ) -> Result<Extent, ReadError> {
        let Some(standby_index) = status.standby_index() else {
            return Ok(Extent::default());
        };
        let extent = store.extent(&cursor.session, cursor.stream)?;
        // The index is read after the extent, so that it covers the extent. The engine may apply a batch just before
        // its commit index is published.
        let index = status.commit_index().max(status.applied_index());
        let key = (cursor.session, cursor.stream);
        if !self.0.contains_key(&key) {
            // Each new entry removes those of sessions that the store no longer has, which limits the map.
            self.0.retain(|(session, stream), _| store.next_number(session, *stream).is_ok());
        }
        Ok(self.0.entry(key).or_default().advance(Sample { extent, index }, standby_index))
    }
}

impl Samples {
    /// Takes the present sample, and returns the newest sampled extent that a standby at `standby_index` has.
    fn advance(&mut self, current: Sample, standby_index: LogIndex) -> Extent {
        if current.index <= standby_index {
            self.reached = Some(current);
            self.awaited = None;
        } else if let Some(awaited) = self.awaited
            && awaited.index <= standby_index
        {
            self.reached = Some(awaited);
            self.awaited = None;
        }
        let has_grown = self.reached.is_none_or(|reached| reached.extent != current.extent);
        if self.awaited.is_none() && has_grown {
            self.awaited = Some(current);
        }
        match self.reached {
            // The standby that reached the sample may have been replaced by one that has less.
            Some(reached) if reached.index <= standby_index => reached.extent,
            _ => Extent::default(),
        }
    }
}
