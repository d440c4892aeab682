//! Moves the votes to the site of a named node (`cluster switch-site`).
//!
//! **Invariant:** a request only moves the cluster towards its target, so repeating it after an unknown outcome is safe
//! on any node.

use super::Replica;
use crate::membership::change::{SwitchProgress, SwitchRequest, is_healthy};
use crate::transport::probe::Contact;
use lockstep_net::Driver;
use lockstep_raft::{ChangeRefused, MembershipChange, NodeId};

impl<D: Driver> Replica<D> {
    pub(super) fn switch_site(&mut self, request: SwitchRequest) -> Result<SwitchProgress, ChangeRefused> {
        let raft = &self.log.raft;
        let to = request.to;
        let membership = *raft.membership();
        let latest = raft.pending_membership().unwrap_or(membership);
        if latest.voters.contains(to) {
            let has_moved = membership.voters.contains(to) && !membership.leaving_stay && raft.has_commit_in_term();
            let leader = raft.leader().filter(|leader| has_moved && membership.voters.contains(*leader));
            return Ok(leader.map_or(SwitchProgress::Changing, |leader| SwitchProgress::Done {
                leader,
                voters: membership.voters,
                policy: membership.policy,
            }));
        }
        if !request.may_begin {
            return Err(ChangeRefused::NotLeader);
        }
        match self.check_switch() {
            // The change in progress may be the same one, from an earlier request. A standby that has just joined
            // reports within moments that it is healthy and has reached the others.
            Err(
                why @ (ChangeRefused::InProgress
                | ChangeRefused::NotCaughtUp(_)
                | ChangeRefused::NotReached { .. }
                | ChangeRefused::NoneHealthy),
            ) => return Ok(SwitchProgress::Waiting(self.cause_of(why))),
            checked => checked?,
        }
        if !membership.standbys.contains(to) {
            return Err(ChangeRefused::NotStandby(to));
        }
        // No short circuit: all standbys are pinged at the same time.
        let standbys = membership.standbys.iter();
        let waiting = standbys.fold(None, |first, node| first.or(self.check_standby(node, &request).err()));
        if let Some(why) = waiting {
            return Ok(SwitchProgress::Waiting(why));
        }
        self.log.change_members(MembershipChange::SwitchSite)?;
        Ok(SwitchProgress::Begun)
    }

    /// The first entry of the change needs the standbys for every later commit. If they are gone, healthy voters stop.
    fn check_standby(&mut self, node: NodeId, request: &SwitchRequest) -> Result<(), ChangeRefused> {
        if self.peers.probe(node, request.since_ns, &mut self.driver) != Contact::Responded {
            return Err(ChangeRefused::Unresponsive(node));
        }
        let other = self.health.peer_reports.iter().find(|other| other.node == node);
        match other.and_then(|other| other.position) {
            Some(position) if position.last >= request.committed.0 => Ok(()),
            _ => Err(ChangeRefused::NotCaughtUp(node)),
        }
    }

    /// Whether a site switch could begin now. Standbys that have not reached each other would not
    /// count as voters.
    fn check_switch(&self) -> Result<(), ChangeRefused> {
        let standbys = self.log.propose_change(MembershipChange::SwitchSite)?.voters;
        if let Some(node) = standbys.iter().find(|node| !self.peers.is_up(*node)) {
            return Err(ChangeRefused::Unresponsive(node));
        }
        for new in standbys.iter().filter(|_| standbys.len() > 1) {
            let unreached = self.health.peer_reports.unreached(new);
            let unreached = unreached.ok_or(ChangeRefused::NotCaughtUp(new))?;
            if let Some(missing) = standbys.iter().find(|node| unreached.contains(&node.0)) {
                return Err(ChangeRefused::NotReached { new, missing });
            }
        }
        // One standby must be healthy: otherwise a skewed clock, for example, would become the
        // venue's.
        let peers = self.log.raft.status().peers;
        if standbys.iter().any(|standby| is_healthy(&peers, standby)) {
            Ok(())
        } else {
            Err(ChangeRefused::NoneHealthy)
        }
    }

    /// Why a site switch would be refused now. `None` unless this node is the leader.
    pub(super) fn switch_refused(&self) -> Option<ChangeRefused> {
        let raft = &self.log.raft;
        let has_standby = raft.is_leader() && !raft.membership().standbys.is_empty();
        has_standby.then(|| self.check_switch().err()).flatten().map(|why| self.cause_of(why))
    }

    /// What to tell the operator: a standby that is down has not caught up either, but waiting does not help.
    fn cause_of(&self, why: ChangeRefused) -> ChangeRefused {
        match why {
            ChangeRefused::NotCaughtUp(node) if !self.peers.is_up(node) => ChangeRefused::Unresponsive(node),
            other => other,
        }
    }
}
