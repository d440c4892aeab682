//! Executes admin requests: status, membership changes, forced recovery and forced promotion.

use super::Replica;
use crate::admin::{AdminRequest, AdminResponse, ClusterStatus};
use crate::fencing::fenced_nodes::{FenceState, FencedNode};
use crate::fencing::timeline;
use crate::membership::change::{self, ChangeProgress};
use crate::membership::loss::{self, LossExceeded, LossRefused, PromotionPreview};
use crate::membership::promotion::{ClusterState, Promotion, PromotionRefused, PromotionRequest};
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use crate::replication::log::Lag;
use crate::transport::probe::Contact;
use lockstep_admin_api::protocol::AcceptedLoss;
use lockstep_config::ClusterIds;
use lockstep_net::Driver;
use lockstep_raft::{ChangeRefused, MembershipChange, NodeId, PeerStatus};
use lockstep_runtime::agent::Now;

impl<D: Driver> Replica<D> {
    /// Accepts possible data loss on behalf of an operator, so that the cluster continues with the
    /// longest remaining log.
    fn accept_loss(&mut self, accepted: AcceptedLoss, now: Now) -> Result<(), LossRefused> {
        loss::check_recovery(&self.health, &self.log)?;
        let known = self.cluster_state(now);
        LossExceeded::check(accepted, &known.preview())?;
        tracing::warn!("cluster: an operator accepts the cluster's possible data loss");
        // A quorum is connected, so one of these nodes has seen the term of the last leader.
        self.peers.loss_term = self.next_loss_term();
        self.check_loss();
        self.log.raft.accept_loss();
        self.send_audit_entry();
        let connections = self.driver.connections();
        self.peers.send_control(connections, |_| Some(ControlMessage::AcceptLoss));
        Ok(())
    }

    /// Leaves the audit record of an accepted command to the next leader, if it is not in the log.
    fn send_audit_entry(&mut self) {
        let connections = self.driver.connections();
        for fragment in self.host.status.audit.accept(self.log.last_tail().term as u32) {
            self.peers.send_control(connections, |_| Some(ControlMessage::Audit(fragment)));
        }
    }

    /// Force-promotes this node, if all checks pass.
    fn promote(&mut self, request: PromotionRequest, now: Now) -> Result<PromotionPreview, PromotionRefused> {
        let contacts = self.probe_members(request.since_ns);
        let preview = self.cluster_state(now).check(&self.log, &request, &contacts)?;
        if request.dry_run {
            return Ok(preview);
        }
        let random = self.host.platform.random_id();
        let random = random.map_err(|_| PromotionRefused::Busy)?;
        let random = u64::from_le_bytes(*random.first_chunk().expect("sixteen bytes"));
        let cluster = *self.log.raft.membership();
        let timeline_id = timeline::next_timeline(cluster.timeline_id, self.host.platform.wall_ns(), random);
        tracing::warn!(
            after_sequence = preview.sequence,
            fenced_by = request.fenced_by,
            identity = request.identity,
            timeline_id,
            "cluster: an operator force-promotes this node, in a new timeline"
        );
        self.fencing.nodes.remove_invalid(cluster.timeline_id);
        if !self.peers.is_drill {
            self.fencing.nodes.add_membership(&cluster, self.node, timeline_id, preview.sequence);
        }
        self.health.time.handle_promotion();
        self.peers.isolate(&mut self.driver);
        let id = self.membership.meta.timeline_id.numbered(timeline_id);
        // In a term below the loss term, the next leader would start another timeline for the same loss.
        let term_min = self.peers.loss_term;
        self.log.force_promote(timeline_id, id, term_min);
        // The promotion has reset Raft's loss term. Without it, a covered loss that the backup reports would look new.
        self.log.raft.handle_loss_term(term_min);
        // The operator has accepted the loss of whatever this disk no longer has.
        self.persistence.acknowledged = Default::default();
        assert_eq!(self.log.raft.membership().nodes(), [self.node], "a promoted node has no peers");
        self.lifecycle.begin_promotion(Promotion::new(timeline_id, request));
        Ok(preview)
    }

    /// Probes every other member. A standby or learner counts too: it may have become a voter after this node's log
    /// ends. So does a known node whose id the log has not used yet: it may have joined since.
    fn probe_members(&mut self, since_ns: u64) -> Vec<(NodeId, Contact)> {
        self.dial_later_nodes();
        let mut nodes = self.log.raft.membership().nodes();
        nodes.extend(self.later_nodes());
        // A node in state sync runs no consensus yet, and responds to no ping.
        nodes.retain(|node| *node != self.node && self.health.peer_reports.copied(*node).is_none());
        let probe = |node| (node, self.probe(node, since_ns));
        nodes.into_iter().map(probe).collect()
    }

    /// The fenced nodes that have not rejoined yet, and were not removed.
    pub(super) fn fenced_nodes(&self) -> Vec<FencedNode> {
        let timeline_id = self.log.raft.membership().timeline_id;
        let waiting = self.fencing.nodes.valid(timeline_id);
        let waiting = waiting.filter(|known| known.state != FenceState::Resolved);
        waiting.copied().collect()
    }

    /// Records an operator's statement that a fenced node will not return. Returns whether there
    /// was such a node.
    fn resolve_fence(&mut self, node: NodeId) -> bool {
        if !self.log.raft.is_leader() || self.log.raft.membership().is_member(node) {
            return false;
        }
        let update = self.fencing.nodes.advance(node, FenceState::Resolved);
        if let Some(update) = &update {
            tracing::warn!(%node, "cluster: an operator has removed this fenced node. If it ever returns, it is still notified");
            self.handle_fenced_node_changed(update);
        }
        update.is_some()
    }

