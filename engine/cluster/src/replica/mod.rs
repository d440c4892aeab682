//! The duty cycle of a replica: it sends new batches, checks health, persists the hard state, and then handles the peers' messages.

mod commands;
mod gossip;
mod site_switch;

use crate::admin::{Answer, Question};
use crate::fencing::fenced_nodes::FencedNodes;
use crate::fencing::marker;
use crate::fencing::timeline::TimelineRank;
use crate::handshake::Identity;
use crate::health::cluster_time::ClusterTime;
use crate::health::monitor::{HealthMonitor, MonitorParts};
use crate::mailbox::{Requester, Responder};
use crate::membership::promotion::Promotion;
use crate::protocol::control::{ControlMessage, GossipAddress};
use crate::protocol::members;
use crate::replication::catch_up::{ReadBatches, ReadRequest, ReadResponse};
use crate::replication::hard_state::{PersistentState, WriteResult};
use crate::replication::log::ReplicatedLog;
use crate::replication::outbox;
use crate::replication::window::Window;
use crate::transport::{
    Callbacks, LinkCounters, PeerEndpoint, Peers, SPARE_CONNECTIONS, StandbyCounters,
};
use lockstep_journal::folder::{GroupMembers, MemberJournals};
use lockstep_journal::{BatchView, Follower, Lineage, LogTail};
use lockstep_net::{Driver, Waker};
use lockstep_pipeline::consensus::{Consensus, LogEnd, LogEntry};
use lockstep_pipeline::digests::DigestTrail;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::logins::SharedLogins;
use lockstep_pipeline::status::Status;
use lockstep_raft::{
    AcknowledgePolicy, Config, HardState, Health, LogIndex, LogState, NodeId, RaftNode, Restriction,
};
use lockstep_record::Term;
use lockstep_record::command::{ReportMember, StartTimeline};
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a stopping node waits for another leader.
const HANDOVER_NS_MAX: u64 = 500_000_000;
/// A node that was removed ends after this time. If it led, it can still tell its successor.
const REMOVED_NS: u64 = 200_000_000;
/// The longest sleep of this thread while a confirmation waits for the disk, because no waker reports the end of a write.
const WRITE_PARK_MAX: Duration = Duration::from_micros(100);
/// After its start, a group that stood still waits so long for members that are away. One of them may have gone on without it, and its group
/// tells each node of the old one in shorter intervals (`crate::transport`).
const OTHERS_NS_MAX: u64 = 3_000_000_000;
/// A node that has heard that the group has gone on without it tells the others of its site for this time. Some may just be starting.
const FAREWELL_NS: u64 = 500_000_000;
/// Between two updates of the counters of standbys.
const STANDBYS_NS: u64 = 100_000_000;

/// The parts of a member, before its driver exists.
#[derive(Debug)]
pub struct ReplicaParts {
    pub config: Config,
    pub identity: Identity,
    /// The address to which the other members connect.
    pub listen: SocketAddr,
    /// All members except this one.
    pub others: Vec<PeerEndpoint>,
    pub hard_state: HardState,
    /// See `loss_term` in the journal's hard state.
    pub loss_term: u64,
    /// Which journals the others had when this node first met them.
    pub journals: MemberJournals,
    /// Of the log's first batch.
    pub first_timeline: Lineage,
    /// Later batches belong to a promotion of this node that was cut off. They must go.
    pub truncate_after: Option<LogIndex>,
    /// Whether this node may begin a new group. One that has come from a lost site may only join.
    pub may_bootstrap: bool,
    /// The recovered log names this node as a member, even if the hard state does not: it was restored from a backup.
    pub is_member_in_log: bool,
    /// The journal was restored for a drill.
    pub is_drill: bool,
    /// The number that this machine had in a site which was cut off, if it comes from there.
    pub was: Option<NodeId>,
    /// Whether the disk says that others may rely on batches which only the log buffer has.
    pub has_unsynced_acks: bool,
    /// A power cut takes what this node calls stored, and the configuration does not allow that.
    pub is_volatile: bool,
    /// Nodes that must hear that the group has gone on without them.
    pub cut_off: FencedNodes,
    /// The members of the group that this node has stored. Without voters: it has not met all of them yet.
    pub group: GroupMembers,
    pub log: LogState,
    /// The end of the log at `log.committed`.
    pub committed: LogTail,
    /// The follower must be active.
    pub follower: Follower,
    pub window_bytes: usize,
    pub time: ClusterTime,
    pub platform: SharedPlatform,
    /// The history that has gone on without this node, if it has heard of one before.
    pub superseded_by: Option<TimelineRank>,
    /// Writes down that the group has gone on without this node.
    pub marker: marker::Marker,
    pub status: Arc<Status>,
    /// What this node's program has.
    pub report: ReportMember,
    /// Of this node's engine.
    pub digests: Arc<DigestTrail>,
    pub logins: Arc<SharedLogins>,
    pub votes: Requester<PersistentState, WriteResult>,
    pub past: Requester<ReadRequest, ReadResponse>,
    pub operator: Responder<Question, Answer>,
    /// Wakes the operator's helper, which lets clients in when this node leads.
    pub operator_waker: Waker,
    pub counters: LinkCounters,
}

