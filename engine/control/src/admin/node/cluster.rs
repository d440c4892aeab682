//! Cluster commands: status, membership and policy changes, leadership transfer, site switch and
//! forced promotion.

use super::gateway_keys;
use crate::admin::context::CommandContext;
use crate::admin::views::timed_out;
use lockstep_admin_api::protocol::{
    AcceptedLoss, ChangeState, ClusterPolicy, ClusterView, DigestView, FencedView, GatewayView, MemberView,
    MembershipChange, NodeRole, PolicyView, Problem, ProblemCode, PromoteNode, PromotionView, SetPolicy, SwitchSite,
    SwitchView, SyncProgress, TransferLeadership, TransferView,
};
use lockstep_cluster::fencing::fenced_nodes::{FenceState, FencedNode};
use lockstep_cluster::keys::Fingerprints;
use lockstep_cluster::{
    AdminRequest, AdminResponse, BuildVersion, ChangeProgress, ClusterStatus, JoinRequest, LogReport, PeerReport,
    PromotionPreview, PromotionRequest, SwitchProgress, SwitchRequest,
};
use lockstep_journal::state_sync::TransferProgress;
use lockstep_pipeline::status::AppliedDigest;
use lockstep_pipeline::status::addresses::Addresses;
use lockstep_raft::{AcknowledgePolicy, ChangeRefused, Health, NodeId, PeerStatus, Restriction, Role, TransferRefused};
use lockstep_runtime::counters::CounterId;
use std::net::SocketAddr;
use std::time::Duration;

/// Poll interval while waiting for a new leader.
const TRANSFER_PAUSE: Duration = Duration::from_millis(1);
/// How long to wait for a new leader, in election timeouts.
const TRANSFER_TIMEOUTS: u64 = 10;
/// How much longer to wait at a distance, in round trips. A site switch commits two membership changes, and then the
/// new leader must find the end of this node's log.
const TRANSFER_ROUND_TRIPS: u64 = 8;
/// A longer round trip extends that wait no further, because other commands wait meanwhile.
const ROUND_TRIP_NS_MAX: u64 = 500_000_000;
/// Limit for probing connected nodes.
const PROBE_TIMEOUT_NS: u64 = 5_000_000_000;
/// Limit for probing lost nodes. A dead connection, a pending attempt, and a new attempt at each of up to eight
/// addresses can take a second each.
const DIAL_TIMEOUT_NS: u64 = 12_000_000_000;

impl CommandContext {
    pub(crate) async fn cluster_status(&mut self) -> Result<ClusterStatus, Problem> {
        let single_node = "this node is not in a cluster: `cluster.nodes` in its configuration is empty";
        let cluster = self.cluster.as_mut();
        let cluster = cluster.ok_or_else(|| Problem::new(ProblemCode::NotFound, single_node))?;
        match cluster.ask(AdminRequest::Status).await {
            Some(AdminResponse::Status(status)) => Ok(*status),
            _ => Err(timed_out()),
        }
    }

    pub(crate) async fn show_cluster(&mut self) -> Result<ClusterView, Problem> {
        let status = self.cluster_status().await?;
        let applied = self.status.applied();
        let consensus = &status.consensus;
        let members = consensus.membership.nodes();
        let wall_ns = self.platform.wall_ns();
        let addresses = &self.status.addresses;
        let mut view = ClusterView {
            partition: self.config.cluster.partition,
            node: consensus.node.0,
            role: role(consensus.role),
            term: consensus.term.0,
            leader: consensus.leader.map(|leader| leader.0).or_else(|| status.reported_leader()),
            policy: cluster_policy(consensus.policy),
            committed: consensus.committed.0,
            applied: applied.index.0,
            serving: self.status.is_serving(),
            suspended: self.status.suspension.is_suspended(),
            ledger_fault: self.ledger_fault(),
            drill: status.is_drill,
            waiting: status.election_wait.map(|wait| wait.to_string()).or_else(|| unfinished_change(&status)),
            promotion: (consensus.role != Role::Leader).then(|| promotion_view(&status.preview)),
            switch_refused: status
                .switch_refused
                .map(|why| why.to_string())
                .or_else(|| gateway_keys::switch_obstacle(&status)),
            members: members.into_iter().map(|node| member_view(node, addresses, &status, applied, wall_ns)).collect(),
            fenced: fenced_views(&status, addresses),
            damage: self.status.repairs.damage(),
            gateways: Some(self.counters.counter(CounterId::GatewaysConnected).get()),
            gateway_releases: self.status.upgrade.gateways.get().iter().map(gateway_view).collect(),
            backup: Some(self.backup_view()),
        };
        for member in &mut view.members {
            let logged = || Some(self.monitor.as_ref()?.logged_release(member.node)?.to_string());
            member.version = member.version.take().or_else(logged);
            member.problems.extend(self.memory_problem(&status, member.node));
        }
        let own = |member: &&mut MemberView| member.node == consensus.node.0;
        if let Some(sequence) = self.status.held()
            && let Some(member) = view.members.iter_mut().find(own)
        {
            let what = format!("{} {sequence}", MemberView::HOLDS_AT_POISON);
            member.problems.push(what);
        }
        Ok(view)
    }

