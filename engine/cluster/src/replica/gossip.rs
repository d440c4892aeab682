//! Control messages between peers: addresses, capabilities, the login cache, the loss term and the list of fenced nodes.

use super::{FAREWELL_NS, GroupConsensus};
use crate::fencing::fenced_nodes::{CutOffNode, Knows};
use crate::fencing::timeline::History;
use crate::protocol::control::{Notice, Place, ToldAddress};
use crate::protocol::members;
use crate::transport::{Callbacks, Heard, PEERS_MAX};
use lockstep_net::Driver;
use lockstep_raft::{NodeId, Restriction};
use lockstep_record::command::ReportMember;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};

impl<D: Driver> GroupConsensus<D> {
    /// A node that has just connected does not know this node's program, nor whose password was right.
    fn introduce(&mut self, node: NodeId) {
        let connections = self.driver.connections();
        let report = Notice::Report(ReportMember {
            node: 0,
            ..self.report
        });
        let to_it = |other| (other == node).then_some(report);
        self.peers.notify(connections, to_it);
        for proof in self.logins.all() {
            let to_it = |other| (other == node).then_some(Notice::Proof(proof));
            self.peers.notify(connections, to_it);
        }
    }

    fn respond_to_ping(&mut self, node: NodeId, number: u64) {
        let place = Notice::Place(Place {
            known_start: self.stored.journals.start(node.0).id,
            ..self.watch.place(&self.core)
        });
        let connections = self.driver.connections();
        for notice in [place, Notice::Pong(number)] {
            self.peers
                .notify(connections, |to| (to == node).then_some(notice));
        }
    }

    /// Sends the loss term to all peers, if a loss was ever possible.
    pub(super) fn send_loss_term(&mut self) {
        let term = self.peers.loss_term;
        let notice = (term != 0).then_some(Notice::LossTerm(term));
        self.peers.notify(self.driver.connections(), |_| notice);
    }

    /// Tells where all members are, as far as this node knows. `to`: one of them, or all.
    fn tell_addresses(&mut self, to: Option<NodeId>) {
        let connections = self.driver.connections();
        for known in self.status.addresses.all() {
            let notice = Notice::Address((&known).into());
            self.peers.notify(connections, |node| {
                to.is_none_or(|to| to == node).then_some(notice)
            });
        }
    }

    pub(super) fn learn_address(&mut self, told: ToldAddress) {
        let node = NodeId(told.node);
        if !self.core.member.membership().is_member(node) {
            self.early_addresses.retain(|early| early.node != told.node);
            if self.early_addresses.len() < PEERS_MAX {
                self.early_addresses.push(told);
            }
        } else if node != self.node && self.status.addresses.learn(told.into()) {
            self.peers.set_address(node, told.link);
            self.look_at_cut_off();
            self.tell_addresses(None);
        }
    }

    /// Tells which nodes were cut off. `to`: one of the members, or all.
    pub(super) fn introduce_cut_off(&mut self, to: Option<NodeId>) {
        let connections = self.driver.connections();
        let lineage = self.core.member.membership().lineage;
        for known in self.cut_off.valid(lineage) {
            self.peers.notify(connections, |node| {
                let is_told = to.is_none_or(|to| to == node);
                is_told.then_some(Notice::CutOff(*known))
            });
        }
    }

    /// Whom this node tells that the group has gone on without them. An address that a member has now is left in peace.
    pub(super) fn look_at_cut_off(&mut self) {
        let lineage = self.core.member.membership().lineage;
        let known = self.status.addresses.all();
        let members = known.iter().map(|known| (NodeId(known.node), known.link));
        let members: Vec<_> = members
            .filter(|(node, _)| members::is_member(&self.group, *node))
            .collect();
        let has_moved_in =
            |known: &CutOffNode| members.iter().any(|(_, address)| *address == known.address);
        // Also one that an operator has taken off the list: it may come back against all expectation.
        let mut waiting = self.cut_off.valid(lineage).collect::<Vec<_>>();
        waiting.retain(|known| known.address.port() != 0 && !has_moved_in(known));
        let waiting = waiting.iter().map(|known| (known.node, known.address));
        let waiting: Vec<_> = waiting.collect();
        self.peers.set_cut_off(&waiting);
        self.peers.set_member_addresses(members);
    }

    /// Counts the records since the last promotion, as far as this node has them.
    pub(super) fn weigh_history(&mut self) {
        let lineage = self.core.member.membership().lineage;
        if lineage == 0 {
            return;
        }
        let own = self.core.last_tail().next_sequence.saturating_sub(1);
        let others = self.watch.others.iter().filter_map(|other| other.place);
        let last = others.map(|place| place.sequence).fold(own, u64::max);
        let records = last.saturating_sub(self.cut_off.since(lineage));
        let history = History::new(lineage, records);
        self.peers.set_digits(history.digits);
    }

