//! Drives the [`Pace`](crate::replication::pace::Pace) of each peer that has no vote.

use super::Peers;
use crate::protocol::control::ControlMessage;
use crate::replication::log::ReplicatedLog;
use crate::replication::outbox::SEND_BUFFER_BYTES;
use crate::replication::pace::{ADJUSTMENT_NS, Baseline};
use lockstep_net::Connections;

/// A connection with less unsent data than this keeps up.
const UNSENT_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    refilled_ns: u64,
    /// The position at which the log ended then.
    log_end: u64,
    adjusted_ns: u64,
    baseline: Baseline,
}

impl Peers {
    /// Call it about once a millisecond.
    pub fn pace_learners(&mut self, log: &ReplicatedLog, connections: &mut Connections) {
        let now_ns = self.now_ns;
        let members = log.raft.membership();
        let (log_end, _) = log.positions();
        let passed_ns = now_ns - std::mem::replace(&mut self.pacing.refilled_ns, now_ns);
        let appended_bytes = log_end.saturating_sub(std::mem::replace(&mut self.pacing.log_end, log_end));
        for peer in &mut self.peers {
            if peer.is_up && !members.is_voter(peer.node) {
                peer.outbox.pace.get_or_insert_default().refill(passed_ns, appended_bytes);
            } else {
                peer.outbox.pace = None;
            }
        }
        if now_ns >= self.pacing.adjusted_ns + ADJUSTMENT_NS {
            self.pacing.adjusted_ns = now_ns;
            self.adjust_paces(log, connections);
        }
    }

    fn adjust_paces(&mut self, log: &ReplicatedLog, connections: &mut Connections) {
        let now_ns = self.now_ns;
        let round_trip_ns = log.raft.quorum_round_trip_ns();
        let are_voters_delayed = round_trip_ns.is_some_and(|ns| self.pacing.baseline.is_exceeded_by(ns, now_ns));
        let mut is_catching_up = false;
        for peer in &mut self.peers {
            let has_backlog = peer.outbox.has_backlog();
            if let Some((pace, id)) = peer.outbox.pace.as_mut().zip(peer.connection) {
                let is_drained = connections.send_capacity(id) + UNSENT_BYTES_MAX >= SEND_BUFFER_BYTES as usize;
                pace.adjust(are_voters_delayed, is_drained);
                is_catching_up |= has_backlog;
            }
        }
        // The usual pings are too rare to show a queue before it is long.
        if is_catching_up {
            let members = log.raft.membership();
            self.send_control(connections, |node| members.is_voter(node).then_some(ControlMessage::Ping(now_ns)));
        }
    }
}