    /// Accepts possible data loss. Allowed only if there is no leader and this node has the longest
    /// log.
    pub(crate) async fn accept_loss(&mut self, accepted: AcceptedLoss, identity: &str) -> Result<(), Problem> {
        self.cluster_status().await?;
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        match cluster.ask(AdminRequest::AcceptLoss(accepted)).await {
            Some(AdminResponse::AcceptLoss(Ok(()))) => {
                tracing::warn!(identity, "cluster: possible data loss accepted");
                Ok(())
            }
            Some(AdminResponse::AcceptLoss(Err(refused))) => {
                let what = format!("{refused}; nothing was done");
                Err(Problem::new(ProblemCode::Refused, what))
            }
            _ => Err(timed_out()),
        }
    }

    /// Takes the next step of adding node `new` to the cluster, replacing `old` if given.
    pub(crate) async fn join(
        &mut self,
        old: Option<u64>,
        new: Option<u64>,
        is_standby: bool,
    ) -> Result<MembershipChange, Problem> {
        let status = self.cluster_status().await?;
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let request = AdminRequest::Join(JoinRequest { old: old.map(NodeId), new: new.map(NodeId), is_standby });
        let (node, progress) = match cluster.ask(request).await {
            Some(AdminResponse::Join(Ok(reply))) => reply,
            Some(AdminResponse::Join(Err(refused))) => return Err(change_problem(refused)),
            _ => return Err(timed_out()),
        };
        let mut view = join_view(node.0, old, progress);
        if progress == ChangeProgress::AwaitingNode {
            view.join = Some(self.join_arguments(&status, node.0, old));
        }
        Ok(view)
    }

    /// Takes the next step to remove a node from the cluster.
    pub(crate) async fn remove_node(&mut self, node: u64) -> Result<MembershipChange, Problem> {
        self.cluster_status().await?;
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let progress = match cluster.ask(AdminRequest::Remove(NodeId(node))).await {
            Some(AdminResponse::Remove(Ok(progress))) => progress,
            Some(AdminResponse::Remove(Err(refused))) => return Err(change_problem(refused)),
            _ => return Err(timed_out()),
        };
        Ok(join_view(node, None, progress))
    }

    /// Starts a policy change, or reports its progress.
    pub(crate) async fn set_policy(&mut self, requested: SetPolicy, identity: &str) -> Result<PolicyView, Problem> {
        let SetPolicy { policy, dry_run } = requested;
        self.cluster_status().await?;
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let wanted = match policy {
            ClusterPolicy::Durable => AcknowledgePolicy::Durable,
            ClusterPolicy::Replicated => AcknowledgePolicy::Replicated,
        };
        let request = if dry_run { AdminRequest::CheckPolicy(wanted) } else { AdminRequest::SetPolicy(wanted) };
        let (started, done) = match cluster.ask(request).await {
            Some(AdminResponse::SetPolicy(Ok(()))) if dry_run => {
                let what = "the requested policy is not in force: another command changed it, or the change was lost in an \
                            election. See `lockstep cluster status`";
                return Err(Problem::new(ProblemCode::Refused, what));
            }
            Some(AdminResponse::SetPolicy(Ok(()))) => {
                tracing::info!(%policy, identity, "cluster: policy change started");
                (true, false)
            }
            Some(AdminResponse::SetPolicy(Err(ChangeRefused::InProgress))) => (false, false),
            Some(AdminResponse::SetPolicy(Err(ChangeRefused::HasPolicy))) => (false, true),
            Some(AdminResponse::SetPolicy(Err(refused))) => return Err(change_problem(refused)),
            _ => return Err(timed_out()),
        };
        Ok(PolicyView { policy, started, done })
    }