    /// The replication lag of each peer behind this leader.
    pub(super) fn lags(&self) -> impl Iterator<Item = (PeerStatus, Lag)> {
        let own = self.health.position(&self.log);
        let lag = move |peer: PeerStatus| {
            let position = self.health.peer_reports.iter().find(|other| other.node == peer.node);
            let by_position = || {
                let position = position?.position?;
                Some(Lag { records: own.sequence.saturating_sub(position.sequence), since: position.timestamp })
            };
            peer.last_contact_ns?;
            let lag = self.log.lag_after(peer.buffered).or_else(by_position)?;
            Some((peer, lag))
        };
        self.log.raft.peer_statuses().filter_map(lag)
    }

    /// The view on which a forced promotion or recovery is decided.
    pub(super) fn cluster_state(&self, now: Now) -> ClusterState {
        let is_member =
            self.membership.is_member_in_log || members::is_member(&self.persistence.stored.membership, self.node);
        let is_up = |node| self.peers.is_up(node);
        ClusterState::new(&self.health, &self.log, now, is_member, is_up)
    }

    /// The highest id that any node has had. After a promotion, this node may have stored peers
    /// that are not in its log.
    fn highest_node_id(&self) -> NodeId {
        let fenced = self.fencing.nodes.iter().map(|known| known.node);
        let stored_id = NodeId(self.peers.journals().highest());
        let logged = self.log.raft.membership().highest_node;
        fenced.fold(stored_id.max(logged), NodeId::max)
    }

    #[cold]
    pub(super) fn execute(&mut self, request: AdminRequest, now: Now) -> AdminResponse {
        match request {
            AdminRequest::AcceptLoss(accepted) => AdminResponse::AcceptLoss(self.accept_loss(accepted, now)),
            AdminRequest::Status => AdminResponse::Status(Box::new(ClusterStatus {
                is_bootstrapping: self.is_bootstrapping(),
                consensus: self.log.raft.status(),
                links: self.peers.links(&mut self.driver),
                keys: self.peers.accepted_keys(),
                gateway_keys: self.peers.gateway_keys().to_vec(),
                successor: self.log.raft.best_successor(),
                unresolved: self.unresolved_nodes(),
                report: self.host.capabilities,
                position: self.health.position(&self.log),
                peer_reports: self.health.peer_reports.iter().copied().collect(),
                stream_reports: self.health.stream_reports.iter().copied().collect(),
                stream_checksum: self.host.status.streams.newest(),
                preview: self.cluster_state(now).preview(),
                lags: self.lags().map(|(peer, lag)| (peer.node, lag)).collect(),
                fenced: self.fenced_nodes(),
                switch_refused: self.switch_refused(),
                ids: ClusterIds {
                    cluster_id: self.membership.meta.cluster_id,
                    timeline_id: self.membership.meta.timeline_id,
                },
                segment_bytes: self.membership.meta.segment_data_length,
                is_drill: self.peers.is_drill,
                slow_leader: self.health.slow_link.leader(now.monotonic_ns),
                election_wait: self.election_wait(),
                feed_suspects: self.health.feed.suspects(&self.host.status.feed),
                damage: [&self.repairs.reports[..], &[(self.node, self.damage_report())]].concat(),
                now_ns: now.monotonic_ns,
                silence_ns: self.admin.silence_ns,
            })),
            AdminRequest::Transfer(to) => {
                let begun = self.log.raft.transfer(to);
                AdminResponse::Transfer(begun.map(|()| self.send_audit_entry()))
            }
            AdminRequest::Remove(node) if self.resolve_fence(node) => AdminResponse::Remove(Ok(ChangeProgress::Done)),
            AdminRequest::Remove(node) => {
                let highest = self.highest_node_id();
                AdminResponse::Remove(change::remove(&mut self.log, self.node, node, highest))
            }
            AdminRequest::Promote(request) => AdminResponse::Promote(self.promote(request, now)),
            AdminRequest::SwitchSite(request) => AdminResponse::SwitchSite(self.switch_site(request)),
            AdminRequest::SetPolicy(policy) => {
                let change = MembershipChange::SetPolicy(policy);
                AdminResponse::SetPolicy(self.log.change_members(change))
            }
            AdminRequest::CheckPolicy(policy) => {
                let change = MembershipChange::SetPolicy(policy);
                AdminResponse::SetPolicy(self.log.propose_change(change).map(drop))
            }
            AdminRequest::Join(_) if self.peers.is_drill => AdminResponse::Join(Err(ChangeRefused::Drill)),
            AdminRequest::Join(join) => {
                let now_ns = now.monotonic_ns;
                let silence_ns = self.admin.silence_ns;
                let highest = self.highest_node_id();
                let index = self.newest_membership_index();
                let log = &mut self.log;
                let peer_reports = &self.health.peer_reports;
                if let Some(old) = join.old
                    && let Err(refused) = change::check_lost(log, old, self.peers.is_up(old), now_ns, silence_ns)
                {
                    return AdminResponse::Join(Err(refused));
                }
                AdminResponse::Join(change::advance(log, join, highest, index, peer_reports, now_ns, silence_ns))
            }
        }
    }
}
