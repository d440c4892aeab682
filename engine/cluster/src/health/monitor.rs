//! Compares this node with its peers, and decides whether it is healthy and may respond to clients.
//!
//! Nodes exchange their newest state digest, their log position and their clocks as control messages.

use super::check::{Checkup, Seen};
use super::cluster_time::ClusterTime;
use super::peer_reports::{Others, Verdict};
use crate::protocol::control::{Notice, Place};
use crate::replication::log::Core;
use crate::transport::{Heard, Peers};
use jiff::Timestamp;
use lockstep_journal::folder::{Acknowledged, MemberJournals, NodeNumbers};
use lockstep_net::Connections;
use lockstep_pipeline::digests::DigestTrail;
use lockstep_pipeline::status::Status;
use lockstep_raft::{Health, Membership, NodeId, Restriction};
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// Between two looks.
const LOOK_NS: u64 = MS;
/// Between two digests to the same node, unless nothing was applied for longer.
const STATE_NS: u64 = 10 * MS;
/// For this time after a change of the leader, digests are told as soon as batches are applied: the new leader serves nobody
/// until a majority has its state.
const NEW_TERM_NS: u64 = 100 * MS;
/// Between two notices where the log ends and what time it is.
const PLACE_NS: u64 = 100 * MS;
/// So long an only voter waits at its start for a standby that says how far it was.
const STANDBYS_NS_MAX: u64 = 1_000 * MS;
/// A group without a leader for longer may need an operator …
const LEADERLESS_NS: u64 = 3_000 * MS;
/// … who is told so in these intervals.
const COMPLAINT_PERIOD_NS: u64 = 30_000 * MS;

/// See the module.
#[derive(Debug)]
pub struct Watch {
    node: NodeId,
    pub others: Others,
    pub time: ClusterTime,
    checkup: Checkup,
    trail: Arc<DigestTrail>,
    pub status: Arc<Status>,
    platform: SharedPlatform,
    looked_ns: u64,
    state_told_ns: u64,
    /// The last batch whose digest was told.
    told_index: u64,
    place_told_ns: u64,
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
    complain_ns: u64,
    /// This node waits before a record which most others have applied, perhaps without it. Then: where the log of one of these ended after that.
    held_end: Option<u64>,
    /// As they were at the last look.
    voters: Vec<NodeId>,
    /// What a promotion of this node would lose depends on it.
    pub furthest: Option<Place>,
    /// When another voter has last told where its log ends.
    pub voter_heard_ns: Option<u64>,
}

/// What a watch is made of.
#[derive(Debug)]
pub struct WatchParts {
    pub node: NodeId,
    pub others: Vec<NodeId>,
    /// The random number of this start.
    pub start: u64,
    pub election_timeout_ns: u64,
    pub time: ClusterTime,
    pub trail: Arc<DigestTrail>,
    pub status: Arc<Status>,
    pub platform: SharedPlatform,
}

impl Watch {
    pub fn new(parts: WatchParts, now: Now) -> Self {
        Self {
            node: parts.node,
            others: Others::new(parts.others.into_iter()),
            time: parts.time,
            checkup: Checkup::new(parts.election_timeout_ns, now.monotonic_ns),
            trail: parts.trail,
            status: parts.status,
            platform: parts.platform,
            looked_ns: 0,
            state_told_ns: 0,
            told_index: 0,
            place_told_ns: 0,
            start: parts.start,
            is_start_known: false,
            begun_ns: now.monotonic_ns,
            term: 0,
            term_ns: 0,
            verdict: Verdict::Same,
            led_ns: now.monotonic_ns,
            complain_ns: 0,
            held_end: None,
            voters: Vec::new(),
            furthest: None,
            voter_heard_ns: None,
        }
    }

    /// What a member has said, or that its connection is another one now.
    pub fn handle(&mut self, heard: &Heard) {
        match *heard {
            Heard::Connection(node) => {
                self.others.forget(node);
                self.time.forget(node);
                // It hears at once where this node is.
                (self.told_index, self.place_told_ns) = (0, 0);
            }
            Heard::Notice(from, Notice::Place(place)) => {
                self.look_at_held(from, &place);
                if self.voters.contains(&from) {
                    self.voter_heard_ns = Some(self.platform.monotonic_ns());
                }
                self.others.handle_place(from, place);
                let known = self.furthest.map(|furthest| furthest.order());
                if known.is_none_or(|known| place.order() >= known) {
                    self.furthest = Some(place);
                }
            }
            Heard::Notice(from, Notice::Clock(report)) => {
                let sequences = self.status.leading().is_some();
                self.time.handle_report(from, report, sequences);
            }
            Heard::Notice(from, Notice::State(state)) => {
                self.others.handle_state(from, state);
                // A new leader waits for it.
                self.looked_ns = 0;
            }
            Heard::Notice(from, Notice::Unmet(nodes)) => self.others.handle_unmet(from, nodes),
            Heard::Notice(from, Notice::Copied(copied)) => self.others.handle_copied(from, copied),
            Heard::Notice(..) | Heard::Told(_) => {}
        }
    }