/// Whatever can change what the disk must have, apart from term and vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PersistInputs {
    peer_set_version: u64,
    group_index: u64,
    /// The batch with the membership is on this disk.
    is_group_synced: bool,
    restriction: Option<Restriction>,
    has_unsynced_acks: bool,
    loss_term: u64,
}

/// The consensus of a member, with its connections.
#[derive(Debug)]
pub struct Replica<D> {
    log: ReplicatedLog,
    peers: Peers,
    driver: D,
    /// Ends the driver's wait: there is a new batch, or a vote is on the disk.
    waker: Waker,
    votes: Requester<PersistentState, WriteResult>,
    operator: Responder<Question, Answer>,
    /// A member that is silent for longer is not alive.
    silence_ns: u64,
    /// What the disk has.
    stored: PersistentState,
    /// When this was so, the disk had everything; `None`: it has to be compared.
    nothing_to_store: Option<PersistInputs>,
    /// There are batches in the log buffer that other nodes have not got yet.
    has_appended: bool,
    /// The present members.
    group: GroupMembers,
    /// The end of what this node may apply.
    committed: LogEnd,
    health: HealthMonitor,
    logins: Arc<SharedLogins>,
    report: ReportMember,
    node: NodeId,
    status: Arc<Status>,
    /// Since when the node waits only for another leader, so that it can stop.
    ending_ns: Option<u64>,
    operator_waker: Waker,
    /// As the operator's helper was last told.
    leading: Option<Term>,
    first_timeline: Lineage,
    /// Until the hard state has the new lineage.
    promotion: Option<Promotion>,
    platform: SharedPlatform,
    /// Since when this node knows that it was removed from the group.
    removed_ns: Option<u64>,
    standbys: StandbyCounters,
    standbys_ns: u64,
    /// Whether the counters say something of standbys that there were.
    had_standbys: bool,
    truncate_after: Option<LogIndex>,
    may_bootstrap: bool,
    is_member_in_log: bool,
    was: Option<NodeId>,
    marker: marker::Marker,
    /// When this node ends, because the group has gone on without it.
    farewell_until_ns: Option<u64>,
    cut_off: FencedNodes,
    /// Addresses that peers sent before this node's log named their nodes as members. They are not sent again.
    early_addresses: Vec<GossipAddress>,
    /// Until then this node waits for other members, if it leads. `None`: no longer.
    awaits_others_until_ns: Option<u64>,
}