    /// Force-promotes this node after quorum is lost.
    pub(crate) async fn promote(&mut self, requested: &PromoteNode, identity: &str) -> Result<PromotionView, Problem> {
        let status = self.cluster_status().await?;
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let request = PromotionRequest {
            fenced_by: requested.fenced_by.clone(),
            identity: identity.to_owned(),
            accept_clock: requested.accept_clock,
            accepted_loss: requested.accept_loss,
            since_ns: status.now_ns,
            dry_run: requested.dry_run,
        };
        let until_ns = cluster.steps().now_ns() + DIAL_TIMEOUT_NS;
        loop {
            let refused = match cluster.ask(AdminRequest::Promote(request.clone())).await {
                Some(AdminResponse::Promote(Ok(preview))) => return Ok(promotion_view(&preview)),
                Some(AdminResponse::Promote(Err(refused))) => refused,
                _ => return Err(timed_out()),
            };
            if !refused.is_pending() || cluster.steps().now_ns() >= until_ns {
                let what = format!("{refused}; nothing was done");
                return Err(Problem::new(ProblemCode::Refused, what));
            }
            cluster.steps().pause(TRANSFER_PAUSE).await;
        }
    }

    /// Makes the site of node `to` the voting site. Returns when a node of that site is leader.
    pub(crate) async fn switch_site(
        &mut self,
        SwitchSite { to, force }: SwitchSite,
        identity: &str,
    ) -> Result<SwitchView, Problem> {
        let status = self.cluster_status().await?;
        // It prevents only the beginning: the repeated command must still await a switch that is in progress.
        let key_refusal = gateway_keys::check_switch(&status, to).err().filter(|_| !force);
        let mut request = SwitchRequest {
            to: NodeId(to),
            since_ns: status.now_ns,
            committed: status.consensus.committed,
            may_begin: self.status.is_serving() && key_refusal.is_none(),
        };
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let requested_ns = cluster.steps().now_ns();
        let mut changing_ns = None;
        let mut moved = false;
        loop {
            let Some(AdminResponse::SwitchSite(progress)) = cluster.ask(AdminRequest::SwitchSite(request)).await else {
                return Err(switch_unconfirmed(to));
            };
            let now_ns = cluster.steps().now_ns();
            match progress {
                Ok(SwitchProgress::Done { leader, voters, policy }) => {
                    return Ok(SwitchView {
                        from: status.consensus.node.0,
                        to: leader.0,
                        after_ms: (now_ns - requested_ns) / 1_000_000,
                        moved,
                        voters: voters.iter().map(|node| node.0).collect(),
                        policy: cluster_policy(policy),
                    });
                }
                Ok(SwitchProgress::Begun) => {
                    tracing::info!(to, identity, "cluster: site switch started");
                    changing_ns = Some(now_ns);
                    moved = true;
                }
                Ok(SwitchProgress::Changing) => changing_ns = changing_ns.or(Some(now_ns)),
                // The entry may still be committed, even if this node has dropped it, so a refusal
                // can no longer be reported.
                _ if changing_ns.is_some() => {}
                Ok(SwitchProgress::Waiting(_)) if now_ns < requested_ns + PROBE_TIMEOUT_NS => {}
                Err(ChangeRefused::NotLeader) => {
                    return Err(key_refusal.unwrap_or_else(|| self.no_leader()));
                }
                Ok(SwitchProgress::Waiting(refused)) | Err(refused) => {
                    return Err(change_problem(refused));
                }
            }
            request.may_begin &= changing_ns.is_none();
            if changing_ns.is_some_and(|at_ns| now_ns >= at_ns + new_leader_timeout_ns(&status, Some(request.to))) {
                return Err(switch_unconfirmed(to));
            }
            cluster.steps().pause(TRANSFER_PAUSE).await;
        }
    }

