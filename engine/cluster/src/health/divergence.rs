//! Compares one running checksum with those of the peers: the digest of the events, or the checksum of the streams.
//!
//! Equal events do not imply equal bytes, because two releases may encode them differently. After a failover, a client
//! would then get other messages under the same numbers. So both differences have the same consequence.

use super::peer_reports::{PeerReports, Verdict};
use crate::protocol::control::{ControlMessage, StateDigest};
use crate::transport::Peers;
use lockstep_net::Connections;
use lockstep_raft::NodeId;
use lockstep_runtime::counters::ChecksumHistory;
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// The interval between two steps of the search for the first batch that differs.
const SEARCH_NS: u64 = 1_000_000;

/// The final result for a node that differs from a quorum.
#[derive(Debug)]
pub struct Outvoted {
    /// The error with which the node must exit.
    pub fatal: Fatal,
    /// The last batch after which the node agreed with the quorum.
    pub last_match: u64,
}

/// The progress and result of one comparison. The caller owns the peers' reports.
#[derive(Debug)]
pub struct Comparison {
    /// What is compared, for the event log.
    subject: &'static str,
    message: fn(StateDigest) -> ControlMessage,
    pub verdict: Verdict,
    sent_ns: u64,
    /// The last batch whose checksum was sent.
    sent_index: u64,
}

impl Comparison {
    pub fn new(subject: &'static str, message: fn(StateDigest) -> ControlMessage) -> Self {
        Self { subject, message, verdict: Verdict::Same, sent_ns: 0, sent_index: 0 }
    }

    /// Sends the checksum again, even if no batch follows.
    pub fn resend(&mut self) {
        self.sent_index = 0;
    }

    /// Sends the checksum after the batch `index`, unless it was sent or the last one is younger than `period_ns`.
    #[inline]
    pub fn send(
        &mut self,
        (now_ns, period_ns): (u64, u64),
        reports: &mut PeerReports,
        (history, index): (&ChecksumHistory, impl FnOnce() -> u64),
        (peers, to): (&mut Peers, &mut Connections),
    ) {
        let is_searching = reports.is_searching();
        let period_ns = if is_searching { SEARCH_NS } else { period_ns };
        if now_ns.saturating_sub(self.sent_ns) < period_ns {
            return;
        }
        // Another thread writes the index, so reading it in every duty cycle would cost a cache miss each time.
        let index = index();
        if (index == self.sent_index && !is_searching) || history.get(index).is_none() {
            return;
        }
        self.sent_ns = now_ns;
        self.sent_index = index;
        peers.send_report(to, |node| reports.state_for(node, history, index).map(self.message));
    }

    /// Stores the verdict, and logs a change.
    pub fn set_verdict(&mut self, verdict: Verdict, reports: &PeerReports) {
        if std::mem::replace(&mut self.verdict, verdict) != verdict {
            self.log_verdict(reports);
        }
    }

    /// Why `node` must halt. `None` unless it is outvoted, and the search for the first differing batch has ended.
    pub fn failure(&self, node: NodeId, reports: &PeerReports) -> Option<Outvoted> {
        if self.verdict != Verdict::InMinority || reports.is_searching() {
            return None;
        }
        let (same, other) = reports.diverged().unwrap_or_default();
        let what = format!(
            "the {} of node {node} has diverged from that of a quorum: it was the same after batch {same}, and different after batch \
            {other}. This node has stopped responding to clients. Keep its journal, and report this; a restart replays the \
            log (docs/reference/cluster.md, \"A node has diverged\")",
            self.subject
        );
        Some(Outvoted { fatal: Fatal::new(ExitCode::Diverged, what), last_match: same })
    }

    #[cold]
    fn log_verdict(&self, reports: &PeerReports) {
        let (same, other) = reports.diverged().unwrap_or_default();
        let subject = self.subject;
        match self.verdict {
            Verdict::Same => tracing::info!("cluster: {}", no_known_difference(subject, reports)),
            Verdict::InMajority => tracing::error!(
                same,
                other,
                "cluster: a peer's {subject} has diverged from the quorum's after batch `other`; it halts"
            ),
            Verdict::Undecided => tracing::error!(
                same,
                other,
                "cluster: two nodes differ in their {subject} after batch `other`, and a third one must break the tie; until then \
                clients get no response. Start the other nodes"
            ),
            Verdict::InMinority => {
                tracing::error!(same, other, "cluster: this node's {subject} has diverged from the quorum's; it halts")
            }
        }
    }
}

/// Describes [`Verdict::Same`]. That verdict does not imply a new comparison: it also follows when the peer that
/// differed has disconnected.
fn no_known_difference(subject: &str, reports: &PeerReports) -> String {
    let mut text = format!("no connected voter is known to differ in its {subject}");
    for peer in reports.iter().filter(|peer| peer.diverged_index != 0) {
        text +=
            &format!("; node {} differed after batch {}, and has not matched since", peer.node, peer.diverged_index);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: when an outvoted node exited, its peers logged that the state of all nodes was the same again.
    #[test]
    fn a_disconnect_is_not_logged_as_agreement() {
        let voters = [NodeId(1), NodeId(2), NodeId(3)];
        let mut reports = PeerReports::new(voters[0], voters[1..].iter().copied());
        reports.handle_state(voters[1], StateDigest { index: 40, digest: 1, last_match: 36, first_mismatch: 37 });
        reports.reset_peer(voters[1]);
        assert_eq!(reports.verdict(&voters), Verdict::Same);
        let text = no_known_difference("state", &reports);
        assert!(text.ends_with("; node 2 differed after batch 37, and has not matched since"), "{text}");
    }
}
