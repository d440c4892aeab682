//! Compares this node with its peers, and decides whether it is healthy and may respond to clients.
//!
//! Nodes exchange their newest state digest and stream checksum, their log position and their clocks as control
//! messages.

use super::check::{HealthCheck, Sample};
use super::cluster_time::ClusterTime;
use super::divergence::Comparison;
use super::feed::FeedComparison;
use super::peer_reports::{PeerReports, Verdict};
use super::reference::{Reference, Reports};
use super::slow_link::SlowLink;
use crate::protocol::control::{ControlMessage, LogReport};
use crate::replication::log::ReplicatedLog;
use crate::transport::{PeerEvent, Peers};
use jiff::Timestamp;
use lockstep_admin_api::protocol::ClusterView;
use lockstep_journal::directory::{Acknowledged, NodeIds, PeerJournals};
use lockstep_net::Connections;
use lockstep_pipeline::status::Status;
use lockstep_raft::{Health, Membership, NodeId, Restriction, Term};
use lockstep_runtime::agent::Now;
use lockstep_runtime::clock::SKEW_NS_MAX;
use lockstep_runtime::counters::Counter;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::SharedPlatform;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const MS: u64 = 1_000_000;
/// The interval between health checks.
const CHECK_NS: u64 = MS;
/// The minimum interval between two digests to the same peer.
const DIGEST_NS: u64 = 10 * MS;
/// For this time after a leader change, digests are sent as soon as batches are applied: the new
/// leader serves no clients until a quorum has confirmed its state.
const NEW_TERM_NS: u64 = 100 * MS;
/// The interval between reports of the log position and the clocks, and between pings.
const POSITION_NS: u64 = 100 * MS;
/// A report that may be older is stale.
const REPORT_AGE_NS_MAX: u64 = 900 * MS;
const _: () = assert!(REPORT_AGE_NS_MAX < SKEW_NS_MAX, "a late report would look like clock skew");
/// How long a report waits for a Raft message to travel with. That is longer than the default heartbeat interval.
const DEFERRAL_NS_MAX: u64 = 15 * MS;
/// How long a sole voter waits at start-up for a standby to store its incarnation.
const STANDBY_WAIT_NS_MAX: u64 = 1_000 * MS;
/// A cluster without a leader for longer may need an operator.
const LEADERLESS_NS: u64 = 3_000 * MS;
/// The interval between warnings that there is no leader.
const WARNING_PERIOD_NS: u64 = 30_000 * MS;

/// Runs the health check, and exchanges reports with the peers.
#[derive(Debug)]
pub struct HealthMonitor {
    node: NodeId,
    pub peer_reports: PeerReports,
    /// Like the digests in `peer_reports`, for the checksums of the streams.
    pub stream_reports: PeerReports,
    state: Comparison,
    streams: Comparison,
    pub reference: Reference,
    /// Whether output to clients is suppressed.
    is_suspect: bool,
    pub feed: FeedComparison,
    pub time: ClusterTime,
    health_check: HealthCheck,
    pub status: Arc<Status>,
    platform: SharedPlatform,
    checked_ns: u64,
    position_sent_ns: u64,
    /// When the reports that were due were last sent.
    reported_ns: u64,
    /// The id of this incarnation, and whether a quorum has stored it.
    start: u64,
    is_start_stored: bool,
    begun_ns: u64,
    /// The newest term with a leader, and when this node first saw that leader.
    term: Term,
    term_ns: u64,
    /// When this node last had a leader.
    led_ns: u64,
    warn_ns: u64,
    /// When [`Self::poll_leaderless`] is next due.
    leaderless_poll_ns: u64,
    /// Set while this node is held before a record that a quorum has applied or skipped: the last
    /// index of one of those peers.
    held_end: Option<u64>,
    /// The voters at the last check.
    voters: Vec<NodeId>,
    /// The peers that were stalled at the last check.
    stalled: Vec<NodeId>,
    /// The most advanced log that a peer has reported. The loss of a promotion is measured against
    /// it.
    pub furthest: Option<LogReport>,
    /// Each peer's last report of its log, and when it arrived. It outlives the connection.
    pub last_reports: Vec<(NodeId, LogReport, u64)>,
    /// When another voter last reported its log position.
    pub voter_report_ns: Option<u64>,
    /// The freshest of those reports was sent after this time.
    voter_sent_after_ns: u64,
    pub slow_link: SlowLink,
}

