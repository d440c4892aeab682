//! Compares this node with its peers, and decides whether it is healthy and may respond to clients.
//!
//! Nodes exchange their newest state digest, their log position and their clocks as control messages.

use super::check::{HealthCheck, Sample};
use super::cluster_time::ClusterTime;
use super::peer_reports::{PeerReports, Verdict};
use crate::protocol::control::{ControlMessage, LogReport};
use crate::replication::log::ReplicatedLog;
use crate::transport::{PeerEvent, Peers};
use jiff::Timestamp;
use lockstep_journal::folder::{Acknowledged, NodeIds, PeerJournals};
use lockstep_net::Connections;
use lockstep_pipeline::digests::DigestHistory;
use lockstep_pipeline::status::Status;
use lockstep_raft::{Health, Membership, NodeId, Restriction};
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// Between two looks.
const CHECK_NS: u64 = MS;
/// Between two digests to the same node, unless nothing was applied for longer.
const DIGEST_NS: u64 = 10 * MS;
/// For this time after a change of the leader, digests are told as soon as batches are applied: the new leader serves nobody
/// until a majority has its state.
const NEW_TERM_NS: u64 = 100 * MS;
/// Between two notices where the log ends and what time it is.
const POSITION_NS: u64 = 100 * MS;
/// So long an only voter waits at its start for a standby that says how far it was.
const STANDBYS_NS_MAX: u64 = 1_000 * MS;
/// A group without a leader for longer may need an operator …
const LEADERLESS_NS: u64 = 3_000 * MS;
/// … who is told so in these intervals.
const WARNING_PERIOD_NS: u64 = 30_000 * MS;

/// See the module.
#[derive(Debug)]
pub struct HealthMonitor {
    node: NodeId,
    pub peer_reports: PeerReports,
    pub time: ClusterTime,
    health_check: HealthCheck,
    trail: Arc<DigestHistory>,
    pub status: Arc<Status>,
    platform: SharedPlatform,
    checked_ns: u64,
    digest_sent_ns: u64,
    /// The last batch whose digest was told.
    digest_sent_index: u64,
    position_sent_ns: u64,
    /// The random number of this start, and whether a majority has stored it.
    start: u64,
    is_start_known: bool,
    begun_ns: u64,
    /// The newest term with a leader, and since when this node knows it.
    term: u64,
    term_ns: u64,
    verdict: Verdict,
    /// When this node last knew a leader.
    led_ns: u64,
    warn_ns: u64,
    /// This node waits before a record which most others have applied, perhaps without it. Then: where the log of one of these ended after that.
    held_end: Option<u64>,
    /// As they were at the last look.
    voters: Vec<NodeId>,
    /// What a promotion of this node would lose depends on it.
    pub furthest: Option<LogReport>,
    /// When another voter has last told where its log ends.
    pub voter_report_ns: Option<u64>,
}

/// What a watch is made of.
#[derive(Debug)]
pub struct MonitorParts {
    pub node: NodeId,
    pub peer_reports: Vec<NodeId>,
    /// The random number of this start.
    pub start: u64,
    pub election_timeout_ns: u64,
    pub time: ClusterTime,
    pub trail: Arc<DigestHistory>,
    pub status: Arc<Status>,
    pub platform: SharedPlatform,
}

impl HealthMonitor {
    pub fn new(parts: MonitorParts, now: Now) -> Self {
        Self {
            node: parts.node,
            peer_reports: PeerReports::new(parts.peer_reports.into_iter()),
            time: parts.time,
            health_check: HealthCheck::new(parts.election_timeout_ns, now.monotonic_ns),
            trail: parts.trail,
            status: parts.status,
            platform: parts.platform,
            checked_ns: 0,
            digest_sent_ns: 0,
            digest_sent_index: 0,
            position_sent_ns: 0,
            start: parts.start,
            is_start_known: false,
            begun_ns: now.monotonic_ns,
            term: 0,
            term_ns: 0,
            verdict: Verdict::Same,
            led_ns: now.monotonic_ns,
            warn_ns: 0,
            held_end: None,
            voters: Vec::new(),
            furthest: None,
            voter_report_ns: None,
        }
    }

