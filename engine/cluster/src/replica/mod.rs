//! The duty cycle of a replica: it sends new batches, checks health, persists the hard state, and then handles the
//! peers' messages.

mod addresses;
mod commands;
mod durability;
mod fence;
mod gateways;
mod gossip;
mod loss;
mod metrics;
pub mod parts;
mod persist;
mod repairs;
mod site_switch;

use crate::address::AddressBook;
use crate::health::monitor::{HealthMonitor, MonitorParts};
use crate::lifecycle::Lifecycle;
use crate::protocol::control::ControlMessage;
use crate::protocol::members;
use crate::replication::catch_up::{ReadBatches, ReadResponse};
use crate::replication::log::ReplicatedLog;
use crate::replication::outbox;
use crate::replication::window::Window;
use crate::transport::{self, Callbacks, Peers};
use lockstep_config::AgentName;
use lockstep_journal::BatchView;
use lockstep_net::{Driver, WaitSet};
use lockstep_pipeline::consensus::{Consensus, LogEnd, LogEntry};
use lockstep_raft::{AcknowledgePolicy, Health, LogIndex, NodeId, RaftNode};
use lockstep_record::Term;
use lockstep_record::command::StartTimeline;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use metrics::ReplicaMetrics;
use parts::{AdminLink, Fencing, Host, MembershipState, Persistence, ReplicaParts};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The consensus of a node in a cluster, with its connections.
#[derive(Debug)]
pub struct Replica<D> {
    node: NodeId,
    lifecycle: Lifecycle,
    log: ReplicatedLog,
    /// The end of what this node may apply. It lags Raft's commit index while [`Self::poll_commit`] holds it back.
    committed: LogEnd,
    /// On a standby: a commit that is applied once it is on the disk.
    awaited_commit: LogEnd,
    /// The log buffer has batches that were not sent to the peers yet.
    has_appended: bool,
    peers: Peers,
    addresses: AddressBook,
    driver: D,
    observer: DriverObserver<D>,
    /// The longest sleep, so that heartbeats and elections are on time.
    park_max: Duration,
    persistence: Persistence,
    membership: MembershipState,
    fencing: Fencing,
    health: HealthMonitor,
    loss: loss::LossState,
    gateway_loss: gateways::GatewayLoss,
    metrics: ReplicaMetrics,
    repairs: repairs::RepairState,
    admin: AdminLink,
    host: Host,
}

/// Publishes a driver's metrics. It is called with the monotonic time in ns, about once a millisecond.
pub struct DriverObserver<D>(pub Box<ObserveFn<D>>);
type ObserveFn<D> = dyn FnMut(&D, u64);

impl<D> std::fmt::Debug for DriverObserver<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DriverObserver")
    }
}

/// Creates the Raft node from the recovered log, and gives it the evidence of data loss that the hard state has.
fn restore_raft(parts: &ReplicaParts, seed: u64, now: Now) -> RaftNode {
    let config = parts.config;
    let stored = &parts.persistence.stored;
    let mut raft = RaftNode::new(config, stored.hard_state, &parts.log, seed, now.monotonic_ns);
    assert_eq!(raft.restriction(), stored.restriction);
    assert!(raft.term() >= stored.hard_state.term, "the term decreased at the start");
    raft.set_acks_from_memory(stored.has_unsynced_acks);
    raft.set_volatile(parts.is_volatile);
    raft.handle_loss_term(stored.loss_term);
    // Only current members count: a former member's commit may belong to a timeline that a promotion has ended.
    let of_peers = raft.membership().nodes().into_iter().map(|node| stored.journals.acknowledged(node.0));
    for batch in of_peers.chain([stored.acknowledged, parts.torn_commit]) {
        raft.handle_known_commit(Term(batch.term), LogIndex(batch.index));
    }
    raft.set_commit_bound(Term(parts.commit_bound.term), LogIndex(parts.commit_bound.index));
    if let Some(wait_ns) = parts.voter_wait_ns {
        raft.await_voters(now.monotonic_ns.saturating_add(wait_ns));
    }
    // The node must not vote before its first health check.
    raft.set_health(Health { is_bootstrapping: raft.membership().nodes() != [config.node], ..Health::default() });
    raft
}