/// The inputs of [`HealthMonitor::new`].
#[derive(Debug)]
pub struct MonitorParts {
    pub node: NodeId,
    pub peer_reports: Vec<NodeId>,
    /// The id of this incarnation.
    pub start: u64,
    pub election_timeout_ns: u64,
    pub time: ClusterTime,
    pub feed_mismatches: Counter,
    pub status: Arc<Status>,
    pub platform: SharedPlatform,
}

impl HealthMonitor {
    pub fn new(parts: MonitorParts, now: Now) -> Self {
        Self {
            node: parts.node,
            feed: FeedComparison::new(parts.node, &parts.peer_reports, parts.feed_mismatches),
            stream_reports: PeerReports::new(parts.node, parts.peer_reports.iter().copied()),
            state: Comparison::new("state", ControlMessage::State),
            streams: Comparison::new("output to clients", ControlMessage::StreamChecksum),
            peer_reports: PeerReports::new(parts.node, parts.peer_reports.into_iter()),
            reference: Reference::default(),
            is_suspect: false,
            time: parts.time,
            health_check: HealthCheck::new(parts.election_timeout_ns, now.monotonic_ns),
            status: parts.status,
            platform: parts.platform,
            checked_ns: 0,
            position_sent_ns: 0,
            reported_ns: 0,
            start: parts.start,
            is_start_stored: false,
            begun_ns: now.monotonic_ns,
            term: Term(0),
            term_ns: 0,
            led_ns: now.monotonic_ns,
            warn_ns: 0,
            leaderless_poll_ns: 0,
            held_end: None,
            voters: Vec::new(),
            stalled: Vec::new(),
            furthest: None,
            last_reports: Vec::new(),
            voter_report_ns: None,
            voter_sent_after_ns: 0,
            slow_link: SlowLink::default(),
        }
    }

    /// Handles a peer's report, or a change of its connection.
    pub fn handle(&mut self, reported: &PeerEvent, peers: &Peers) {
        match *reported {
            PeerEvent::Connection(node) => {
                self.peer_reports.reset_peer(node);
                self.stream_reports.reset_peer(node);
                self.feed.reset_peer(node);
                self.time.reset_peer(node);
                // Send this node's reports to the peer immediately.
                self.state.resend();
                self.streams.resend();
                self.position_sent_ns = 0;
            }
            PeerEvent::Control(from, ControlMessage::LogReport(position)) => {
                self.check_held(from, &position);
                if self.voters.contains(&from) {
                    self.voter_report_ns = Some(self.platform.monotonic_ns());
                    self.voter_sent_after_ns = self.voter_sent_after_ns.max(peers.sent_after_ns(from));
                }
                self.peer_reports.handle_position(from, position);
                self.last_reports.retain(|(node, ..)| *node != from);
                self.last_reports.push((from, position, self.platform.monotonic_ns()));
                let known = self.furthest.map(|furthest| furthest.order());
                if known.is_none_or(|known| position.order() >= known) {
                    self.furthest = Some(position);
                }
            }
            PeerEvent::Control(from, ControlMessage::Clock(report)) => {
                if self.platform.monotonic_ns() > peers.sent_after_ns(from) + REPORT_AGE_NS_MAX {
                    self.time.handle_late_report(report);
                } else {
                    self.time.handle_report(from, report, self.status.leading().is_some());
                }
            }
            PeerEvent::Control(from, ControlMessage::QuorumRoundTrip(ns)) => {
                self.peer_reports.handle_quorum_round_trip(from, ns)
            }
            PeerEvent::Control(from, ControlMessage::State(state)) => {
                self.peer_reports.handle_state(from, state);
                // Check immediately, because a new leader waits for this digest.
                self.checked_ns = 0;
            }
            PeerEvent::Control(from, ControlMessage::StreamChecksum(checksum)) => {
                self.stream_reports.handle_state(from, checksum);
                self.checked_ns = 0;
            }
            PeerEvent::Control(from, ControlMessage::FeedChecksum(checksum)) => {
                self.feed.handle_checksum(from, checksum)
            }
            PeerEvent::Control(from, ControlMessage::FeedReceivers(has_receivers)) => {
                self.feed.handle_receivers(from, has_receivers)
            }
            PeerEvent::Control(from, ControlMessage::Acknowledged(batch)) => {
                self.peer_reports.handle_acknowledged(from, batch)
            }
            PeerEvent::Control(from, ControlMessage::Unreached(nodes)) => {
                self.peer_reports.handle_unreached(from, nodes)
            }
            PeerEvent::Control(from, ControlMessage::SyncProgress(copied)) => {
                self.peer_reports.handle_sync_progress(from, copied)
            }
            PeerEvent::Control(..) | PeerEvent::Admin(..) | PeerEvent::FenceAcknowledged(_) => {}
        }
    }

