//! Hands the builder's snapshots to the subscribers that wait for them, and limits their memory.

use super::FeedServer;
use super::reason::Reason;
use super::subscriber::Phase;
use crate::shared::SnapshotKind;
use lockstep_journal::storage::Storage;
use lockstep_net::Connections;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most bytes in snapshots of one kind that are being sent. All readers of a snapshot share its memory.
pub(super) const SNAPSHOT_BYTES_MAX: usize = 256 << 20;
/// So many snapshots may be held whatever their length, so that a large book can still be served.
const SNAPSHOTS_HELD_MIN: usize = 4;

impl<S: Storage> FeedServer<S> {
    pub(super) fn take_snapshots(&mut self, out: &mut Connections) -> usize {
        // The state may be wrong while the store is withheld.
        if self.store.session().is_none() {
            return 0;
        }
        let mut work = 0;
        for kind in SnapshotKind::ALL {
            let Some((built, snapshot)) = self.shared.take_snapshot(kind) else {
                continue;
            };
            work += 1;
            let snapshot = Arc::new(snapshot);
            for subscriber in self.subscribers.values_mut() {
                // A later ticket needs a later build, because this one may predate a change that its subscriber has
                // seen.
                let Phase::AwaitingSnapshot { ticket, session } = subscriber.phase else {
                    continue;
                };
                if ticket.kind != kind || ticket.number > built.number {
                    continue;
                }
                if session == *snapshot.session() {
                    let phase = Phase::SendingSnapshot { ticket: built, snapshot: Arc::clone(&snapshot), sent: 0 };
                    subscriber.enter(phase, self.now_ns);
                } else {
                    self.counters.end(subscriber, &Reason::SessionChanged, self.now_ns, out);
                }
            }
            self.limit_snapshots(kind, out);
        }
        work
    }

    /// Disconnects the readers of the snapshots that have been stalled for longest, until the rest is within the limit.
    fn limit_snapshots(&mut self, kind: SnapshotKind, out: &mut Connections) {
        // For each build, the last progress of any of its readers, and its length.
        let mut held = BTreeMap::<u64, (u64, usize)>::new();
        for subscriber in self.subscribers.values() {
            if let Some((build, length)) = held_build(&subscriber.phase, kind) {
                let (progress_ns, _) = held.entry(build).or_insert((0, length));
                *progress_ns = subscriber.progress_ns.max(*progress_ns);
            }
        }
        while held.len() > SNAPSHOTS_HELD_MIN
            && held.values().map(|(_, length)| length).sum::<usize>() > self.snapshot_bytes_max
            && let Some((&stalled, _)) = held.iter().min_by_key(|(_, (ns, _))| *ns)
        {
            held.remove(&stalled);
            for subscriber in self.subscribers.values_mut() {
                if held_build(&subscriber.phase, kind).is_some_and(|(build, _)| build == stalled) {
                    self.counters.end(subscriber, &Reason::Stalled, self.now_ns, out);
                }
            }
        }
    }
}

/// The ticket number and the length of the snapshot that a subscriber holds, if it is of this kind.
fn held_build(phase: &Phase, kind: SnapshotKind) -> Option<(u64, usize)> {
    match phase {
        Phase::SendingSnapshot { ticket, snapshot, .. } if ticket.kind == kind => {
            Some((ticket.number, snapshot.packets().len()))
        }
        _ => None,
    }
}