impl<D: Driver> Replica<D> {
    /// Call it on the thread that will run it.
    pub fn new(parts: ReplicaParts, mut driver: D, now: Now) -> Result<Self, Fatal> {
        let setup = |what: &str, e: &dyn std::fmt::Display| {
            Fatal::new(ExitCode::Setup, format!("cluster: {what}: {e}"))
        };
        let backlog = SPARE_CONNECTIONS;
        let listening = driver.listen(parts.listen, backlog);
        listening.map_err(|e| Fatal::new(ExitCode::Bind, format!("cluster.member: {e}")))?;
        let waker = Waker::new().map_err(|e| setup("descriptor of a waker", &e))?;
        driver.set_waker(&waker);
        parts.votes.set_waker(&waker);
        parts.past.set_waker(&waker);
        parts.status.set_consensus_waker(waker.clone());
        let seed = parts.platform.random_id();
        let seed = seed.map_err(|e| setup("random numbers", &e))?;
        let seed = u64::from_le_bytes(*seed.first_chunk().expect("sixteen bytes"));
        let mut raft = RaftNode::new(
            parts.config,
            parts.hard_state,
            &parts.log,
            seed,
            now.monotonic_ns,
        );
        let window = Window::new(parts.window_bytes);
        let stored = PersistentState {
            hard_state: parts.hard_state,
            restriction: raft.restriction(),
            has_unsynced_acks: parts.has_unsynced_acks,
            loss_term: parts.loss_term,
            journals: parts.journals,
            group: parts.group,
            cut_off: parts.cut_off,
        };
        raft.set_memory_counts(stored.has_unsynced_acks);
        raft.set_volatile(parts.is_volatile);
        // Before its first vote.
        raft.set_health(Health {
            is_new: raft.membership().nodes() != [parts.config.node],
            ..Health::default()
        });
        let health = MonitorParts {
            node: parts.config.node,
            others: parts.others.iter().map(|other| other.node).collect(),
            start: parts.identity.start.id,
            election_timeout_ns: parts.config.election_timeout_ns,
            time: parts.time,
            trail: parts.digests,
            status: Arc::clone(&parts.status),
            platform: Arc::clone(&parts.platform),
        };
        let mut consensus = Self {
            node: parts.config.node,
            farewell_until_ns: None,
            cut_off: parts.cut_off,
            awaits_others_until_ns: Some(now.monotonic_ns + OTHERS_NS_MAX),
            status: parts.status,
            stored,
            nothing_to_store: None,
            has_appended: false,
            group: parts.identity.group,
            committed: LogEnd {
                index: LogIndex(parts.committed.index),
                position: parts.committed.position.0,
            },
            health: HealthMonitor::new(health, now),
            first_timeline: parts.first_timeline,
            promotion: None,
            standbys: parts.counters.standbys.clone(),
            standbys_ns: 0,
            had_standbys: false,
            truncate_after: parts.truncate_after,
            may_bootstrap: parts.may_bootstrap,
            is_member_in_log: parts.is_member_in_log,
            was: parts.was,
            marker: parts.marker,
            platform: Arc::clone(&parts.platform),
            logins: parts.logins,
            report: parts.report,
            log: ReplicatedLog::new(raft, parts.follower, parts.committed, window, parts.past),
            peers: Peers::new(
                parts.identity,
                &parts.others,
                parts.journals,
                parts.platform,
                parts.counters,
            ),
            driver,
            waker,
            votes: parts.votes,
            operator: parts.operator,
            silence_ns: parts.config.election_timeout_ns,
            ending_ns: None,
            operator_waker: parts.operator_waker,
            leading: None,
            removed_ns: None,
            early_addresses: Vec::new(),
        };
        consensus.update_fenced_peers();
        consensus.peers.superseded_by = parts.superseded_by;
        consensus.peers.is_drill = parts.is_drill;
        consensus.peers.loss_term = parts.loss_term;
        Ok(consensus)
    }