    /// Returns when the named node leads, or any other node if none is named. Naming the leader changes nothing.
    pub(crate) async fn transfer_leadership(
        &mut self,
        requested: &TransferLeadership,
        identity: &str,
    ) -> Result<TransferView, Problem> {
        let status = self.cluster_status().await?;
        let node = status.consensus.node.0;
        if requested.to == Some(node) && self.status.leading().is_some() {
            return Ok(TransferView { from: node, to: node, after_ms: 0 });
        }
        if !requested.force {
            gateway_keys::check_transfer(&status, requested.to)?;
        }
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let begun_ns = cluster.steps().now_ns();
        let starts = self.status.sequencer_starts();
        match cluster.ask(AdminRequest::Transfer(requested.to.map(NodeId))).await {
            Some(AdminResponse::Transfer(Ok(()))) => {}
            Some(AdminResponse::Transfer(Err(refused))) => return Err(problem(refused)),
            _ => return Err(timed_out()),
        }
        tracing::info!(to = requested.to, identity, "cluster: leadership transfer started");
        let timeout_ns = new_leader_timeout_ns(&status, requested.to.map(NodeId).or(status.successor));
        self.successor(begun_ns, timeout_ns, starts).await
    }

    /// Waits until another node is leader. `starts` is the count of sequencer starts before the transfer.
    async fn successor(&mut self, begun_ns: u64, timeout_ns: u64, starts: u64) -> Result<TransferView, Problem> {
        let from = self.config.cluster.node;
        let cluster = self.cluster.as_mut().ok_or_else(timed_out)?;
        let until_ns = begun_ns + timeout_ns;
        // If this node leads again, it serves no client before this command has ended.
        let leads_again = || self.status.leading().is_some() && self.status.sequencer_starts() != starts;
        let leader = || match self.status.leader() {
            0 => None,
            node if node == from && !leads_again() => None,
            node => Some(node),
        };
        let steps = cluster.steps();
        let what = match steps.wait_until(until_ns, TRANSFER_PAUSE, leader).await {
            Some(to) if to != from => {
                return Ok(TransferView { from, to, after_ms: (steps.now_ns() - begun_ns) / 1_000_000 });
            }
            _ if self.status.leading().is_some() => format!(
                "the successor has not taken over in time, and node {from} still leads. Check the disks and links of the other voters in \
                 `lockstep cluster status`, and repeat the command"
            ),
            _ => "timed out waiting for the new leader; see `lockstep cluster status`".to_owned(),
        };
        Err(Problem::new(ProblemCode::TimedOut, what))
    }
}

/// How long to wait until `node` leads.
fn new_leader_timeout_ns(status: &ClusterStatus, node: Option<NodeId>) -> u64 {
    let round_trip_ns = status.links.iter().find(|link| Some(link.node) == node).and_then(|link| link.round_trip_ns);
    TRANSFER_TIMEOUTS * status.silence_ns + TRANSFER_ROUND_TRIPS * round_trip_ns.unwrap_or(0).min(ROUND_TRIP_NS_MAX)
}

fn gateway_view((address, release): &(SocketAddr, Option<[u16; 3]>)) -> GatewayView {
    GatewayView { address: address.ip().to_string(), release: release.map(|it| BuildVersion(it).to_string()) }
}

/// Explains why a majority of all voters may not be enough for an election.
fn unfinished_change(status: &ClusterStatus) -> Option<String> {
    let membership = &status.consensus.membership;
    (membership.is_joint() && status.consensus.leader.is_none()).then(|| {
        format!(
            "a site switch or another change of the voters is unfinished, so an election needs a majority of the old voters ({}) \
             and of the new ones ({}). The change completes when both are connected; otherwise see docs/how-to/no-leader.md",
            membership.leaving_voters, membership.voters
        )
    })
}

