//! Executes admin requests: status, membership changes, forced recovery and forced promotion.

use super::GroupConsensus;
use crate::admin::{Answer, GroupStatus, Question};
use crate::fencing::fenced_nodes::{CutOffNode, Knows};
use crate::fencing::timeline;
use crate::membership::change::{self, Progress, is_fit};
use crate::membership::loss::{self, LossExceeded, LossRefused, Outlook};
use crate::membership::promotion::{Demand, Known, Promotion, PromotionRefused};
use crate::protocol::control::Notice;
use crate::protocol::members;
use crate::replication::log::Lag;
use crate::transport::probe::Contact;
use lockstep_api::admin::protocol::AcceptedLoss;
use lockstep_net::Driver;
use lockstep_raft::{ChangeRefused, MembershipChange, NodeId, PeerStatus, Term};
use lockstep_runtime::agent::Now;

/// A standby that lacks records for longer does not keep up.
const LAG_MS_MAX: u64 = 1_000;

impl<D: Driver> GroupConsensus<D> {
    /// Too many nodes may have forgotten what they confirmed. An operator says that the group goes on with what is left.
    fn accept_loss(&mut self, accepted: AcceptedLoss, now: Now) -> Result<(), LossRefused> {
        loss::check_recovery(&self.watch, &self.core)?;
        let known = self.known(now);
        LossExceeded::check(accepted, &known.outlook())?;
        tracing::warn!(
            "cluster: an operator accepts the loss of what this group may have forgotten"
        );
        // A quorum is connected, so one of these nodes has seen the term of the last leader.
        let terms = known.connected.iter().map(|(_, place)| place.term);
        let term = terms.fold(self.core.member.term().0, u64::max);
        self.peers.loss_term = self.peers.loss_term.max(term + 1);
        self.send_loss_term();
        self.core.member.accept_loss();
        self.send_audit_entry();
        let connections = self.driver.connections();
        self.peers.notify(connections, |_| Some(Notice::AcceptLoss));
        Ok(())
    }

    /// Leaves the audit record of an accepted command to the next leader, if it is not in the log.
    fn send_audit_entry(&mut self) {
        let connections = self.driver.connections();
        for fragment in self.status.audit.accept(self.core.last_tail().term as u32) {
            self.peers
                .notify(connections, |_| Some(Notice::Audit(fragment)));
        }
    }

    /// Goes on without the others, if an operator may demand it.
    fn promote(&mut self, demand: Demand, now: Now) -> Result<Outlook, PromotionRefused> {
        let contacts = self.probe_members(demand.since_ns);
        let outlook = self.known(now).judge(&self.core, &demand, &contacts)?;
        if demand.only_judge {
            return Ok(outlook);
        }
        let random = self.platform.random_id();
        let random = random.map_err(|_| PromotionRefused::Busy)?;
        let random = u64::from_le_bytes(*random.first_chunk().expect("sixteen bytes"));
        let group = *self.core.member.membership();
        let lineage = timeline::next_lineage(group.lineage, self.platform.wall_ns(), random);
        tracing::warn!(
            after_sequence = outlook.sequence,
            cut_off = demand.cut_off,
            identity = demand.identity,
            lineage,
            "cluster: an operator makes this node go on alone, in a new lineage"
        );
        let known = self.status.addresses.all();
        let address = |node: NodeId| {
            let known = known.iter().find(|known| known.node == node.0);
            known.map(|known| known.link)
        };
        self.cut_off.forget_invalid(group.lineage);
        let begins = (lineage, outlook.sequence);
        if !self.peers.is_drill {
            self.cut_off.add_group(&group, self.node, begins, address);
        }
        self.watch.time.handle_promotion();
        self.peers.begin_lineage(&mut self.driver);
        let id = self.first_lineage.numbered(lineage);
        // In a term below the loss term, the next leader would start another timeline for the same loss.
        let term_min = Term(self.peers.loss_term);
        self.core.go_on_alone(lineage, id, term_min);
        self.promotion = Some(Promotion::new(lineage, demand));
        Ok(outlook)
    }

    /// Probes every other member. A standby or learner counts too: it may have become a voter after this node's log ends. So does a
    /// configured node whose id the log has not used yet: it may have joined since.
    fn probe_members(&mut self, since_ns: u64) -> Vec<(NodeId, Contact)> {
        if self.peers.is_drill {
            return Vec::new();
        }
        let membership = self.core.member.membership();
        let mut nodes = membership.nodes();
        for known in self.status.addresses.all() {
            let node = NodeId(known.node);
            if node > membership.highest_node && node != self.node {
                self.peers.set_address(node, known.link);
                nodes.push(node);
            }
        }
        // A node in state sync runs no consensus yet, and responds to no ping.
        nodes.retain(|node| *node != self.node && self.watch.others.copied(*node).is_none());
        let probe = |node| (node, self.peers.probe(node, since_ns, &mut self.driver));
        nodes.into_iter().map(probe).collect()
    }

    /// Nodes that were cut off and not brought back yet, for people.
    fn cut_off_nodes(&self) -> Vec<CutOffNode> {
        let lineage = self.core.member.membership().lineage;
        let waiting = self.cut_off.valid(lineage);
        let waiting = waiting.filter(|known| known.knows != Knows::Settled);
        waiting.copied().collect()
    }