impl<D: Driver> Replica<D> {
    /// Call it on the thread that will run the replica.
    pub fn new(parts: ReplicaParts, mut driver: D, observer: DriverObserver<D>, now: Now) -> Result<Self, Fatal> {
        let setup =
            |what: &str, e: &dyn std::fmt::Display| Fatal::new(ExitCode::Setup, format!("cluster: {what}: {e}"));
        let config = parts.config;
        let host = &parts.host;
        let stored = parts.persistence.stored;
        transport::listen(&mut driver, parts.listen)?;
        if let Some(waker) = host.status.wakers.of(AgentName::Consensus) {
            parts.persistence.writer.set_waker(&waker);
            parts.catch_up.set_waker(&waker);
            parts.addresses.names.set_waker(&waker);
            host.status.repairs.set_waker(&waker);
        }
        let seed = host.platform.random_id();
        let seed = seed.map_err(|e| setup("random numbers", &e))?;
        let seed = u64::from_le_bytes(*seed.first_chunk().expect("sixteen bytes"));
        let raft = restore_raft(&parts, seed, now);
        let monitor = MonitorParts {
            node: config.node,
            peer_reports: parts.peers.clone(),
            start: parts.identity.start.id,
            election_timeout_ns: config.election_timeout_ns,
            time: parts.time,
            feed_mismatches: parts.counters.feed_mismatches.clone(),
            status: Arc::clone(&host.status),
            platform: Arc::clone(&host.platform),
        };
        let window = Window::new(parts.window_bytes);
        let mut replica = Self {
            node: config.node,
            lifecycle: Lifecycle::new(now.monotonic_ns),
            log: ReplicatedLog::new(
                raft,
                parts.follower,
                parts.committed,
                parts.truncate_after,
                window,
                parts.catch_up,
            ),
            committed: LogEnd { index: LogIndex(parts.committed.index), position: parts.committed.position.0 },
            awaited_commit: LogEnd { index: LogIndex(0), position: 0 },
            has_appended: false,
            loss: loss::LossState::new(
                parts.truncated_end,
                stored.loss_term,
                now.monotonic_ns.saturating_add(parts.standby_wait_ns),
            ),
            gateway_loss: gateways::GatewayLoss::default(),
            repairs: repairs::RepairState::default(),
            metrics: ReplicaMetrics::new(parts.counters.role.clone()),
            peers: Peers::new(
                parts.identity,
                parts.keys,
                &parts.peers,
                stored.journals,
                Arc::clone(&host.platform),
                parts.counters,
            )
            .with_election_timeout(config.election_timeout_ns),
            addresses: parts.addresses,
            driver,
            observer,
            park_max: Duration::from_nanos(config.heartbeat_ns / 4),
            persistence: parts.persistence,
            membership: parts.membership,
            fencing: parts.fencing,
            health: HealthMonitor::new(monitor, now),
            admin: parts.admin,
            host: parts.host,
        };
        replica.peers.superseded_by = parts.superseded_by;
        replica.peers.is_drill = parts.is_drill;
        replica.peers.loss_term = stored.loss_term;
        replica.update_routes();
        Ok(replica)
    }

    /// Sends Raft messages and their batches, and with them the reports that are due. Returns the amount of work.
    ///
    /// A commit waits only for the voters. So their appends precede the reports, and leave before any work is done for
    /// a standby or a learner.
    fn send(&mut self, now: Now) -> usize {
        let connections = self.driver.connections();
        let mut has_messages = false;
        while let Some(outgoing) = self.log.raft.poll_message() {
            self.peers.send(&outgoing, connections);
            has_messages = true;
        }
        let appends = self.peers.send_appends_to_voters(&self.log, connections);
        if has_messages || !self.health.may_defer_reports(now, &self.log) {
            self.health.send_reports(now, &self.log, &self.persistence.stored.journals, &mut self.peers, connections);
        }
        if appends > 0 {
            self.peers.flush_voters(&self.log, connections);
            self.driver.flush();
        }
        let others = self.peers.send_waiting(&mut self.log, self.driver.connections());
        self.driver.flush();
        appends + others
    }

    /// Queues the fragments of forwarded admin requests and responses. Returns their number.
    fn send_admin_fragments(&mut self) -> usize {
        let peers = &mut self.peers;
        let connections = self.driver.connections();
        let send = |node, header, bytes: &[u8]| peers.send_admin(node, header, bytes, connections);
        let work = self.admin.relay.send(self.committed.index.0, send);
        if work > 0 {
            // The control thread must learn of a fragment that could not be sent.
            self.admin.waker.wake();
        }
        work
    }