    /// If even the freshest report of a voter was stale when the last one arrived: how old it may have been.
    pub fn stale_ns(&self) -> Option<u64> {
        Some(self.voter_report_ns?.saturating_sub(self.voter_sent_after_ns)).filter(|ns| *ns > REPORT_AGE_NS_MAX)
    }

    /// An operator may have made the peers skip the record before which this node is held. That
    /// command is in a later batch, which each of them had before it applied anything. So this node
    /// first commits the whole current log of one of them.
    fn check_held(&mut self, from: NodeId, position: &LogReport) {
        if self.held_end.is_none()
            && let Some(held) = self.status.held_index()
            && self.peer_reports.have_applied(&self.voters, held.0)
            && self.peer_reports.has_applied(from, held.0)
        {
            self.held_end = Some(position.last);
        }
    }

    /// Whether peers have stored this incarnation, and would detect a rollback of this node's disk.
    /// Until then it neither votes nor counts towards a quorum.
    pub fn is_start_stored(&mut self, now: Now, members: &Membership) -> bool {
        if self.is_start_stored {
            return true;
        }
        let voters = members.voters.as_slice();
        self.is_start_stored = if voters == [self.node] && members.nodes().len() > 1 {
            // There is no other voter, but a standby can detect a rollback. If none responds in
            // time, this node continues without them.
            let waited_ns = now.monotonic_ns.saturating_sub(self.begun_ns);
            self.peer_reports.is_start_stored_by_any(self.start) || waited_ns > STANDBY_WAIT_NS_MAX
        } else {
            self.peer_reports.is_start_stored_by_quorum(voters, self.start)
        };
        self.is_start_stored
    }

    /// Whether this node and `peer` have stored each other's journal id. A voter does not count while it lacks that of
    /// another. A peer that has stored this node's incarnation has also stored its journal id.
    fn has_reached(&self, peer: NodeId, journals: &PeerJournals) -> bool {
        let mut reports = self.last_reports.iter();
        journals.get(peer.0).is_some()
            && reports.any(|(node, report, _)| *node == peer && report.known_start == self.start)
    }

    /// Sends the next reports immediately, so that peers learn that their incarnations are stored.
    pub fn report_soon(&mut self) {
        self.position_sent_ns = 0;
    }

    /// Whether the next health check is due.
    pub fn is_due(&self, now: Now) -> bool {
        now.monotonic_ns.saturating_sub(self.checked_ns) >= CHECK_NS
    }

    /// Checks for divergence and updates the node's health. `is_bootstrapping`: this node has not
    /// connected to all voters. `is_joining`: that is because it is not a member yet. `is_refused`:
    /// peers refuse its handshake.
    pub fn check(
        &mut self,
        now: Now,
        log: &mut ReplicatedLog,
        is_bootstrapping: bool,
        is_joining: bool,
        is_refused: bool,
    ) -> Result<(), Fatal> {
        self.checked_ns = now.monotonic_ns;
        let applied = self.status.applied_index().0;
        let voters = log.raft.membership().voters;
        let voters = voters.as_slice();
        if self.voters != voters {
            self.voters = voters.to_vec();
        }
        self.warn_if_leaderless(now, log, is_bootstrapping, is_refused);
        if !log.raft.stalled_peers().eq(self.stalled.iter().copied()) {
            self.log_stalled_peers(log);
        }
        self.check_divergence(log, voters, applied)?;
        if self.held_end.is_some_and(|end| self.status.commit_index().0 >= end) {
            self.status.permit_held();
        }
        self.feed.check(&self.status.feed);
        self.status.feed.set_leader_index(self.leader_index(log, applied), now.monotonic_ns);
        let (published, durable) = log.positions();
        let is_start_stored = self.is_start_stored(now, log.raft.membership());
        // In a site switch, the new voters may not have applied the change yet. Then only the
        // old ones can establish cluster time.
        let quorum_of = log.raft.membership().voters_for(self.node);
        // No peer stores the incarnation of a node that has lost data, and all voters may have. Such a node needs only
        // the clock reports of a quorum.
        if is_start_stored || log.raft.is_recovering() && quorum_of.len() > 1 {
            self.time.check(self.node, quorum_of.as_slice(), log.raft.is_leader(), log.last_tail().timestamp);
        }
        let health = self.health_check.check(&Sample {
            now_ns: now.monotonic_ns,
            committed: self.status.commit_index().0,
            applied,
            applied_by_peer: self.peer_reports.applied_max(),
            engine_progress: self.status.engine_progress(),
            published,
            durable,
            stream_progress: self.status.stream_progress.load(Ordering::Relaxed),
            control_pulse: self.status.control_pulse.get(),
            client_interface_is_down: self.status.is_client_interface_down(),
            disk_is_full: self.status.is_disk_full(),
            // Until its incarnation is stored, the node does not count towards a quorum anyway.
            clock_is_wrong: is_start_stored && self.time.is_skewed(),
            // A restricted node can win a unanimous election although no peer has stored its
            // incarnation.
            lacks_cluster_time: (is_start_stored || log.raft.is_recovering()) && !self.time.is_known(),
            is_bootstrapping: !is_joining && (is_bootstrapping || !is_start_stored),
            is_catching_up: is_joining,
            leads: log.raft.is_leader(),
        });
        let before = log.raft.health();
        if health != before {
            log_health(before, health);
            log.raft.set_health(health);
        }
        Ok(())
    }