    /// What a member has said, or that its connection is another one now.
    pub fn handle(&mut self, reported: &PeerEvent) {
        match *reported {
            PeerEvent::Connection(node) => {
                self.peer_reports.forget(node);
                self.time.forget(node);
                // It hears at once where this node is.
                (self.digest_sent_index, self.position_sent_ns) = (0, 0);
            }
            PeerEvent::Control(from, ControlMessage::LogReport(position)) => {
                self.check_held(from, &position);
                if self.voters.contains(&from) {
                    self.voter_report_ns = Some(self.platform.monotonic_ns());
                }
                self.peer_reports.handle_position(from, position);
                let known = self.furthest.map(|furthest| furthest.order());
                if known.is_none_or(|known| position.order() >= known) {
                    self.furthest = Some(position);
                }
            }
            PeerEvent::Control(from, ControlMessage::Clock(report)) => {
                let sequences = self.status.leading().is_some();
                self.time.handle_report(from, report, sequences);
            }
            PeerEvent::Control(from, ControlMessage::State(state)) => {
                self.peer_reports.handle_state(from, state);
                // A new leader waits for it.
                self.checked_ns = 0;
            }
            PeerEvent::Control(from, ControlMessage::Unreached(nodes)) => {
                self.peer_reports.handle_unreached(from, nodes)
            }
            PeerEvent::Control(from, ControlMessage::Copied(copied)) => {
                self.peer_reports.handle_copied(from, copied)
            }
            PeerEvent::Control(..) | PeerEvent::FenceAcknowledged(_) => {}
        }
    }

    /// The others may have left the record out before which this node waits, at an operator's word. That word is in a later batch, which each of
    /// them had before it applied anything. So this node first gets all that one of them has now.
    fn check_held(&mut self, from: NodeId, position: &LogReport) {
        if self.held_end.is_none()
            && let Some(held) = self.status.held_index()
            && self.peer_reports.have_applied(&self.voters, held.0)
            && self.peer_reports.has_applied(from, held.0)
        {
            self.held_end = Some(position.last);
        }
    }

    /// Whether an older state of this node's disk would be noticed from now on. Until then it neither votes nor counts.
    pub fn is_start_known(&mut self, now: Now, members: &Membership) -> bool {
        if self.is_start_known {
            return true;
        }
        let voters = members.voters.as_slice();
        self.is_start_known = match voters == [self.node] && members.nodes().len() > 1 {
            // Nobody else votes, but a standby knows how far this node was. If all of them are away, it goes on without them.
            true => {
                let waited_ns = now.monotonic_ns.saturating_sub(self.begun_ns);
                self.peer_reports.any_knows_start(self.start) || waited_ns > STANDBYS_NS_MAX
            }
            false => self.peer_reports.know_start(voters, self.start),
        };
        self.is_start_known
    }

    /// The others hear at once what this node has stored of them.
    pub fn report_soon(&mut self) {
        self.position_sent_ns = 0;
    }

    /// Whether it is time to look again.
    pub fn is_due(&self, now: Now) -> bool {
        now.monotonic_ns.saturating_sub(self.checked_ns) >= CHECK_NS
    }