    /// Maintains the connections and handles what has arrived. Returns the amount of work.
    fn poll_network(&mut self) -> usize {
        self.peers.maintain(&mut Some(&mut self.log), &mut self.driver);
        self.driver.poll(&mut Callbacks { peers: &mut self.peers, log: Some(&mut self.log) })
    }

    /// Gives Raft the state of the connections, and adapts their rates and data paths.
    fn check_links(&mut self, now: Now) {
        let raft = &mut self.log.raft;
        raft.set_round_trips(self.peers.round_trips());
        self.peers.without_waiting_appends().for_each(|node| raft.handle_appends_sent(node));
        self.host.status.voters_timeout_ns.store(raft.voters_timeout_ns(), Ordering::Relaxed);
        self.peers.pace_learners(&self.log, self.driver.connections());
        self.peers.choose_bypassed_links(self.node, &self.log, self.driver.connections());
        (self.observer.0)(&self.driver, now.monotonic_ns);
    }

    fn check_health(&mut self, now: Now) -> Result<(), Fatal> {
        self.check_links(now);
        self.update_timeline_rank();
        self.update_loss_evidence(now.monotonic_ns);
        self.check_missed_timeline();
        if self.peers.is_checkpoint_due() {
            self.checkpoint();
        }
        self.poll_addresses(now.monotonic_ns);
        self.exchange_gateway_keys();
        self.check_gateways(now.monotonic_ns);
        let is_bootstrapping = self.is_bootstrapping();
        // A peer has a later membership, which this node has yet to replicate.
        let is_joining = is_bootstrapping && self.peers.peer_membership_index() > self.membership.current.index;
        let is_refused = self.peers.is_refused();
        self.health.check(now, &mut self.log, is_bootstrapping, is_joining, is_refused)?;
        self.publish_standby_index();
        // The members that this node knows may all have been replaced.
        if self.health.poll_leaderless(now, &self.peers) {
            if let Some(wait) = self.election_wait() {
                tracing::warn!("cluster: no leader: {wait}");
            }
            self.dial_later_nodes();
        }
        Ok(())
    }

    /// Stops this node if it was absent when the cluster lost batches that it has applied.
    /// It can never follow again, and if its state differs, that is no bug. `failed`: the result of the health check.
    fn check_accepted_loss(&self, failed: Option<&Fatal>) -> Result<(), Fatal> {
        let has_diverged = failed.is_some_and(|why| why.code == ExitCode::Diverged);
        let loss_term = self.peers.loss_term;
        // The leader of an earlier term may not know of the loss yet.
        let is_contradicted = self.log.contradicted_commit().is_some() && loss_term <= self.log.raft.term();
        let has_missed_loss = self.log.last_term() < loss_term;
        let differs_from_cluster = has_diverged || is_contradicted;
        if !has_missed_loss || !differs_from_cluster {
            return Ok(());
        }
        let node = self.node;
        let what = format!(
            "node {node} has applied records that its cluster has lost: the other nodes continued without them, after a disk fault or \
             `lockstep cluster recover`. `lockstep cluster loss --new` with the leader's data lists them. To bring this machine back, run `lockstep cluster replace \
             {node}` on the cluster (docs/how-to/no-leader.md, \"A node is ahead of a recovered cluster\")"
        );
        Err(Fatal::new(ExitCode::Removed, what))
    }

    /// Stops this node if the cluster has removed it. It learns this from the log, or from a peer
    /// that refuses it and has a later membership. A joining node is refused for the same reason,
    /// but was never a member and keeps running.
    fn check_removed(&mut self, now: Now) -> Result<(), Fatal> {
        let current = &self.membership.current;
        let stored = &self.persistence.stored.membership;
        let is_removed_by_peer = self.peers.removed_index() > current.index;
        // The fast path, taken in nearly every duty cycle.
        if current.index <= stored.index && !is_removed_by_peer {
            return Ok(());
        }
        let is_outside = is_removed_by_peer || !members::is_member(current, self.node);
        let is_removed = is_outside && members::is_member(stored, self.node);
        if is_removed && self.lifecycle.poll_removal_timeout(now.monotonic_ns) {
            return Err(removed(self.node));
        }
        Ok(())
    }