    /// The last batch that the leader has applied. `None` unless it works: a new one must have taken over, and one that
    /// has lost its quorum steps down within two election timeouts.
    fn leader_index(&self, log: &ReplicatedLog, applied: u64) -> Option<u64> {
        let leader = log.raft.leader()?;
        if log.raft.is_leader_silent() {
            return None;
        }
        if leader == self.node {
            return self.status.is_serving().then_some(applied);
        }
        let report = self.peer_reports.iter().find(|peer| peer.node == leader)?;
        Some(report.state?.index)
    }

    #[cold]
    fn log_stalled_peers(&mut self, log: &ReplicatedLog) {
        let before = std::mem::replace(&mut self.stalled, log.raft.stalled_peers().collect());
        let status = log.raft.status();
        for peer in &status.peers {
            let node = peer.node;
            let last = peer.buffered.0;
            let stored = peer.stored.0;
            match (before.contains(&node), peer.is_stalled) {
                (false, true) => tracing::error!(
                    %node,
                    last,
                    stored,
                    leader_last = status.last.0,
                    "cluster: a replica lags and makes no progress, so it provides no redundancy. Check its disk, \
                     and the event log there and here"
                ),
                (true, false) => {
                    tracing::info!(%node, "cluster: resolved: a replica makes progress again")
                }
                _ => {}
            }
        }
    }

    fn check_divergence(&mut self, log: &ReplicatedLog, voters: &[NodeId], applied: u64) -> Result<(), Fatal> {
        let status = &self.status;
        let state = &mut self.peer_reports;
        let streams = &mut self.stream_reports;
        let stored = status.streams.index();
        state.compare(&status.digests, applied);
        streams.compare(&status.streams.checksums, stored);
        let state_verdict = state.verdict(voters);
        let stream_verdict = streams.verdict(voters);
        let reports = Reports { state, streams };
        if let Some(leader) = log.raft.leader() {
            self.reference.check_leader(leader, log.raft.term(), reports, &status.served);
        }
        self.reference.check(voters.contains(&self.node).then_some(voters), reports, &status.served);
        let is_suspect = self.reference.is_suspect() || state_verdict.is_suspect() || stream_verdict.is_suspect();
        if std::mem::replace(&mut self.is_suspect, is_suspect) != is_suspect {
            // Output is suppressed before anything is logged, because a wrong response to a client cannot be retracted.
            status.set_silent(is_suspect);
        }
        self.state.set_verdict(state_verdict, state);
        self.streams.set_verdict(stream_verdict, streams);
        let confirmed = state.confirmed_index(voters, applied).min(streams.confirmed_index(voters, stored));
        status.set_confirmed_index(confirmed);
        self.reference.handle_confirmed(confirmed);
        // Different streams may be only the consequence of different states.
        let failure = if state_verdict == Verdict::InMinority {
            self.state.failure(self.node, state)
        } else {
            self.streams.failure(self.node, streams)
        };
        let Some(fatal) = self.reference.poll_exit(failure, &status.served) else {
            return Ok(());
        };
        status.streams.discard_files();
        Err(fatal)
    }

