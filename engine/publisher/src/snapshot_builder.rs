//! Builds GLIMPSE and reference data snapshots from the snapshot agent's copy of the state, on that agent's thread.
//!
//! A large book takes a tenth of a second, which the publisher does not have. Every copy of the state gives the feed
//! the same numbers, so a subscriber continues with the live feed at the number in End of Snapshot.

use crate::shared::{Shared, Snapshot, SnapshotKind, Ticket};
use lockstep_journal::storage::Storage;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::snapshot::{StateCopy, StateReader};
use std::sync::Arc;

/// After building a snapshot, it builds none of that kind for this many times as long. So anonymous requests take at
/// most 5 % of the agent's time for each kind, and the snapshots for recovery keep the rest.
const PAUSE_FACTOR: u64 = 19;

#[derive(Debug)]
pub struct SnapshotBuilder {
    shared: Arc<Shared>,
    platform: SharedPlatform,
    /// By kind.
    builds: [Build; SnapshotKind::ALL.len()],
}

#[derive(Debug, Default)]
struct Build {
    /// The request that waits for the copy to reach its batch. Newer ones do not replace it, or it might wait for ever.
    ticket: Option<Ticket>,
    due_ns: u64,
}

impl SnapshotBuilder {
    pub fn new(shared: Arc<Shared>, platform: SharedPlatform) -> Self {
        Self { shared, platform, builds: Default::default() }
    }
}

impl<S: Storage> StateReader<S> for SnapshotBuilder {
    fn poll(&mut self, state_copy: &StateCopy<S>) {
        let index = state_copy.tail().index;
        for (kind, build) in SnapshotKind::ALL.into_iter().zip(&mut self.builds) {
            let Some(newest) = self.shared.requested_snapshot(kind) else {
                continue;
            };
            let oldest = *build.ticket.get_or_insert(newest);
            let begun_ns = self.platform.monotonic_ns();
            let ticket = [newest, oldest].into_iter().find(|ticket| ticket.index <= index);
            if let Some(ticket) = ticket.filter(|_| begun_ns >= build.due_ns) {
                self.shared.deliver_snapshot(ticket, snapshot(state_copy, kind));
                let ended_ns = self.platform.monotonic_ns();
                *build = Build { ticket: None, due_ns: ended_ns + PAUSE_FACTOR * (ended_ns - begun_ns) };
            }
        }
    }
}

fn snapshot<S: Storage>(state_copy: &StateCopy<S>, kind: SnapshotKind) -> Snapshot {
    let feed = state_copy.sink().feed();
    let session = feed.checkpoint().day.map_or([b' '; 10], |day| day.session_name);
    let mut snapshot = Snapshot::new(session, state_copy.tail().index);
    let write = |message: &[u8]| snapshot.push(message);
    match kind {
        SnapshotKind::Glimpse => feed.glimpse(state_copy.machine(), write),
        SnapshotKind::ReferenceData => feed.reference_data(state_copy.machine(), write),
    }
    snapshot
}