    /// Term, vote, whether anything may be forgotten, and who the others are: on the disk before anybody hears of it.
    fn store_hard_state(&mut self) -> Result<(), Fatal> {
        let raft = &mut self.log.raft;
        if let Some(stored) = self.votes.poll() {
            let stored = stored.map_err(|e| storage_fatal(&e))?;
            if stored.journals != self.stored.journals {
                self.health.report_soon();
            }
            (self.stored, self.nothing_to_store) = (stored, None);
            let lineage = stored.group.lineage;
            self.promotion.take_if(|coming| coming.lineage == lineage);
            if self.promotion.is_none() && members::has_timeline(&stored.group, self.node) {
                self.peers.set_lineage(lineage);
            }
            raft.handle_hard_state_stored(stored.hard_state);
            self.update_fenced_peers();
        }
        let raft = &mut self.log.raft;
        if self.votes.is_waiting() {
            return Ok(());
        }
        let next = raft.poll_hard_state();
        let changed_at = raft.membership_index().0;
        if changed_at > self.group.index {
            self.group = members::to_stored(changed_at, raft.membership());
            self.peers.set_group(self.group);
            self.update_fenced_peers();
            // A node that has just come in may have missed it.
            self.send_fenced_nodes(None);
            for received in std::mem::take(&mut self.early_addresses) {
                self.learn_address(received);
            }
        }
        let raft = &mut self.log.raft;
        raft.set_memory_counts(self.stored.has_unsynced_acks);
        let inputs = PersistInputs {
            peer_set_version: self.peers.peer_set_version(),
            group_index: self.group.index,
            is_group_synced: raft.stored_index().0 >= self.group.index,
            restriction: raft.restriction(),
            has_unsynced_acks: raft.has_unsynced_acks(),
            loss_term: self.peers.loss_term,
        };
        // Nearly always. This is asked in each duty cycle, and the comparison below takes longer than a good part of one.
        if next.is_none() && self.nothing_to_store == Some(inputs) {
            return Ok(());
        }
        let journals = *self.peers.journals();
        // Until a new node has met all others, its configuration may still turn out to be wrong. A node that joins a group
        // learns from the log who belongs to it.
        let is_settled = match self.group.index {
            0 => {
                self.may_bootstrap
                    && self.peers.peer_membership_index() == 0
                    && knows_all_voters(raft, self.node, &journals)
            }
            // A membership ahead of the log would survive a power loss without its batch, and hide later ones at lower indices.
            _ => inputs.is_group_synced,
        };
        // A node that is removed does not store this: so it still knows at the next start that it was a member.
        let has_left = members::is_member(&self.stored.group, self.node)
            && !members::is_member(&self.group, self.node);
        let group = match is_settled && !has_left {
            true => self.group,
            false => self.stored.group,
        };
        // A crash undoes a promotion whose membership is not stored, so the restriction must outlast it.
        let promotion = self.promotion.as_ref();
        let restriction = if promotion.is_some_and(|coming| coming.lineage != group.lineage) {
            self.stored.restriction
        } else {
            inputs.restriction
        };
        let memory = PersistentState {
            hard_state: next.unwrap_or(self.stored.hard_state),
            restriction,
            has_unsynced_acks: inputs.has_unsynced_acks,
            loss_term: inputs.loss_term,
            journals,
            cut_off: self.cut_off,
            group,
        };
        match next.is_some() || memory != self.stored {
            true => self.votes.ask(memory),
            false => self.nothing_to_store = Some(inputs),
        }
        Ok(())
    }

    /// Sends messages of consensus, and the batches that they name. Returns how many left.
    fn send(&mut self) -> usize {
        let connections = self.driver.connections();
        while let Some(outgoing) = self.log.raft.poll_message() {
            self.peers.send(&outgoing, connections);
        }
        let work = self.peers.send_waiting(&mut self.log, connections);
        self.driver.flush();
        work
    }

    /// Ends this node if the group has removed it. It has learned this from the log, or from a member that refuses it and knows a later
    /// change. A new node has no place in the group yet, and is refused for that reason. It goes on.
    fn look_whether_removed(&mut self, now: Now) -> Result<(), Fatal> {
        let stored = &self.stored.group;
        let has_changed = self.group.index > stored.index;
        let is_removed_by_peer = self.peers.removed_index() > self.group.index;
        // Nearly always. This is asked in each duty cycle.
        if !has_changed && !is_removed_by_peer {
            return Ok(());
        }
        let is_addressed = is_removed_by_peer || !members::is_member(&self.group, self.node);
        if !is_addressed || !members::is_member(stored, self.node) {
            return Ok(());
        }
        let since_ns = *self.removed_ns.get_or_insert(now.monotonic_ns);
        match now.monotonic_ns.saturating_sub(since_ns) >= REMOVED_NS {
            true => Err(removed(self.node)),
            false => Ok(()),
        }
    }

    /// Batches for a node that lags were read from disk, or are not there any more.
    fn handle_batches_read(&mut self, found: ReadBatches) {
        if let Some(oldest) = found.oldest {
            let node = self.peers.node(found.peer);
            tracing::warn!(
                %node,
                needed = found.first,
                oldest,
                "cluster: a node needs older batches than this journal has, and cannot catch up while this node leads"
            );
            self.log.raft.handle_trimmed(LogIndex(oldest));
            self.log.raft.handle_messages_lost(node);
        }
        self.peers.handle_batches_read(found);
    }

    /// Looks whether this node still waits: it leads a group that has just started, and a member is away which may have gone on without it. If
    /// all are there, or the group was led before this node came, nobody waits.
    fn look_for_others(&mut self, now: Now) {
        let Some(until_ns) = self.awaits_others_until_ns else {
            return;
        };
        let raft = &self.log.raft;
        let others = raft.membership().nodes();
        let mut others = others.into_iter().filter(|node| *node != self.node);
        let is_followed = raft.leader().is_some_and(|leader| leader != self.node);
        if now.monotonic_ns >= until_ns || is_followed || others.all(|node| self.peers.is_up(node))
        {
            self.awaits_others_until_ns = None;
        }
    }
}