    /// Handles batches that were read from disk for a lagging peer, or the result that retention has removed them.
    fn handle_batches_read(&mut self, found: ReadBatches) {
        if let Some(oldest) = found.oldest {
            let node = self.peers.node(found.peer);
            tracing::info!(
                %node,
                needed = found.first,
                oldest,
                "cluster: a node needs older batches than this journal has; fetching them from the peers"
            );
            self.log.raft.handle_trimmed(LogIndex(oldest));
            self.log.raft.handle_messages_lost(node);
        }
        self.peers.handle_batches_read(found);
    }

    fn has_other_leader(&self) -> bool {
        self.log.raft.leader().is_some_and(|leader| leader != self.node)
    }

    /// Whether an absent peer can no longer belong to a newer timeline, or has had the time to
    /// fence this node.
    fn is_peer_wait_over(&self, now: Now) -> bool {
        let is_present = |node| node == self.node || self.peers.is_up(node);
        self.lifecycle.has_timed_out(now.monotonic_ns)
            || self.has_other_leader()
            || self.log.raft.membership().nodes().into_iter().all(is_present)
    }

    /// Publishes the leader to the other threads of the node.
    fn publish_leader(&mut self) {
        let raft = &self.log.raft;
        let status = &self.host.status;
        if raft.leader().map_or(0, |leader| leader.0) != status.leader() {
            self.metrics.invalidate();
        }
        match raft.leader() {
            Some(leader) => status.set_leader(leader.0, raft.term()),
            None => status.set_leader(0, Term(0)),
        }
        status.set_leader_silent(raft.is_leader_silent());
        let leading = status.leading();
        assert!(leading <= Some(raft.term()), "the sequencer runs in a term that has not begun");
        if leading != self.admin.leading {
            self.admin.leading = leading;
            self.admin.waker.wake();
        }
    }
}