fn switch_unconfirmed(to: u64) -> Problem {
    let what = format!(
        "the switch to the site of node {to} may have started, but no leader there is confirmed yet; see \
         `lockstep cluster status`. It is safe to repeat `lockstep cluster switch-site {to}`"
    );
    Problem::new(ProblemCode::TimedOut, what)
}

fn problem(refused: TransferRefused) -> Problem {
    let code = match refused {
        TransferRefused::NotLeader => ProblemCode::NotLeader,
        TransferRefused::NotVoter(_) => ProblemCode::NotFound,
        TransferRefused::NoSuccessor
        | TransferRefused::Unresponsive(_)
        | TransferRefused::Stalled(_)
        | TransferRefused::Lagging(_)
        | TransferRefused::Recovering(_) => ProblemCode::Refused,
    };
    Problem::new(code, format!("{refused}; nothing was done"))
}

fn change_problem(refused: ChangeRefused) -> Problem {
    let code = match refused {
        ChangeRefused::NotLeader => ProblemCode::NotLeader,
        ChangeRefused::NotVoter(_) | ChangeRefused::NotStandby(_) | ChangeRefused::Unknown(_) => ProblemCode::NotFound,
        _ => ProblemCode::Refused,
    };
    Problem::new(code, format!("{refused}; nothing was done"))
}

fn join_view(node: u64, replaces: Option<u64>, progress: ChangeProgress) -> MembershipChange {
    let mut copied = None;
    let (state, lag_batches) = match progress {
        ChangeProgress::Proposed => (ChangeState::Proposed, None),
        ChangeProgress::AwaitingNode => (ChangeState::AwaitingNode, None),
        ChangeProgress::Copying(TransferProgress { done, all }) => {
            copied = Some(SyncProgress { done, total: all });
            (ChangeState::Copying, None)
        }
        ChangeProgress::CatchingUp { lag_batches } => (ChangeState::CatchingUp, Some(lag_batches)),
        ChangeProgress::Connecting => (ChangeState::Connecting, None),
        ChangeProgress::Stuck => (ChangeState::Stuck, None),
        ChangeProgress::Changing => (ChangeState::Reconfiguring, None),
        ChangeProgress::Done => (ChangeState::Done, None),
    };
    MembershipChange { node, replaces, state, lag_batches, copied, join: None }
}

fn cluster_policy(policy: AcknowledgePolicy) -> ClusterPolicy {
    match policy {
        AcknowledgePolicy::Durable => ClusterPolicy::Durable,
        AcknowledgePolicy::Replicated => ClusterPolicy::Replicated,
    }
}

pub(crate) fn role(role: Role) -> NodeRole {
    match role {
        Role::Leader => NodeRole::Leader,
        Role::Candidate => NodeRole::Candidate,
        Role::Follower => NodeRole::Follower,
        Role::Learner => NodeRole::Learner,
        Role::Recovering => NodeRole::Recovering,
    }
}

fn fenced_views(status: &ClusterStatus, addresses: &Addresses) -> Vec<FencedView> {
    let view = |known: &FencedNode| {
        let link = status.links.iter().find(|link| link.node == known.node);
        let last_error = link.and_then(|link| link.last_error);
        FencedView {
            node: known.node.0,
            address: addresses.get(known.node.0).map(|known| known.peer.to_string()),
            notified: known.state == FenceState::Notified,
            error: last_error.map(|why| why.to_string()),
        }
    };
    status.fenced.iter().map(view).collect()
}

fn promotion_view(preview: &PromotionPreview) -> PromotionView {
    PromotionView {
        sequence: preview.sequence,
        timestamp: preview.timestamp,
        time_step_ns: preview.time_step.step_ns,
        clock_skew_ns: preview.time_step.skew_ns,
        lag_records: preview.lag_records,
        lag_ms: preview.lag_ns / 1_000_000,
        stale_ms: preview.stale_ns.map(|ns| ns / 1_000_000),
        loss_known: preview.is_loss_known,
        unreachable: preview.absent.iter().map(|node| node.0).collect(),
        last_contact_ms: preview.silent_ns.map(|ns| ns / 1_000_000),
        unapplied: preview.unapplied,
        synced: preview.is_synced,
        becomes_durable: preview.becomes_durable,
    }
}