    /// An operator says that a node which was cut off never comes back. Returns whether there was such a node.
    fn settle(&mut self, node: NodeId) -> bool {
        if !self.core.member.is_leader() || self.core.member.membership().is_member(node) {
            return false;
        }
        let news = self.cut_off.note(node, Knows::Settled);
        if let Some(news) = &news {
            tracing::warn!(%node, "cluster: an operator has taken this node off the list of those that were cut off. If it ever comes back, it is still told");
            self.tell_cut_off(news);
        }
        news.is_some()
    }

    /// Updates the counters that say what the loss of a site would cost now.
    #[cold]
    pub(super) fn look_at_standbys(&mut self, now: Now) {
        self.standbys_ns = now.monotonic_ns;
        let members = *self.core.member.membership();
        let wall_ns = self.platform.wall_ns();
        let (mut ready, mut least) = (0, None);
        if self.core.member.is_leader() {
            let peers = self.core.member.status().peers;
            for (node, lag) in self.lags() {
                let lag_ms = lag.age_ms(wall_ns);
                if members.standbys.contains(node) && self.peers.is_up(node) && is_fit(&peers, node)
                {
                    ready += u64::from(lag_ms <= LAG_MS_MAX);
                    let lag = (lag.records, lag_ms);
                    least = Some(least.map_or(lag, |least: (u64, u64)| least.min(lag)));
                }
            }
        } else if members.standbys.contains(self.node) {
            let outlook = self.known(now).outlook();
            ready = u64::from(self.core.member.health().is_fit());
            least = Some((outlook.lacks, outlook.lacks_ns / 1_000_000));
        }
        let (records, ms) = least.unwrap_or_default();
        self.had_standbys = !members.standbys.is_empty();
        self.standbys.ready.set(ready);
        self.standbys.lacks_records.set(records);
        self.standbys.lacks_ms.set(ms);
    }

    /// What each other member lacks of this leader's log.
    fn lags(&self) -> Vec<(NodeId, Lag)> {
        let own = self.watch.place(&self.core);
        let peers = self.core.member.status().peers;
        let lag = |peer: &PeerStatus| {
            let place = self
                .watch
                .others
                .iter()
                .find(|other| other.node == peer.node);
            let by_place = || {
                let place = place?.place?;
                Some(Lag {
                    records: own.sequence.saturating_sub(place.sequence),
                    since: place.timestamp,
                })
            };
            peer.heard_ns?;
            let lag = self.core.lag_after(peer.buffered).or_else(by_place)?;
            Some((peer.node, lag))
        };
        peers.iter().filter_map(lag).collect()
    }

    /// What this node knows when an operator wants it to go on alone.
    fn known(&self, now: Now) -> Known {
        let is_member = self.is_member_in_log || members::is_member(&self.stored.group, self.node);
        let is_up = |node| self.peers.is_up(node);
        Known::new(&self.watch, &self.core, now, is_member, is_up)
    }

    /// The highest id that any node has had. After a promotion, this node may have met nodes that its log does not name.
    fn highest_number(&self) -> NodeId {
        let cut_off = self.cut_off.iter().map(|known| known.node);
        let met = NodeId(self.peers.journals().highest());
        let logged = self.core.member.membership().highest_node;
        cut_off.fold(met.max(logged), NodeId::max)
    }

    #[cold]
    pub(super) fn answer(&mut self, question: Question, now: Now) -> Answer {
        match question {
            Question::AcceptLoss(accepted) => Answer::AcceptLoss(self.accept_loss(accepted, now)),
            Question::Status => Answer::Status(Box::new(GroupStatus {
                consensus: self.core.member.status(),
                links: self.peers.links(),
                report: self.report,
                place: self.watch.place(&self.core),
                others: self.watch.others.iter().copied().collect(),
                outlook: self.known(now).outlook(),
                lags: self.lags(),
                cut_off: self.cut_off_nodes(),
                switch_refused: self.switch_refused(),
                is_drill: self.peers.is_drill,
                now_ns: now.monotonic_ns,
                silence_ns: self.silence_ns,
            })),
            Question::Transfer(to) => {
                let begun = self.core.member.transfer(to);
                Answer::Transfer(begun.map(|()| self.send_audit_entry()))
            }
            Question::Remove(node) if self.settle(node) => Answer::Remove(Ok(Progress::Done)),
            Question::Remove(node) => {
                let highest = self.highest_number();
                Answer::Remove(change::remove(&mut self.core, self.node, node, highest))
            }
            Question::Promote(demand) => Answer::Promote(self.promote(demand, now)),
            Question::SwitchSite(request) => Answer::SwitchSite(self.switch_site(request)),
            Question::SetPolicy(policy) => {
                let change = MembershipChange::SetPolicy(policy);
                Answer::SetPolicy(self.core.change_members(change))
            }
            Question::CheckPolicy(policy) => {
                let change = MembershipChange::SetPolicy(policy);
                Answer::SetPolicy(self.core.propose_change(change).map(drop))
            }
            Question::Join(_) if self.peers.is_drill => Answer::Join(Err(ChangeRefused::Drill)),
            Question::Join(asked) => {
                let (now_ns, silence_ns) = (now.monotonic_ns, self.silence_ns);
                let highest = self.highest_number();
                let core = &mut self.core;
                let others = &self.watch.others;
                let since = (now_ns, silence_ns);
                let is_lost = asked.old.map_or(Ok(()), |old| {
                    change::check_lost(core, old, self.peers.is_up(old), since)
                });
                Answer::Join(
                    is_lost.and_then(|()| change::advance(core, asked, highest, others, since)),
                )
            }
        }
    }
}