impl<D: Driver> Consensus for Replica<D> {
    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        self.peers.set_now(now.monotonic_ns);
        if let Some(by) = self.peers.superseded_by {
            self.poll_metrics(now);
            return self.do_fenced_work(by, now);
        }
        assert!(!self.lifecycle.is_fenced(), "fencing is final");
        if !self.log.truncate_undone_promotion() {
            return Ok(1);
        }
        // Clients wait for new batches to reach the peers, and for the acknowledgements. So batches are sent first, and
        // the network is read last: nothing stands between an acknowledgement and the commit.
        if std::mem::take(&mut self.has_appended) {
            self.send(now);
        }
        // Publishing peers get a commit one duty cycle later, so that the clients' acknowledgements leave first.
        for node in self.health.feed.awaiting_commits() {
            self.log.raft.send_commit_to(node);
        }
        self.handle_peer_events()?;
        if self.health.is_due(now) {
            let checked = self.check_health(now);
            if checked.is_err() {
                // This node may have the only proof of a loss, which its peers must get before it exits.
                self.check_loss();
                self.send(now);
                self.peers.flush_before_exit(&mut self.driver);
            }
            self.check_accepted_loss(checked.as_ref().err())?;
            checked?;
        }
        self.poll_metrics(now);
        self.log.raft.tick(now.monotonic_ns);
        self.check_loss();
        self.log.request_archived_terms();
        self.persist()?;
        self.check_removed(now)?;
        let is_durable = self.log.raft.policy() == AcknowledgePolicy::Durable;
        self.host.status.set_may_defer_writes(!is_durable);
        match self.log.poll_read() {
            Some(ReadResponse::Batches(found)) => self.handle_batches_read(found),
            Some(ReadResponse::Chunk(read)) => self.peers.handle_chunk(read),
            Some(ReadResponse::Terms(_) | ReadResponse::Kept) | None => {}
        }
        let work = self.send_admin_fragments() + self.poll_network();
        self.check_loss();
        self.poll_repairs(now);
        if self.lifecycle.is_awaiting_peers() && self.is_peer_wait_over(now) {
            self.lifecycle.finish_waiting();
        }
        // A truncation must begin before the next batch of the log buffer is handled.
        let work = work + self.log.work();
        if work > 0 {
            self.send(now);
        }
        self.publish_leader();
        if let Some(request) = self.admin.requests.take() {
            let response = self.execute(request, now);
            self.admin.requests.respond(response);
        }
        Ok(work)
    }

    fn poll_leadership(&mut self) -> Option<Term> {
        let term = self.log.poll_leadership();
        assert!(term <= Some(self.persistence.stored.hard_state.term), "this node leads a term that is not on disk");
        term
    }

    fn handle_sequencer_stopped(&mut self) {
        self.log.handle_sequencer_stopped();
    }

    fn handle_batch(&mut self, batch: &BatchView<'_>) {
        self.log.handle_batch(batch);
    }

    fn handle_appended(&mut self, entry: LogEntry) {
        self.has_appended = true;
        self.log.handle_appended(entry);
    }

    /// `ReplicatedLog::work` reads the position from the log buffer itself, because a position from
    /// before a truncation is invalid.
    fn handle_persisted(&mut self, _: u64) {}

    fn poll_proposal(&mut self) -> Option<Vec<u8>> {
        let membership = self.log.poll_membership()?;
        tracing::info!(
            voters = %membership.voters,
            leaving_voters = %membership.leaving_voters,
            learners = %membership.learners,
            standbys = %membership.standbys,
            policy = %membership.policy,
            timeline_id = membership.timeline_id,
            "cluster: membership change"
        );
        let promotion = self.lifecycle.promotion();
        let promotion = promotion.filter(|coming| coming.timeline_id == membership.timeline_id);
        Some(match promotion {
            Some(promotion) => promotion.record(&membership),
            None => members::to_record(&membership),
        })
    }

    fn poll_commit(&mut self) -> LogEnd {
        let is_standby = self.log.raft.membership().standbys.contains(self.node);
        let mut committed = self.log.poll_commit();
        if is_standby {
            committed = self.stored_part_of(committed);
        }
        // A snapshot has no membership, so nothing after a membership change is applied before the hard state has it.
        let is_membership_stored = self.log.raft.membership_index().0 <= self.persistence.stored.membership.index;
        if self.lifecycle.may_commit() && is_membership_stored {
            assert!(committed.index >= self.committed.index, "the commit index decreased");
            assert!(committed.position >= self.committed.position, "the commit position decreased");
            self.committed = committed;
        }
        self.publish_durability(is_standby);
        self.committed
    }

    /// A promotion needs nothing on disk for this: it counts only after a later batch of the same log is committed.
    fn poll_timeline(&mut self) -> Option<StartTimeline> {
        let is_forked = self.lifecycle.promotion().is_some() || self.log.last_term() < self.peers.loss_term;
        let last = self.log.last_tail().index;
        let committed = self.committed.index.0;
        if is_forked && last > committed {
            tracing::warn!(
                committed,
                last,
                "cluster: the old session ends with batches that are not known to be committed. If a lost leader replaced them, clients \
                 have other messages under the same numbers: have them reconcile (docs/reference/wire-protocol.md, \"After possible data loss\")"
            );
        }
        is_forked.then(|| lockstep_pipeline::timeline::start(&*self.host.platform))
    }

    fn log_end(&self, _: LogEnd) -> LogEnd {
        self.log.log_end()
    }

    fn flush(&mut self, now: Now) -> usize {
        if self.lifecycle.is_fenced() {
            return 0;
        }
        let connections = self.driver.connections();
        for login in self.host.logins.take_unsent() {
            self.peers.send_control(connections, |_| Some(ControlMessage::LoginMac(login)));
        }
        self.send(now)
    }

    fn handle_stop_requested(&mut self) {
        self.log.stop_accepting_batches();
        self.checkpoint();
    }

    fn must_abandon_input(&mut self) -> bool {
        self.log.raft.stop()
    }

    fn may_shut_down(&mut self, _: bool, now: Now) -> bool {
        let has_timed_out = self.lifecycle.poll_leadership_transfer_timeout(now.monotonic_ns);
        let has_no_peers = self.peers.up_count() == 0;
        !self.persistence.writer.is_waiting() && (self.has_other_leader() || has_no_peers || has_timed_out)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        wait.limit(self.park_max);
        if self.peers.awaits_budget() {
            wait.limit(Duration::from_nanos(outbox::BUDGET_PERIOD_NS));
        }
        self.driver.prepare_wait(wait);
    }
}

pub(crate) fn removed(node: NodeId) -> Fatal {
    let what = format!(
        "node {node} was removed from its cluster, permanently, by `cluster remove` or `cluster replace`. If the cluster has accepted a \
        loss, keep this journal: it may have the lost orders. To use this machine again, run `lockstep cluster add`, \
        and then here the command that it prints, with `--previous-node {node}` (docs/reference/cluster.md, \"A node was removed\")"
    );
    Fatal::new(ExitCode::Removed, what)
}