    /// The others may have left the record out before which this node waits, at an operator's word. That word is in a later batch, which each of
    /// them had before it applied anything. So this node first gets all that one of them has now.
    fn look_at_held(&mut self, from: NodeId, place: &Place) {
        if self.held_end.is_none()
            && let Some(held) = self.status.held_index()
            && self.others.have_applied(&self.voters, held.0)
            && self.others.has_applied(from, held.0)
        {
            self.held_end = Some(place.last);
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
                self.others.any_knows_start(self.start) || waited_ns > STANDBYS_NS_MAX
            }
            false => self.others.know_start(voters, self.start),
        };
        self.is_start_known
    }

    /// The others hear at once what this node has stored of them.
    pub fn tell_soon(&mut self) {
        self.place_told_ns = 0;
    }

    /// Whether it is time to look again.
    pub fn is_due(&self, now: Now) -> bool {
        now.monotonic_ns.saturating_sub(self.looked_ns) >= LOOK_NS
    }

    /// Judges state and health. `is_new`: this node has not met all voters. `is_joining`: because it has no place in the group
    /// yet. `is_refused`: other nodes do not talk to it.
    pub fn look(
        &mut self,
        now: Now,
        core: &mut Core,
        is_new: bool,
        is_joining: bool,
        is_refused: bool,
    ) -> Result<(), Fatal> {
        self.looked_ns = now.monotonic_ns;
        let applied = self.status.applied_index().0;
        let voters = core.member.membership().voters;
        let voters = voters.as_slice();
        if self.voters != voters {
            self.voters = voters.to_vec();
        }
        self.look_for_leader(now, core, is_new, is_refused);
        self.others.compare(&self.trail, applied);
        let confirmed = self.others.confirmed_index(voters, applied);
        self.status.set_confirmed_index(confirmed);
        if self
            .held_end
            .is_some_and(|end| self.status.commit_index().0 >= end)
        {
            self.status.permit_held();
        }
        self.judge_state(voters)?;
        let (published, durable) = core.positions();
        let is_start_known = self.is_start_known(now, core.member.membership());
        if is_start_known {
            let (leads, log_ns) = (core.member.is_leader(), core.last_tail().timestamp);
            // In a site switch, the new voters may not know of their votes yet. Then only the old ones can establish cluster time.
            let leaving = core.member.membership().leaving_voters;
            let is_leaving = leaving.contains(self.node) && !voters.contains(&self.node);
            let quorum_of = if is_leaving {
                leaving.as_slice()
            } else {
                voters
            };
            self.time.check(self.node, quorum_of, leads, log_ns);
        }
        let health = self.checkup.look(&Seen {
            now_ns: now.monotonic_ns,
            committed: self.status.commit_index().0,
            applied,
            applied_by_peer: self.others.applied_max(),
            engine_progress: self.status.engine_progress(),
            published,
            durable,
            disk_is_full: self.status.is_disk_full(),
            // Until its start is known, the node counts for nothing anyway.
            clock_is_wrong: is_start_known && self.time.is_skewed(),
            // A restricted node can win a unanimous election although no peer has stored its start.
            lacks_cluster_time: (is_start_known || core.member.is_recovering())
                && !self.time.is_known(),
            is_new: !is_joining && (is_new || !is_start_known),
            is_being_filled: is_joining,
            leads: core.member.is_leader(),
        });
        let before = core.member.health();
        if health != before {
            tell_health(before, health);
            core.member.set_health(health);
        }
        Ok(())
    }

    fn judge_state(&mut self, voters: &[NodeId]) -> Result<(), Fatal> {
        let verdict = self.others.verdict(voters);
        if verdict != self.verdict {
            self.verdict = verdict;
            let must_be_silent = matches!(verdict, Verdict::Undecided | Verdict::InMinority);
            // Before anything else: an answer that was wrong cannot be taken back.
            self.status.set_silent(must_be_silent);
            self.tell_verdict();
        }
        // The report names the batch, so it waits for the search.
        if verdict != Verdict::InMinority || self.others.is_searching() {
            return Ok(());
        }
        let (same, other) = self.others.parted().unwrap_or_default();
        let what = format!(
            "the state of node {} differs from that of a majority of the group: it was the same after batch {same}, and \
             another one after batch {other}. This node has stopped before it could answer anybody. Keep its journal, and \
             report this; a start applies the log again (docs/cluster.md, \"A node has another state\")",
            self.node
        );
        Err(Fatal::new(ExitCode::Diverged, what))
    }

    #[cold]
    fn tell_verdict(&self) {
        let (same, other) = self.others.parted().unwrap_or_default();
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
    pub fn tell(
        &mut self,
        now: Now,
        core: &Core,
        journals: &MemberJournals,
        peers: &mut Peers,
        to: &mut Connections,
    ) {
        let now_ns = now.monotonic_ns;
        if now_ns.saturating_sub(self.place_told_ns) >= PLACE_NS {
            self.place_told_ns = now_ns;
            let members = core.member.membership();
            if !members.is_voter(self.node) {
                let mut unmet = NodeNumbers::default();
                // Standbys may get their votes together.
                let voters = members.voters.iter().chain(members.standbys.iter());
                let voters = voters.filter(|node| *node != self.node);
                let voters = voters.filter(|voter| journals.get(voter.0).is_none());
                for (slot, voter) in unmet.iter_mut().zip(voters) {
                    *slot = voter.0;
                }
                peers.notify(to, |_| Some(Notice::Unmet(unmet)));
            }
            if let Some((term, index)) = core.member.acknowledged() {
                let (term, index) = (term.0, index.0);
                let acknowledged = Notice::Acknowledged(Acknowledged { term, index });
                peers.notify(to, |_| Some(acknowledged));
            }
            // Before the place, which may make the receiver's start known.
            let clock = Notice::Clock(self.time.report(core.member.is_leader()));
            peers.notify(to, |_| Some(clock));
            let place = self.place(core);
            peers.notify(to, |node| {
                let known_start = journals.start(node.0).id;
                Some(Notice::Place(Place {
                    known_start,
                    ..place
                }))
            });
        }
        let term = core.member.term().0;
        if term != self.term && core.member.leader().is_some() {
            (self.term, self.term_ns) = (term, now_ns);
        }
        let applied = self.status.applied_index().0;
        let period_ns = match self.others.is_searching() {
            true => LOOK_NS,
            false if applied == self.told_index => return,
            false if now_ns.saturating_sub(self.term_ns) < NEW_TERM_NS => LOOK_NS,
            false => STATE_NS,
        };
        let is_early = now_ns.saturating_sub(self.state_told_ns) < period_ns;
        if is_early || self.trail.get(applied).is_none() {
            return;
        }
        (self.state_told_ns, self.told_index) = (now_ns, applied);
        let (others, trail) = (&mut self.others, &self.trail);
        peers.notify(to, |node| others.state_for(node, trail, applied));
    }

    /// Says why no node leads, and what to do about it.
    fn look_for_leader(&mut self, now: Now, core: &Core, is_new: bool, is_refused: bool) {
        let now_ns = now.monotonic_ns;
        if core.member.leader().is_some() {
            self.led_ns = now_ns;
        }
        let waits = now_ns.saturating_sub(self.led_ns) > LEADERLESS_NS;
        if !waits || now_ns < self.complain_ns {
            return;
        }
        self.complain_ns = now_ns + COMPLAINT_PERIOD_NS;
        let voters = core.member.membership().voters;
        let heard = |node: NodeId| {
            self.others
                .iter()
                .any(|o| o.node == node && o.place.is_some())
        };
        let away = voters
            .iter()
            .filter(|node| *node != self.node && !heard(*node));
        let away: Vec<_> = away.map(|node| node.to_string()).collect();
        let (away, reached) = (away.join(", "), voters.len() - away.len());
        let own = self.place(core);
        let places = self.others.iter().filter_map(|o| Some((o.node, o.place?)));
        let places: Vec<_> = [(self.node, own)].into_iter().chain(places).collect();
        let any_is = |kind| places.iter().any(|(_, p)| p.restriction == Some(kind));
        let leader = self.others.leader(core.member.term().0);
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
        } else if core.member.health().lacks_cluster_time && own.restriction.is_none() {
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
        } else if is_new && !away.is_empty() {
            tracing::warn!(
                away,
                "cluster: no node leads yet: at a group's first start each node must meet each other one once; start those that \
                 are away"
            );
        } else if places.iter().any(|(_, place)| place.restriction.is_some()) {
            let ends: Vec<_> = places
                .iter()
                .map(|(node, place)| end_text(*node, place))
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
    pub fn place(&self, core: &Core) -> Place {
        let tail = core.last_tail();
        Place {
            term: core.member.term().0,
            last: tail.index,
            last_term: tail.term,
            timestamp: tail.timestamp,
            sequence: tail.next_sequence.saturating_sub(1),
            leader: core.member.leader().map_or(0, |leader| leader.0),
            restriction: core.member.restriction(),
            known_start: 0,
        }
    }
}

fn tell_health(before: Health, now: Health) {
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

fn end_text(node: NodeId, place: &Place) -> String {
    let time = Timestamp::from_nanosecond(i128::from(place.timestamp)).unwrap_or_default();
    let forgot = match place.restriction.is_some() {
        true => " (may have forgotten more)",
        false => "",
    };
    format!(
        "node {node} ends with record {} of {time:.3}{forgot}",
        place.sequence
    )
}