impl<D: Driver> Consensus for Replica<D> {
    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        self.peers.set_now(now.monotonic_ns);
        if let Some(by) = self.peers.superseded_by {
            return self.say_farewell(by, now);
        }
        // All batches of the log must have been seen, and no other node is connected yet.
        let log = &self.log;
        let has_seen_all = |_: &mut _| log.last_tail().index >= log.raft.last_index().0;
        if let Some(after) = self.truncate_after.take_if(has_seen_all) {
            self.log.raft.truncate(after);
        }
        // Clients wait for new batches on their way to the others, and for the confirmations of these. So batches leave before anything
        // else, and the network is read last: nothing stands between a confirmation and its effect.
        if std::mem::take(&mut self.has_appended) {
            self.send();
        }
        self.listen()?;
        if self.health.is_due(now) {
            self.update_timeline_rank();
            self.peers.checkpoint_acknowledged_if_due();
            let is_new = is_new(&self.log.raft, self.node, &self.stored);
            // It has heard of a group in which it has no place yet.
            let is_joining = is_new && self.peers.peer_membership_index() > self.group.index;
            let is_refused = self.peers.is_refused();
            self.health
                .check(now, &mut self.log, is_new, is_joining, is_refused)?;
        }
        let has_standbys = !self.log.raft.membership().standbys.is_empty();
        if (has_standbys || self.had_standbys)
            && now.monotonic_ns.saturating_sub(self.standbys_ns) >= STANDBYS_NS
        {
            self.update_standby_metrics(now);
        }
        self.log.raft.tick(now.monotonic_ns);
        self.log.request_archived_terms();
        self.store_hard_state()?;
        self.look_whether_removed(now)?;
        let is_durable = self.log.raft.policy() == AcknowledgePolicy::Durable;
        self.status.set_may_write_late(!is_durable);
        match self.log.poll_read() {
            Some(ReadResponse::Batches(found)) => self.handle_batches_read(found),
            Some(ReadResponse::Piece(read)) => self.peers.handle_piece(read),
            Some(ReadResponse::Terms(_)) | None => {}
        }
        self.peers.maintain(&mut self.log, &mut self.driver);
        let work = self.driver.poll(&mut Callbacks {
            peers: &mut self.peers,
            log: &mut self.log,
        });
        self.look_for_others(now);
        // What the group has dropped must be gone before the next batch of the log buffer is looked at.
        let work = work + self.log.work();
        if work > 0 {
            self.send();
        }
        let raft = &mut self.log.raft;
        match raft.leader() {
            Some(leader) => self.status.set_leader(leader.0, raft.term().0),
            None => self.status.set_leader(0, 0),
        }
        self.status.set_leader_silent(raft.is_leader_silent());
        let leading = self.status.leading();
        if leading != self.leading {
            self.leading = leading;
            self.operator_waker.wake();
        }
        if let Some(request) = self.operator.take() {
            let answer = self.answer(request, now);
            self.operator.answer(answer);
        }
        Ok(work)
    }

    fn poll_leadership(&mut self) -> Option<Term> {
        self.log.poll_leadership()
    }

    fn handle_sequencer_stopped(&mut self) {
        self.log.handle_sequencer_stopped();
    }

    fn handle_batch(&mut self, batch: &BatchView<'_>) {
        self.log.handle_batch(batch);
    }

    fn handle_appended(&mut self, entry: LogEntry) {
        self.has_appended = true;
        self.log.handle_appended(lockstep_raft::LogEntry {
            index: entry.end.index,
            term: entry.term,
            position: entry.end.position,
        });
    }

    /// `ReplicatedLog::work` reads the position from the log buffer itself, because it must know to which log it belongs.
    fn handle_persisted(&mut self, _: u64) {}

    fn poll_order(&mut self) -> Option<Vec<u8>> {
        let membership = self.log.poll_membership()?;
        tracing::info!(?membership, "cluster: the members change");
        let promotion = self.promotion.as_ref();
        let promotion = promotion.filter(|coming| coming.lineage == membership.lineage);
        Some(match promotion {
            Some(promotion) => promotion.record(&membership),
            None => members::to_record(&membership),
        })
    }

    fn poll_commit(&mut self) -> LogEnd {
        let committed = self.log.poll_commit();
        // A snapshot has no members. So nothing after a change is applied before the change is on the disk. And nothing that this node
        // does alone counts before it has its lineage there: after a crash it would contradict the others.
        if self.promotion.is_none()
            && self.awaits_others_until_ns.is_none()
            && self.farewell_until_ns.is_none()
            && self.log.raft.membership_index().0 <= self.stored.group.index
        {
            self.committed = committed;
        }
        self.committed
    }

    /// A promotion needs nothing on disk for this: it counts only after a later batch of the same log is committed.
    fn poll_timeline(&mut self) -> Option<StartTimeline> {
        let is_forked =
            self.promotion.is_some() || self.log.last_tail().term < self.peers.loss_term;
        let (last, committed) = (self.log.last_tail().index, self.committed.index.0);
        if is_forked && last > committed {
            tracing::warn!(
                committed,
                last,
                "cluster: the old session ends with batches that are not known to be committed. If a lost leader replaced them, clients \
                 have other messages under the same numbers: ask them to compare (docs/wire-protocol.md, \"After possible data loss\")"
            );
        }
        is_forked.then(|| lockstep_pipeline::timeline::start(&*self.platform))
    }

    fn log_end(&self, _: LogEnd) -> LogEnd {
        self.log.log_end()
    }

    fn flush(&mut self, now: Now) -> usize {
        if self.farewell_until_ns.is_some() {
            return 0;
        }
        let connections = self.driver.connections();
        self.health.send_reports(
            now,
            &self.log,
            &self.stored.journals,
            &mut self.peers,
            connections,
        );
        for proof in self.logins.take_news() {
            self.peers
                .send_control(connections, |_| Some(ControlMessage::Proof(proof)));
        }
        self.send()
    }

    fn handle_stop_requested(&mut self) {
        self.log.stop_accepting_batches();
        self.peers.checkpoint_acknowledged();
    }

    fn gives_up(&mut self) -> bool {
        self.log.raft.stop()
    }

    fn may_end(&mut self, _: bool, now: Now) -> bool {
        let began = *self.ending_ns.get_or_insert(now.monotonic_ns);
        let raft = &self.log.raft;
        let others_lead = raft.leader().is_some_and(|leader| leader != self.node);
        let is_alone = self.peers.up_count() == 0;
        let is_late = now.monotonic_ns.saturating_sub(began) > HANDOVER_NS_MAX;
        !self.votes.is_waiting() && (others_lead || is_alone || is_late)
    }

    fn park(&mut self, mut timeout: Duration) -> bool {
        let (published, durable) = self.log.positions();
        let writes = !self.status.may_write_late() && durable < published;
        if writes {
            timeout = timeout.min(WRITE_PARK_MAX);
        }
        if self.peers.awaits_budget() {
            timeout = timeout.min(Duration::from_nanos(outbox::BUDGET_PERIOD_NS));
        }
        // A call that comes just before this is missed, and costs one timeout.
        self.waker.announce();
        self.driver.wait(timeout);
        self.waker.retract();
        true
    }
}

/// Whether this node has yet to meet some of the voters, or to learn who they are. Only they can say that it once had another
/// journal. Nobody relies on a node without a vote.
fn is_new(raft: &RaftNode, node: NodeId, stored: &PersistentState) -> bool {
    let membership = raft.membership();
    if membership.voters.as_slice() == [node] {
        return false;
    }
    let knows_group = members::of_stored(&stored.group).is_some();
    let has_vote = membership.is_voter(node);
    !knows_group || has_vote && !knows_all_voters(raft, node, &stored.journals)
}

fn knows_all_voters(raft: &RaftNode, node: NodeId, journals: &MemberJournals) -> bool {
    let voters = raft.membership().voters;
    let is_known = |voter: NodeId| voter == node || journals.get(voter.0).is_some();
    voters.iter().all(is_known)
}

fn removed(node: NodeId) -> Fatal {
    let what = format!(
        "node {node} was removed from its group: `cluster remove` or `cluster replace` took its place, for ever. If the cluster \
         has accepted a loss, keep this journal: it may have lost orders. To use this machine again, format a new journal in another folder and bring it in under a new \
         number, with `lockstep cluster add` on the leader (docs/cluster.md, \"A node was removed\")"
    );
    Fatal::new(ExitCode::Removed, what)
}