    /// Sends the reports that are due. `journals`: what this node's hard state has about its peers.
    pub fn send_reports(
        &mut self,
        now: Now,
        log: &ReplicatedLog,
        journals: &PeerJournals,
        peers: &mut Peers,
        to: &mut Connections,
    ) {
        let now_ns = now.monotonic_ns;
        self.reported_ns = now_ns;
        if now_ns.saturating_sub(self.position_sent_ns) >= POSITION_NS {
            self.position_sent_ns = now_ns;
            let members = log.raft.membership();
            if !members.is_voter(self.node) {
                let mut unreached = NodeIds::default();
                // Standbys may become voters together.
                let voters = members.voters.iter().chain(members.standbys.iter());
                let voters = voters.filter(|node| *node != self.node);
                let voters = voters.filter(|voter| !self.has_reached(*voter, journals));
                for (slot, voter) in unreached.iter_mut().zip(voters) {
                    *slot = voter.0;
                }
                peers.send_report(to, |_| Some(ControlMessage::Unreached(unreached)));
            }
            if let Some((term, index)) = log.raft.acknowledged() {
                let term = term.0;
                let index = index.0;
                let acknowledged = ControlMessage::Acknowledged(Acknowledged { term, index });
                peers.send_report(to, |_| Some(acknowledged));
            }
            // The loss term is repeated, because a full send buffer drops a control message.
            peers.send_loss_term(to, |_| true);
            // The clock precedes the log report, which may confirm the receiver's incarnation.
            let clock = ControlMessage::Clock(self.time.report(log.raft.is_leader()));
            peers.send_report(to, |_| Some(clock));
            let position = self.position(log);
            peers.send_report(to, |node| {
                let known_start = journals.start(node.0).id;
                Some(ControlMessage::LogReport(LogReport { known_start, ..position }))
            });
            let round_trip = ControlMessage::QuorumRoundTrip(log.raft.quorum_round_trip_ns().unwrap_or(u64::MAX));
            peers.send_report(to, |_| members.is_voter(self.node).then_some(round_trip));
            peers.send_report(to, |_| Some(ControlMessage::Ping(now_ns)));
            self.slow_link.check(&log.raft, &self.peer_reports, now_ns);
        }
        self.feed.send(now_ns, &self.status.feed, peers, to);
        let term = log.raft.term();
        if term != self.term && log.raft.leader().is_some() {
            self.term = term;
            self.term_ns = now_ns;
        }
        let is_new_term = now_ns.saturating_sub(self.term_ns) < NEW_TERM_NS;
        let times = (now_ns, if is_new_term { CHECK_NS } else { DIGEST_NS });
        let status = &self.status;
        let digests = (&status.digests, || status.applied_index().0);
        self.state.send(times, &mut self.peer_reports, digests, (peers, to));
        let checksums = (&status.streams.checksums, || status.streams.index());
        self.streams.send(times, &mut self.stream_reports, checksums, (peers, to));
    }

    /// Whether the reports that are due may wait for the next Raft message, so that they need no packets of their own.
    #[inline]
    pub fn may_defer_reports(&self, now: Now, log: &ReplicatedLog) -> bool {
        let now_ns = now.monotonic_ns;
        let is_term_stable = log.raft.term() == self.term && now_ns.saturating_sub(self.term_ns) >= NEW_TERM_NS;
        let is_searching = self.peer_reports.is_searching() || self.stream_reports.is_searching();
        let has_changes = self.position_sent_ns == 0 || self.feed.have_receivers_changed(&self.status.feed);
        is_term_stable && !is_searching && !has_changes && now_ns.saturating_sub(self.reported_ns) < DEFERRAL_NS_MAX
    }

    /// Returns true periodically while this node has no leader. It then warns if it is also connected to no peer.
    pub fn poll_leaderless(&mut self, now: Now, peers: &Peers) -> bool {
        let now_ns = now.monotonic_ns;
        if now_ns.saturating_sub(self.led_ns) <= LEADERLESS_NS {
            self.leaderless_poll_ns = 0;
            return false;
        }
        let is_due = now_ns >= self.leaderless_poll_ns && !peers.is_drill;
        if is_due {
            self.leaderless_poll_ns = now_ns + WARNING_PERIOD_NS;
            if peers.up_count() == 0 {
                tracing::warn!("cluster: {}", ClusterView::ISOLATED);
            }
        }
        is_due
    }

