//! Compares the state that a quorum has with what clients were told (decision 0127).
//!
//! It only collects evidence; `replica/loss.rs` acts on it. A node with such evidence answers no client until a new
//! timeline has begun.

use super::peer_reports::PeerReports;
use lockstep_pipeline::digests::{Contradiction, ServedStatus};
use lockstep_raft::NodeId;
use lockstep_runtime::fatal::Fatal;

/// The peers' reports of the digest, and of the stream checksum.
pub(super) type Reports<'a> = [&'a PeerReports; 2];

#[derive(Debug, Default)]
pub struct Reference {
    /// For each of [`Reports`]: where this node differs from the reports of a serving leader. The log has no stream
    /// checksums, and no digest of its last batches.
    reported: [Option<Contradiction>; 2],
    /// The last batch that a quorum has ever confirmed.
    confirmed_index: u64,
    /// This node was outvoted after it had answered clients: its term, and the error with which it exits once a
    /// timeline has begun.
    outvoted: Option<(u64, Fatal)>,
    is_contradicted: bool,
    lost_term: Option<u64>,
}

impl Reference {
    /// Compares this node with the leader of `term`, which is a peer.
    pub(super) fn check_leader(&mut self, leader: NodeId, term: u64, reports: Reports<'_>, served: &ServedStatus) {
        for (known, reports) in self.reported.iter_mut().zip(reports) {
            if let Some(index) = reports.difference_from(leader)
                && served.served_term() == term
                && known.is_none_or(|known| known.term < term)
            {
                *known = Some(Contradiction { term, index });
            }
        }
    }

    /// `voters` is `None` if this node has no vote, and so is no part of a quorum.
    pub(super) fn check(&mut self, voters: Option<&[NodeId]>, reports: Reports<'_>, served: &ServedStatus) {
        let known = [(served.contradiction(), 0), (self.reported[0], 0), (self.reported[1], 1)];
        let open = known.into_iter().filter_map(|(contradiction, kind)| Some((contradiction?, reports[kind])));
        let open = open.filter(|(contradiction, _)| !served.has_timeline_after(contradiction.term));
        self.is_contradicted = open.clone().next().is_some();
        let shared = open.filter(|(it, reports)| voters.is_some_and(|voters| reports.has_quorum_at(voters, it.index)));
        let outvoted = self.outvoted.as_ref().map(|(term, _)| *term);
        self.lost_term = shared.map(|(contradiction, _)| contradiction.term).chain(outvoted).max();
    }

    pub(super) fn handle_confirmed(&mut self, index: u64) {
        self.confirmed_index = self.confirmed_index.max(index);
    }

    /// Returns the error with which this node must exit now. `outvoted`: its error, and the last batch that was the
    /// same on the quorum.
    ///
    /// A node that has answered a later batch stays until the new timeline is in the log: the peers may not have
    /// received its report of that batch, and then have no evidence of their own.
    pub(super) fn poll_exit(&mut self, outvoted: Option<(Fatal, u64)>, served: &ServedStatus) -> Option<Fatal> {
        if let Some((fatal, same_index)) = outvoted.filter(|_| self.outvoted.is_none()) {
            let (term, index) = served.answered();
            if index <= same_index.max(self.confirmed_index) {
                return Some(fatal);
            }
            tracing::error!(
                "cluster: this node is outvoted, and has answered clients up to batch {index}; it exits once a new timeline has begun"
            );
            self.outvoted = Some((term, fatal));
        }
        self.outvoted.take_if(|(term, _)| served.has_timeline_after(*term)).map(|(_, fatal)| fatal)
    }

    /// Whether this node must not answer clients, however many peers agree with it.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_contradicted || self.outvoted.is_some()
    }

    /// The last term whose clients were told something else than a quorum has now.
    pub fn lost_term(&self) -> Option<u64> {
        self.lost_term
    }
}
