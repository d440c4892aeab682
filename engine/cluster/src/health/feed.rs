//! Compares the checksum of this node's feed with those of the other publishing nodes, in the same way as state
//! digests.
//!
//! A mismatch never affects trading. A node stops publishing if most publishing nodes differ from it. Without such a
//! majority all continue, because nothing shows which one is right.

use super::peer_reports::{PeerReports, Verdict};
use crate::protocol::control::{ControlMessage, StateDigest};
use crate::transport::Peers;
use lockstep_net::Connections;
use lockstep_pipeline::status::feed_status::FeedStatus;
use lockstep_raft::NodeId;
use lockstep_runtime::counters::Counter;

/// The minimum interval between two checksums to the same peer.
const SEND_NS: u64 = 100_000_000;

#[derive(Debug)]
pub struct FeedComparison {
    node: NodeId,
    reports: PeerReports,
    /// The peers that have sent a checksum on their current connection.
    publishers: Vec<NodeId>,
    /// The peers that have reported that their feed has no receivers.
    without_receivers: Vec<NodeId>,
    /// What this node has last reported to all connected peers.
    sent_receivers: Option<bool>,
    /// The peers whose feed differs from this node's.
    differing: Vec<NodeId>,
    verdict: Verdict,
    sent_index: u64,
    due_ns: u64,
    mismatches: Counter,
}

impl FeedComparison {
    pub fn new(node: NodeId, peers: &[NodeId], mismatches: Counter) -> Self {
        Self {
            node,
            reports: PeerReports::new(node, peers.iter().copied()),
            publishers: Vec::new(),
            without_receivers: Vec::new(),
            sent_receivers: None,
            differing: Vec::new(),
            verdict: Verdict::Same,
            sent_index: 0,
            due_ns: 0,
            mismatches,
        }
    }

    /// The connected peers whose feed has receivers, which wait for each commit.
    #[inline]
    pub fn awaiting_commits(&self) -> impl Iterator<Item = NodeId> {
        self.publishers.iter().copied().filter(|node| !self.without_receivers.contains(node))
    }

    pub fn handle_receivers(&mut self, from: NodeId, has_receivers: bool) {
        self.without_receivers.retain(|known| *known != from);
        if !has_receivers {
            self.without_receivers.push(from);
        }
    }

    /// Whether the peers have yet to learn whether this node's feed has receivers.
    #[inline]
    pub fn have_receivers_changed(&self, feed: &FeedStatus) -> bool {
        self.sent_receivers != Some(feed.has_receivers())
    }

    /// Handles a connection that was established or lost.
    pub fn reset_peer(&mut self, node: NodeId) {
        self.reports.reset_peer(node);
        self.publishers.retain(|known| *known != node);
        self.differing.retain(|known| *known != node);
        self.without_receivers.retain(|known| *known != node);
        self.sent_receivers = None;
        self.verdict = Verdict::Same;
        self.sent_index = 0;
    }

    pub fn handle_checksum(&mut self, from: NodeId, checksum: StateDigest) {
        if !self.publishers.contains(&from) {
            self.publishers.push(from);
        }
        self.reports.handle_state(from, checksum);
    }

    /// Compares the received checksums, as far as the publisher has come.
    pub fn check(&mut self, feed: &FeedStatus) {
        if self.publishers.is_empty() {
            return;
        }
        self.reports.compare(&feed.checksums, feed.index());
        for peer in self.reports.iter().filter(|peer| peer.first_mismatch != 0) {
            if !self.differing.contains(&peer.node) {
                self.differing.push(peer.node);
                self.mismatches.add(1);
                // The peer may be unable to compare, because it no longer has that checksum.
                self.sent_index = 0;
                tracing::error!(
                    node = %peer.node,
                    same = peer.last_match,
                    other = peer.first_mismatch,
                    "feed: a peer's market data differs from this node's after batch `other`. Trading continues \
                     (docs/reference/market-data.md, \"Feeds differ\")"
                );
            }
        }
        if self.differing.is_empty() {
            return;
        }
        self.verdict = self.reports.verdict(&[&self.publishers[..], &[self.node]].concat());
        if self.verdict == Verdict::InMinority && !feed.is_outvoted() {
            feed.set_outvoted();
            tracing::error!(
                "feed: most publishing nodes differ from this one; it publishes nothing until it is restarted"
            );
        }
    }

    /// Sends the newest checksum if it is due. A node without a feed has none.
    #[inline]
    pub fn send(&mut self, now_ns: u64, feed: &FeedStatus, peers: &mut Peers, to: &mut Connections) {
        // A full send buffer drops `FeedReceivers`, so that message is repeated with each checksum.
        let is_checksum_due = || now_ns >= self.due_ns && feed.index() != self.sent_index;
        if self.have_receivers_changed(feed) || is_checksum_due() {
            let has_receivers = feed.has_receivers();
            self.sent_receivers = Some(has_receivers);
            peers.send_report(to, |_| Some(ControlMessage::FeedReceivers(has_receivers)));
        }
        // Reading the publisher's index in every duty cycle would cost a cache miss each time.
        if now_ns < self.due_ns {
            return;
        }
        self.due_ns = now_ns + SEND_NS;
        let index = feed.index();
        if std::mem::replace(&mut self.sent_index, index) == index && !self.reports.is_searching() {
            return;
        }
        peers.send_report(to, |node| {
            let checksum = self.reports.state_for(node, &feed.checksums, index);
            checksum.map(ControlMessage::FeedChecksum)
        });
    }

    /// The nodes whose feed may be wrong, as far as this node can determine.
    pub fn suspects(&self, feed: &FeedStatus) -> Vec<NodeId> {
        match self.verdict {
            _ if feed.is_outvoted() => vec![self.node],
            Verdict::Undecided => [&self.differing[..], &[self.node]].concat(),
            _ => self.differing.clone(),
        }
    }
}