    /// Logs why there is no leader, and the remedy.
    fn warn_if_leaderless(&mut self, now: Now, log: &ReplicatedLog, is_bootstrapping: bool, is_refused: bool) {
        let now_ns = now.monotonic_ns;
        if log.raft.leader().is_some() {
            self.led_ns = now_ns;
        }
        let waits = now_ns.saturating_sub(self.led_ns) > LEADERLESS_NS;
        if !waits || now_ns < self.warn_ns {
            return;
        }
        self.warn_ns = now_ns + WARNING_PERIOD_NS;
        let voters = log.raft.membership().voters;
        let reported = |node: NodeId| self.peer_reports.iter().any(|o| o.node == node && o.position.is_some());
        let missing = voters.iter().filter(|node| *node != self.node && !reported(*node));
        let missing: Vec<_> = missing.map(|node| node.to_string()).collect();
        let (missing, reached) = (missing.join(", "), voters.len() - missing.len());
        let own = self.position(log);
        let positions = self.peer_reports.iter().filter_map(|o| Some((o.node, o.position?)));
        let positions: Vec<_> = [(self.node, own)].into_iter().chain(positions).collect();
        let any_is = |kind| positions.iter().any(|(_, p)| p.restriction == Some(kind));
        let leader = self.peer_reports.leader(log.raft.term());
        if is_refused {
            tracing::warn!(
                "cluster: this node is refused at its peers' addresses; earlier log lines have the reason, and whether it is \
                 authenticated. The cluster may be healthy without this node"
            );
        } else if let Some((reported_by, leader)) = leader {
            tracing::warn!(
                leader,
                %reported_by,
                "cluster: this node cannot reach the leader: check the network between them"
            );
        } else if log.raft.health().lacks_cluster_time
            && own.restriction.is_none()
            && let Some(why) = self.time.why_unknown(own.timestamp)
        {
            tracing::error!("cluster: this node cannot lead, because no peer has cluster time and {why}");
        } else if !missing.is_empty() && any_is(Restriction::TruncatedTail) {
            tracing::error!(
                missing,
                "cluster: no leader: a node truncated its log tail at its start, and votes only when all voters are present. Start \
                 the missing voters. If one never returns, see `lockstep cluster status`"
            );
        } else if is_bootstrapping && !missing.is_empty() {
            tracing::warn!(
                missing,
                "cluster: no leader yet: to bootstrap a cluster, each node must connect to every other one once; start the missing nodes"
            );
        } else if positions.iter().any(|(_, position)| position.restriction.is_some()) {
            let ends: Vec<_> = positions.iter().map(|(node, position)| end_text(*node, position)).collect();
            tracing::error!(
                "cluster: possible data loss prevents an election. {}. If a node without data loss can be started, start it. Otherwise \
                `lockstep cluster recover --accept-loss unknown` continues with the longest of these logs, and loses an unknown number of \
                later records",
                ends.join("; ")
            );
        } else {
            tracing::warn!(reached, voters = voters.len(), missing, "cluster: no leader elected");
        }
    }

    /// Where this node's log ends.
    pub fn position(&self, log: &ReplicatedLog) -> LogReport {
        let tail = log.last_tail();
        LogReport {
            term: log.raft.term().0,
            last: tail.index,
            last_term: tail.term,
            timestamp: tail.timestamp,
            sequence: tail.next_sequence.saturating_sub(1),
            leader: log.raft.leader().map_or(0, |leader| leader.0),
            restriction: log.raft.restriction(),
            known_start: 0,
            restart_id: self.status.restart_id(),
        }
    }
}

fn log_health(before: Health, now: Health) {
    let all = [
        (before.engine_lags, now.engine_lags, "the engine lags"),
        (before.control_is_stalled, now.control_is_stalled, "the control thread is stalled"),
        (before.disk_is_stalled, now.disk_is_stalled, "writes to the disk are stalled"),
        (before.disk_is_full, now.disk_is_full, "the disk is nearly full"),
        (before.client_interface_is_down, now.client_interface_is_down, "the client interface is down"),
        (before.clock_is_wrong, now.clock_is_wrong, "no quorum agrees with the host's clock"),
    ];
    for (_, is_so, what) in all.iter().filter(|(before, now, _)| before != now) {
        match is_so {
            true => tracing::warn!("cluster: {what}: this node should not lead"),
            false => tracing::info!("cluster: resolved: {what}"),
        }
    }
}

fn end_text(node: NodeId, position: &LogReport) -> String {
    let time = Timestamp::from_nanosecond(i128::from(position.timestamp)).unwrap_or_default();
    let loss = if position.restriction.is_some() { " (possible data loss)" } else { "" };
    format!("node {node} ends with record {} of {time:.3}{loss}", position.sequence)
}
