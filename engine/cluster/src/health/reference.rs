//! Compares the state that a quorum has with what clients were told (decision 0127).
//!
//! This module only collects evidence; `replica/loss.rs` acts on it. A node with such evidence answers no client until
//! a new timeline has begun.

use super::divergence::Outvoted;
use super::peer_reports::PeerReports;
use lockstep_pipeline::status::digests::{Contradiction, ServedStatus};
use lockstep_raft::{NodeId, Term};
use lockstep_runtime::fatal::Fatal;

/// The peers' reports of the two checksums that replicas compare.
#[derive(Clone, Copy)]
pub(super) struct Reports<'a> {
    pub state: &'a PeerReports,
    pub streams: &'a PeerReports,
}

/// The exit of a leader that was outvoted after it had responded to clients. The exit waits for a new timeline.
#[derive(Debug)]
struct DeferredExit {
    /// The term in which this node responded.
    term: Term,
    fatal: Fatal,
}

/// The evidence that clients have received output which this node, or a quorum, does not reproduce.
#[derive(Debug, Default)]
pub struct Reference {
    /// Where this node's digest differs from a serving leader's report. The log has no digest of its last batches.
    state_contradiction: Option<Contradiction>,
    /// Where this node's stream checksum differs from a serving leader's report. The log has no stream checksums.
    stream_contradiction: Option<Contradiction>,
    /// The last batch that a quorum has ever confirmed.
    confirmed_index: u64,
    deferred_exit: Option<DeferredExit>,
    /// Whether this node has a contradiction that no timeline has ended.
    is_contradicted: bool,
    lost_term: Option<Term>,
}

impl Reference {
    /// Compares this node with the leader of `term`, which is a peer.
    pub(super) fn check_leader(&mut self, leader: NodeId, term: Term, reports: Reports<'_>, served: &ServedStatus) {
        let comparisons =
            [(&mut self.state_contradiction, reports.state), (&mut self.stream_contradiction, reports.streams)];
        for (known, reports) in comparisons {
            if let Some(index) = reports.difference_from(leader)
                && served.served_term() == term
                && known.is_none_or(|known| known.term < term)
            {
                *known = Some(Contradiction { term, index });
            }
        }
    }

    /// Updates [`Self::is_suspect`] and [`Self::lost_term`]. `voters` is `None` if this node has no vote, and so is no
    /// part of a quorum.
    pub(super) fn check(&mut self, voters: Option<&[NodeId]>, reports: Reports<'_>, served: &ServedStatus) {
        self.is_contradicted = false;
        self.lost_term = self.deferred_exit.as_ref().map(|exit| exit.term);
        for (contradiction, reports) in [
            (served.contradiction(), reports.state),
            (self.state_contradiction, reports.state),
            (self.stream_contradiction, reports.streams),
        ] {
            let Some(Contradiction { term, index }) = contradiction else { continue };
            if served.has_timeline_after(term) {
                continue;
            }
            self.is_contradicted = true;
            // A contradiction is possible data loss only if a quorum shares it. Until then, this node may be wrong.
            if let Some(voters) = voters
                && reports.has_quorum_at(voters, index)
            {
                self.lost_term = self.lost_term.max(Some(term));
            }
        }
    }

    pub(super) fn handle_confirmed(&mut self, index: u64) {
        self.confirmed_index = self.confirmed_index.max(index);
    }

    /// Returns the error with which this node must exit now, if any.
    ///
    /// A node that has responded to clients after the last batch that the quorum shares stays until the new timeline is
    /// in the log: the peers may not have received its last report, and then have no evidence of their own.
    pub(super) fn poll_exit(&mut self, outvoted: Option<Outvoted>, served: &ServedStatus) -> Option<Fatal> {
        if let Some(Outvoted { fatal, last_match }) = outvoted
            && self.deferred_exit.is_none()
        {
            let (term, index) = served.answered();
            if index <= last_match.max(self.confirmed_index) {
                return Some(fatal);
            }
            tracing::error!(
                "cluster: this node's state differs from the quorum's, and it has answered clients up to batch \
                 {index}; it exits once a new timeline has begun"
            );
            self.deferred_exit = Some(DeferredExit { term, fatal });
        }
        let due = self.deferred_exit.take_if(|exit| served.has_timeline_after(exit.term));
        due.map(|exit| exit.fatal)
    }

    /// Whether this node must not answer clients, however many peers agree with it.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_contradicted || self.deferred_exit.is_some()
    }

    /// The last term whose clients were told something else than a quorum has now.
    pub fn lost_term(&self) -> Option<Term> {
        self.lost_term
    }
}