    /// There is news of nodes that were cut off: it is stored, and the others hear it.
    pub(super) fn tell_cut_off(&mut self, news: &CutOffNode) {
        self.nothing_to_store = None;
        self.look_at_cut_off();
        let connections = self.driver.connections();
        self.peers
            .notify(connections, |_| Some(Notice::CutOff(*news)));
    }

    /// This node has heard that the group has gone on without it. From now on it only tells the other nodes of its site, because some of them may
    /// be out of reach of the new group. Then it ends.
    pub(super) fn say_farewell(&mut self, by: History, now: Now) -> Result<usize, Fatal> {
        let is_first = self.farewell_until_ns.is_none();
        if is_first {
            // First of all, clients get no more answers.
            self.status.set_silent(true);
            // It is on the disk before the others hear it. The process may be killed meanwhile.
            let _ = self.mark.end(self.node, by);
        }
        let until_ns = now.monotonic_ns + FAREWELL_NS;
        if now.monotonic_ns >= *self.farewell_until_ns.get_or_insert(until_ns) {
            return Err(self.mark.end(self.node, by));
        }
        self.peers.keep_up(&mut self.core, &mut self.driver);
        let work = self.driver.poll(&mut Callbacks {
            peers: &mut self.peers,
            core: &mut self.core,
        });
        let has_company = |heard: &Heard| matches!(heard, Heard::Connection(_));
        if self.peers.take_heard().iter().any(has_company) || is_first {
            let connections = self.driver.connections();
            self.peers
                .notify(connections, |_| Some(Notice::Superseded(by)));
        }
        self.driver.flush();
        Ok(work)
    }

    /// What members have said beside consensus.
    pub(super) fn listen(&mut self) -> Result<(), Fatal> {
        for heard in self.peers.take_heard() {
            match heard {
                Heard::Notice(from, Notice::OtherJournal) => {
                    return Err(lost_journal(self.node, from));
                }
                Heard::Notice(node, Notice::AcceptLoss) => {
                    tracing::warn!(%node, "cluster: an operator accepts the loss of what this node may have forgotten");
                    self.core.member.accept_loss();
                }
                Heard::Notice(node, Notice::Ping(number)) => self.respond_to_ping(node, number),
                Heard::Notice(node, Notice::Pong(number)) => self.peers.handle_pong(node, number),
                Heard::Notice(_, Notice::LossTerm(_)) => self.send_loss_term(),
                Heard::Notice(_, Notice::Proof(proof)) => self.logins.handle(proof),
                Heard::Notice(node, Notice::Report(report)) => self.peers.set_report(node, report),
                Heard::Connection(node) => {
                    self.send_loss_term();
                    self.watch.handle(&heard);
                    self.core.limit_uncommitted(self.peers.shortest_ring());
                    self.introduce(node);
                    self.introduce_cut_off(Some(node));
                    self.tell_addresses(Some(node));
                }
                Heard::Notice(from, Notice::Audit(fragment)) => {
                    self.status.audit.handle_fragment(from.0, &fragment);
                }
                Heard::Notice(_, Notice::Address(told)) => self.learn_address(told),
                Heard::Notice(_, Notice::CutOff(told)) => {
                    if self.cut_off.learn(told) {
                        self.tell_cut_off(&told);
                    }
                    // An operator has brought it back: it is this node now.
                    if self.was == Some(told.node)
                        && let Some(news) = self.cut_off.note(told.node, Knows::Settled)
                    {
                        self.tell_cut_off(&news);
                    }
                }
                Heard::Notice(node, Notice::Superseded(by)) => {
                    tracing::warn!(%node, "cluster: a node of this site has heard that the group has gone on without it");
                    self.peers.handle_superseded(by);
                }
                Heard::Told(node) => {
                    if let Some(news) = self.cut_off.note(node, Knows::Told) {
                        self.tell_cut_off(&news);
                    }
                }
                heard => {
                    if let Heard::Notice(node, Notice::Place(place)) = heard
                        && place.restriction != Some(Restriction::DataLoss)
                    {
                        self.peers.rely_on(node);
                    }
                    self.watch.handle(&heard);
                }
            }
        }
        Ok(())
    }
}

fn lost_journal(node: NodeId, from: NodeId) -> Fatal {
    let what = format!(
        "node {from} knows node {node} by another journal. That one is lost, or lies elsewhere, and with it the votes and \
         confirmations of this node: it cannot come back under its old number. Put the old journal back; or bring this \
         machine in under a new number, with `lockstep cluster replace {node}` on the leader (docs/cluster.md, \"A node has \
         lost its disk\")"
    );
    Fatal::new(ExitCode::OtherJournal, what)
}