fn own_digest(index: u64, digest: u64) -> DigestView {
    DigestView { index, digest: format!("{digest:016x}"), same_index: index, diverged_index: None }
}

fn peer_digest(peer: &PeerReport) -> Option<DigestView> {
    peer.state.map(|state| DigestView {
        same_index: peer.last_match,
        diverged_index: (peer.first_mismatch != 0).then_some(peer.first_mismatch),
        ..own_digest(state.index, state.digest)
    })
}

fn member_view(
    node: NodeId,
    addresses: &Addresses,
    status: &ClusterStatus,
    applied: AppliedDigest,
    wall_ns: u64,
) -> MemberView {
    let consensus = &status.consensus;
    let mut view = MemberView {
        node: node.0,
        address: addresses.get(node.0).map(|known| known.peer.to_string()).unwrap_or_default(),
        clients: addresses.clients(node.0).unwrap_or_default(),
        voter: consensus.membership.is_voter(node),
        standby: consensus.membership.standbys.contains(node),
        connected: true,
        error: None,
        version: None,
        protocol: None,
        encrypted: None,
        data_path: None,
        key: None,
        accepted_keys: Vec::new(),
        last: None,
        stored: None,
        sequence: None,
        timestamp: None,
        lag_batches: None,
        lag_records: None,
        lag_ms: None,
        last_contact_ms: None,
        round_trip_us: None,
        problems: Vec::new(),
        repaired_files: 0,
        copied: None,
        quorum_survives: consensus.survives_loss_of(node),
        digest: None,
        stream_checksum: None,
    };
    add_faults(&mut view, node, status);
    if node == consensus.node {
        add_own_state(&mut view, status, applied);
    } else {
        add_peer_state(&mut view, node, status, wall_ns);
    }
    view
}

/// Adds the problems that are reported in the same way for this node and for a peer.
fn add_faults(view: &mut MemberView, node: NodeId, status: &ClusterStatus) {
    if let Some((_, report)) = status.damage.iter().find(|(other, _)| *other == node) {
        view.repaired_files = report.repaired_files;
        if report.is_repairing {
            view.problems.push(MemberView::REPAIRING.to_owned());
        } else if report.damaged_files != 0 {
            view.problems.push(MemberView::DAMAGED_FILES.to_owned());
        }
        if report.control_is_stalled {
            view.problems.push(MemberView::CONTROL_STALLED.to_owned());
        }
    }
    view.problems.extend(gateway_keys::problem(status, node));
    if status.peer_reports.iter().chain(&status.stream_reports).any(|it| it.node == node && it.diverged_index != 0) {
        view.problems.push(MemberView::DIVERGED.to_owned());
    }
    if status.slow_leader == Some(node) {
        view.problems.push(MemberView::SLOW_LINK.to_owned());
    }
    if status.feed_suspects.contains(&node) {
        view.problems.push(MemberView::FEED_DIFFERS.to_owned());
    }
}

fn add_own_state(view: &mut MemberView, status: &ClusterStatus, applied: AppliedDigest) {
    let consensus = &status.consensus;
    view.version = Some(BuildVersion::of_this_binary().to_string());
    view.accepted_keys = key_names(status.keys);
    (view.last, view.stored) = (Some(consensus.last.0), Some(consensus.stored.0));
    let mut health = consensus.health;
    if health.is_bootstrapping && !status.is_bootstrapping {
        health.is_bootstrapping = false;
        view.problems.push(MemberView::AWAITING_PEERS.to_owned());
    }
    view.problems.extend(problems(health));
    add_position(view, &status.position);
    view.digest = Some(own_digest(applied.index.0, applied.digest));
    view.stream_checksum = status.stream_checksum.map(|(index, checksum)| own_digest(index, checksum));
}