    /// Judges state and health. `is_bootstrapping`: this node has not met all voters. `is_joining`: because it has no place in the group
    /// yet. `is_refused`: other nodes do not talk to it.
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
        self.peer_reports.compare(&self.trail, applied);
        let confirmed = self.peer_reports.confirmed_index(voters, applied);
        self.status.set_confirmed_index(confirmed);
        if self
            .held_end
            .is_some_and(|end| self.status.commit_index().0 >= end)
        {
            self.status.permit_held();
        }
        self.check_divergence(voters)?;
        let (published, durable) = log.positions();
        let is_start_known = self.is_start_known(now, log.raft.membership());
        if is_start_known {
            let (leads, log_ns) = (log.raft.is_leader(), log.last_tail().timestamp);
            // In a site switch, the new voters may not know of their votes yet. Then only the old ones can establish cluster time.
            let leaving = log.raft.membership().leaving_voters;
            let is_leaving = leaving.contains(self.node) && !voters.contains(&self.node);
            let quorum_of = if is_leaving {
                leaving.as_slice()
            } else {
                voters
            };
            self.time.check(self.node, quorum_of, leads, log_ns);
        }
        let health = self.health_check.check(&Sample {
            now_ns: now.monotonic_ns,
            committed: self.status.commit_index().0,
            applied,
            applied_by_peer: self.peer_reports.applied_max(),
            engine_progress: self.status.engine_progress(),
            published,
            durable,
            disk_is_full: self.status.is_disk_full(),
            // Until its start is known, the node counts for nothing anyway.
            clock_is_wrong: is_start_known && self.time.is_skewed(),
            // A restricted node can win a unanimous election although no peer has stored its start.
            lacks_cluster_time: (is_start_known || log.raft.is_recovering())
                && !self.time.is_known(),
            is_bootstrapping: !is_joining && (is_bootstrapping || !is_start_known),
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

    fn check_divergence(&mut self, voters: &[NodeId]) -> Result<(), Fatal> {
        let verdict = self.peer_reports.verdict(voters);
        if verdict != self.verdict {
            self.verdict = verdict;
            let must_be_silent = matches!(verdict, Verdict::Undecided | Verdict::InMinority);
            // Before anything else: an answer that was wrong cannot be taken back.
            self.status.set_silent(must_be_silent);
            self.log_verdict();
        }
        // The report names the batch, so it waits for the search.
        if verdict != Verdict::InMinority || self.peer_reports.is_searching() {
            return Ok(());
        }
        let (same, other) = self.peer_reports.diverged().unwrap_or_default();
        let what = format!(
            "the state of node {} differs from that of a majority of the group: it was the same after batch {same}, and \
             another one after batch {other}. This node has stopped before it could answer anybody. Keep its journal, and \
             report this; a start applies the log again (docs/cluster.md, \"A node has diverged\")",
            self.node
        );
        Err(Fatal::new(ExitCode::Diverged, what))
    }

    #[cold]
    fn log_verdict(&self) {
        let (same, other) = self.peer_reports.diverged().unwrap_or_default();
        match self.verdict {
            Verdict::Same => tracing::info!("cluster: all states are the same again"),
            Verdict::InMajority => tracing::error!(
                same,
                other,
                "cluster: another node has a state that differs from the majority's after batch `other`; it halts"
            ),
            Verdict::Undecided => tracing::error!(
                same,
                other,
                "cluster: two nodes have different states after batch `other`, and a third one must say who is right; \
                 until then clients get no answer. Start the other nodes"
            ),
            Verdict::InMinority => tracing::error!(
                same,
                other,
                "cluster: this node's state differs from the majority's; it halts"
            ),
        }
    }

    /// Tells the others what is due. `journals`: what this node has on stable storage of them.
    pub fn send_reports(
        &mut self,
        now: Now,
        log: &ReplicatedLog,
        journals: &PeerJournals,
        peers: &mut Peers,
        to: &mut Connections,
    ) {
        let now_ns = now.monotonic_ns;
        if now_ns.saturating_sub(self.position_sent_ns) >= POSITION_NS {
            self.position_sent_ns = now_ns;
            let members = log.raft.membership();
            if !members.is_voter(self.node) {
                let mut unreached = NodeIds::default();
                // Standbys may get their votes together.
                let voters = members.voters.iter().chain(members.standbys.iter());
                let voters = voters.filter(|node| *node != self.node);
                let voters = voters.filter(|voter| journals.get(voter.0).is_none());
                for (slot, voter) in unreached.iter_mut().zip(voters) {
                    *slot = voter.0;
                }
                peers.send_control(to, |_| Some(ControlMessage::Unreached(unreached)));
            }
            if let Some((term, index)) = log.raft.acknowledged() {
                let (term, index) = (term.0, index.0);
                let acknowledged = ControlMessage::Acknowledged(Acknowledged { term, index });
                peers.send_control(to, |_| Some(acknowledged));
            }
            // Before the place, which may make the receiver's start known.
            let clock = ControlMessage::Clock(self.time.report(log.raft.is_leader()));
            peers.send_control(to, |_| Some(clock));
            let position = self.position(log);
            peers.send_control(to, |node| {
                let known_start = journals.start(node.0).id;
                Some(ControlMessage::LogReport(LogReport {
                    known_start,
                    ..position
                }))
            });
        }
        let term = log.raft.term().0;
        if term != self.term && log.raft.leader().is_some() {
            (self.term, self.term_ns) = (term, now_ns);
        }
        let applied = self.status.applied_index().0;
        let period_ns = match self.peer_reports.is_searching() {
            true => CHECK_NS,
            false if applied == self.digest_sent_index => return,
            false if now_ns.saturating_sub(self.term_ns) < NEW_TERM_NS => CHECK_NS,
            false => DIGEST_NS,
        };
        let is_early = now_ns.saturating_sub(self.digest_sent_ns) < period_ns;
        if is_early || self.trail.get(applied).is_none() {
            return;
        }
        (self.digest_sent_ns, self.digest_sent_index) = (now_ns, applied);
        let (peer_reports, trail) = (&mut self.peer_reports, &self.trail);
        peers.send_control(to, |node| peer_reports.state_for(node, trail, applied));
    }

    /// Says why no node leads, and what to do about it.
    fn warn_if_leaderless(
        &mut self,
        now: Now,
        log: &ReplicatedLog,
        is_bootstrapping: bool,
        is_refused: bool,
    ) {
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
        let reported = |node: NodeId| {
            self.peer_reports
                .iter()
                .any(|o| o.node == node && o.position.is_some())
        };
        let away = voters
            .iter()
            .filter(|node| *node != self.node && !reported(*node));
        let away: Vec<_> = away.map(|node| node.to_string()).collect();
        let (away, reached) = (away.join(", "), voters.len() - away.len());
        let own = self.position(log);
        let positions = self
            .peer_reports
            .iter()
            .filter_map(|o| Some((o.node, o.position?)));
        let positions: Vec<_> = [(self.node, own)].into_iter().chain(positions).collect();
        let any_is = |kind| positions.iter().any(|(_, p)| p.restriction == Some(kind));
        let leader = self.peer_reports.leader(log.raft.term().0);
        if is_refused {
            tracing::warn!(
                "cluster: this node has no part in its group, because other nodes refuse it; the lines before say why. The group \
                 may be well without it"
            );
        } else if let Some((told_by, leader)) = leader {
            tracing::warn!(
                leader,
                %told_by,
                "cluster: another node leads, and this one does not reach it: look at the network between them"
            );
        } else if log.raft.health().lacks_cluster_time && own.restriction.is_none() {
            tracing::error!(
                "cluster: this node cannot lead, because no peer has cluster time and {}",
                self.time.why_unknown(own.timestamp)
            );
        } else if !away.is_empty() && any_is(Restriction::TruncatedTail) {
            tracing::error!(
                away,
                "cluster: no leader: a node truncated its log tail at its start, and votes only when all voters are present. Start \
                 the missing voters. If one never returns, see `lockstep cluster status`"
            );
        } else if is_bootstrapping && !away.is_empty() {
            tracing::warn!(
                away,
                "cluster: no node leads yet: at a group's first start each node must meet each other one once; start those that \
                 are away"
            );
        } else if positions
            .iter()
            .any(|(_, position)| position.restriction.is_some())
        {
            let ends: Vec<_> = positions
                .iter()
                .map(|(node, position)| end_text(*node, position))
                .collect();
            tracing::error!(
                "cluster: too many nodes may have forgotten what they confirmed, so the group stands still. {}. If a node that has \
                 forgotten nothing can be started, start it. Otherwise `lockstep cluster recover --accept-loss unknown` goes on with the \
                 longest of these logs",
                ends.join("; ")
            );
        } else {
            tracing::warn!(
                reached,
                voters = voters.len(),
                away,
                "cluster: no node leads"
            );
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
        }
    }
}

fn log_health(before: Health, now: Health) {
    let all = [
        (before.engine_lags, now.engine_lags, "the engine lags"),
        (
            before.disk_fails,
            now.disk_fails,
            "the disk hangs, or is nearly full",
        ),
        (
            before.clock_is_wrong,
            now.clock_is_wrong,
            "no quorum agrees with the host's clock",
        ),
    ];
    for (_, is_so, what) in all.iter().filter(|(before, now, _)| before != now) {
        match is_so {
            true => tracing::warn!("cluster: {what}: this node should not lead"),
            false => tracing::info!("cluster: no longer: {what}"),
        }
    }
}

fn end_text(node: NodeId, position: &LogReport) -> String {
    let time = Timestamp::from_nanosecond(i128::from(position.timestamp)).unwrap_or_default();
    let forgot = match position.restriction.is_some() {
        true => " (may have forgotten more)",
        false => "",
    };
    format!(
        "node {node} ends with record {} of {time:.3}{forgot}",
        position.sequence
    )
}
