//! Hands the publisher's snapshots to the subscribers that wait for them, and limits their memory.

use super::FeedServer;
use super::reason::Reason;
use super::subscriber::Phase;
use crate::shared::SnapshotKind;
use lockstep_journal::storage::Storage;
use lockstep_net::Connections;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most snapshots of one kind that are being sent. All readers of a snapshot share its memory.
pub(super) const SNAPSHOTS_HELD_MAX: usize = 4;

impl<S: Storage> FeedServer<S> {
    pub(super) fn take_snapshots(&mut self, out: &mut Connections) -> usize {
        let mut work = 0;
        for kind in SnapshotKind::ALL {
            let Some((built, snapshot)) = self.shared.take_snapshot(kind) else {
                continue;
            };
            work += 1;
            let snapshot = Arc::new(snapshot);
            for subscriber in self.subscribers.values_mut() {
                // A later ticket needs a later build, because this one may predate a change that its subscriber has seen.
                let Phase::AwaitingSnapshot { ticket, session } = subscriber.phase else {
                    continue;
                };
                if ticket.kind != kind || ticket.number > built.number {
                    continue;
                }
                if session == *snapshot.session() {
                    let phase = Phase::SendingSnapshot {
                        ticket: built,
                        snapshot: Arc::clone(&snapshot),
                        sent: 0,
                    };
                    subscriber.enter(phase, self.now_ns);
                } else {
                    (self.counters).end(subscriber, &Reason::SessionChanged, self.now_ns, out);
                }
            }
            self.limit_snapshots(kind, out);
        }
        work
    }

    /// Frees the snapshot whose readers have been stalled for longest, if there is one too many.
    fn limit_snapshots(&mut self, kind: SnapshotKind, out: &mut Connections) {
        let build_of = |phase: &Phase| match phase {
            Phase::SendingSnapshot { ticket, .. } if ticket.kind == kind => Some(ticket.number),
            _ => None,
        };
        let mut progress_ns = BTreeMap::new();
        for subscriber in self.subscribers.values() {
            if let Some(build) = build_of(&subscriber.phase) {
                let newest_ns: &mut u64 = progress_ns.entry(build).or_default();
                *newest_ns = subscriber.progress_ns.max(*newest_ns);
            }
        }
        if progress_ns.len() <= SNAPSHOTS_HELD_MAX {
            return;
        }
        let evicted = progress_ns.into_iter().min_by_key(|&(_, ns)| ns);
        for subscriber in self.subscribers.values_mut() {
            if build_of(&subscriber.phase) == evicted.map(|(build, _)| build) {
                (self.counters).end(subscriber, &Reason::Stalled, self.now_ns, out);
            }
        }
    }
}