/// Adds the state of the link to a peer, and what that peer has reported.
fn add_peer_state(view: &mut MemberView, node: NodeId, status: &ClusterStatus, wall_ns: u64) {
    let consensus = &status.consensus;
    let link = status.links.iter().find(|link| link.node == node);
    view.connected = false;
    if let Some(link) = link {
        view.connected = link.is_up;
        view.round_trip_us = link.round_trip_ns.map(|ns| ns / 1_000);
        view.protocol = link.protocol;
        view.encrypted = link.is_encrypted;
        view.data_path = link.data_path.map(str::to_owned);
        view.key = link.key.map(|key| key.to_string());
        view.accepted_keys = key_names(link.accepted_keys);
        view.error = link.last_error.map(|why| why.to_string());
        view.version = link.version.map(|version| version.to_string());
    }
    if !view.connected && status.unresolved.contains(&node) {
        view.problems.push(MemberView::UNRESOLVED.to_owned());
    }
    if let Some(other) = status.peer_reports.iter().find(|other| other.node == node) {
        if let Some(position) = &other.position {
            add_position(view, position);
        }
        let copied = other.copied;
        view.copied = copied.map(|TransferProgress { done, all }| SyncProgress { done, total: all });
        view.digest = peer_digest(other);
    }
    let streams = status.stream_reports.iter().find(|it| it.node == node);
    view.stream_checksum = streams.and_then(peer_digest);
    if let Some(peer) = consensus.peers.iter().find(|peer| peer.node == node) {
        add_peer_status(view, peer, status);
    }
    if let Some((_, lag)) = status.lags.iter().find(|(other, _)| *other == node) {
        (view.lag_records, view.lag_ms) = (Some(lag.records), Some(lag.age_ms(wall_ns)));
    }
}

fn key_names(keys: Fingerprints) -> Vec<String> {
    keys.iter().flatten().map(ToString::to_string).collect()
}

/// Adds the log position that a node has reported.
fn add_position(view: &mut MemberView, position: &LogReport) {
    view.last = Some(position.last);
    (view.sequence, view.timestamp) = (Some(position.sequence), Some(position.timestamp));
    let restriction_name = match position.restriction {
        None => return,
        Some(Restriction::TruncatedTail) => MemberView::TRUNCATED_TAIL,
        Some(Restriction::DataLoss) => MemberView::DATA_LOSS,
    };
    if !view.problems.iter().any(|name| name == restriction_name) {
        view.problems.push(restriction_name.to_owned());
    }
}

/// Adds the leader's replication status of a peer.
fn add_peer_status(view: &mut MemberView, peer: &PeerStatus, status: &ClusterStatus) {
    let Some(last_contact_ns) = peer.last_contact_ns else {
        return;
    };
    view.last = Some(peer.buffered.0);
    view.stored = Some(peer.stored.0);
    view.lag_batches = Some(status.consensus.last.0.saturating_sub(peer.buffered.0));
    view.last_contact_ms = Some(status.now_ns.saturating_sub(last_contact_ns) / 1_000_000);
    // A stalled control thread is sent as a lagging engine.
    let engine_lags = peer.health.engine_lags && !view.problems.iter().any(|it| it == MemberView::CONTROL_STALLED);
    for problem in problems(Health { engine_lags, ..peer.health }) {
        if !view.problems.contains(&problem) {
            view.problems.push(problem);
        }
    }
    if peer.is_stalled {
        view.problems.push(MemberView::NO_PROGRESS.to_owned());
    } else if peer.lags {
        view.problems.push(MemberView::LAGGING.to_owned());
    }
    if peer.needs_state_sync {
        let what = MemberView::BEHIND_RETENTION;
        view.problems.push(what.to_owned());
    }
}

fn problems(health: Health) -> Vec<String> {
    let all = [
        (health.engine_lags, MemberView::ENGINE_LAGGING),
        (health.disk_is_stalled, MemberView::DISK_STALLED),
        (health.disk_is_full, MemberView::DISK_FULL),
        (health.client_interface_is_down, MemberView::CLIENT_INTERFACE_DOWN),
        (health.clock_is_wrong, MemberView::CLOCK_SKEW),
        (health.lacks_cluster_time, MemberView::NO_CLUSTER_TIME),
        (health.is_catching_up, MemberView::CATCHING_UP),
        (health.is_bootstrapping, MemberView::BOOTSTRAPPING),
    ];
    let present = all.iter().filter(|(is_so, _)| *is_so);
    present.map(|(_, name)| (*name).to_owned()).collect()
}
