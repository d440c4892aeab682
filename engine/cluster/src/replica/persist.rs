//! Keeps the hard state on disk up to date: term, vote, restriction, membership, and the peers' journals and
//! incarnations.
//!
//! **Invariant:** one write is in flight at a time, and no peer sees a term, vote or timeline before it is on disk.

use super::Replica;
use super::parts::PersistInputs;
use crate::protocol::members;
use crate::replication::hard_state::PersistentState;
use lockstep_journal::directory::{Acknowledged, PeerJournals};
use lockstep_net::Driver;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_raft::HardState;
use lockstep_runtime::fatal::Fatal;

impl<D: Driver> Replica<D> {
    /// Handles a finished write, and requests the next one if anything has changed.
    pub(super) fn persist(&mut self) -> Result<(), Fatal> {
        if let Some(stored) = self.persistence.writer.poll() {
            self.handle_persisted_state(stored.map_err(|e| storage_fatal(&e))?);
        }
        if self.persistence.writer.is_waiting() {
            return Ok(());
        }
        let next = self.log.raft.poll_hard_state();
        let changed_at = self.log.raft.membership_index().0;
        if changed_at > self.membership.current.index {
            self.adopt_membership(changed_at);
        }
        let raft = &mut self.log.raft;
        let stored = &self.persistence.stored;
        raft.set_acks_from_memory(stored.has_unsynced_acks);
        let membership_index = self.membership.current.index;
        let inputs = PersistInputs {
            peer_set_version: self.peers.peer_set_version(),
            address_revision: self.addresses.revision(),
            retired_keys_version: self.peers.retired_keys_version(),
            membership_index,
            is_membership_synced: raft.stored_index().0 >= membership_index,
            restriction: raft.restriction(),
            awaits_voters: raft.doubts_its_disk(),
            has_unsynced_acks: raft.has_unsynced_acks(),
            loss_term: self.peers.loss_term,
            acknowledged: self.persistence.acknowledged,
        };
        // The fast path: the full comparison would take a good part of each duty cycle.
        if next.is_none() && self.persistence.clean_inputs == Some(inputs) {
            return Ok(());
        }
        let state = self.state_to_store(next, &inputs);
        assert!(state.loss_term >= stored.loss_term, "the loss term decreased");
        assert!(
            state.membership == stored.membership || state.membership.index <= self.log.raft.stored_index().0,
            "a membership would be stored before its batch"
        );
        if next.is_some() || state != *stored {
            self.persistence.writer.send(state);
        } else {
            self.persistence.clean_inputs = Some(inputs);
        }
        Ok(())
    }

    /// Takes how far this node and its peers have acknowledged the log, for the next write.
    pub(super) fn checkpoint(&mut self) {
        self.peers.checkpoint_acknowledged();
        // A crash undoes a promotion that is not stored yet, and truncates its batches.
        if let Some((term, index)) = self.log.raft.acknowledged()
            && self.lifecycle.may_commit()
        {
            assert!(index <= self.log.raft.last_index(), "batch {index} is acknowledged, but not in the log");
            assert!(term <= self.log.raft.term(), "batch {index} is of term {term}, which has not begun");
            // After a start, the commit index may be behind what the last run has stored.
            let acknowledged = &mut self.persistence.acknowledged;
            *acknowledged = Acknowledged { term: term.0, index: index.0 }.max(*acknowledged);
        }
    }

    fn handle_persisted_state(&mut self, stored: PersistentState) {
        if stored.journals != self.persistence.stored.journals {
            self.health.report_soon();
        }
        let has_new_fences = stored.fenced != self.persistence.stored.fenced;
        let has_new_members = stored.membership != self.persistence.stored.membership;
        self.persistence.stored = stored;
        self.persistence.clean_inputs = None;
        let timeline = stored.membership.timeline_id;
        if self.lifecycle.promotion().is_some_and(|promotion| promotion.timeline_id == timeline) {
            self.lifecycle.finish_promotion(timeline);
        }
        let is_promoting = self.lifecycle.promotion().is_some();
        if !is_promoting && members::has_timeline(&stored.membership, self.node) {
            self.peers.set_timeline(timeline);
        }
        assert_eq!(self.peers.is_isolated(), is_promoting, "a node is isolated exactly while it is promoted");
        self.log.raft.handle_hard_state_stored(stored.hard_state);
        if has_new_fences || has_new_members {
            self.update_routes();
        }
    }

    /// The index of the batch with the newest membership. Raft knows only the changes since this node's start.
    pub(super) fn newest_membership_index(&self) -> u64 {
        self.membership.current.index.max(self.log.raft.membership_index().0)
    }

    /// Puts the membership into effect that Raft has committed in batch `index`.
    #[cold]
    fn adopt_membership(&mut self, index: u64) {
        assert!(index <= self.log.raft.last_index().0, "the membership of batch {index} is not in the log");
        self.membership.current = members::to_stored(index, self.log.raft.membership());
        self.peers.set_membership(self.membership.current);
        self.update_routes();
        // A node that has just joined may have missed the list.
        self.send_fenced_nodes(None);
    }

    /// What the disk should have now. `next`: term and vote, if they have changed.
    fn state_to_store(&self, next: Option<HardState>, inputs: &PersistInputs) -> PersistentState {
        let current = &self.membership.current;
        let stored = &self.persistence.stored;
        let journals = *self.peers.journals();
        let is_stable = if current.index == 0 {
            // Until a bootstrapping node has reached all voters, its configuration may still turn out to be wrong. A
            // joining node learns the membership from the log.
            self.membership.may_bootstrap && self.peers.peer_membership_index() == 0 && self.knows_all_voters(&journals)
        } else {
            // A membership ahead of the log would survive a power loss without its batch, and hide later ones at lower
            // indices.
            inputs.is_membership_synced
        };
        // A node does not store its own removal, so that it can detect at its next start that it
        // was a member.
        let has_left = members::is_member(&stored.membership, self.node) && !members::is_member(current, self.node);
        let membership = if is_stable && !has_left { *current } else { stored.membership };
        // A crash undoes a promotion whose membership is not stored, so the restriction must outlast it.
        let promotion = self.lifecycle.promotion();
        let restriction = if promotion.is_some_and(|promotion| promotion.timeline_id != membership.timeline_id) {
            stored.restriction
        } else {
            inputs.restriction
        };
        PersistentState {
            hard_state: next.unwrap_or(stored.hard_state),
            restriction,
            awaits_voters: inputs.awaits_voters,
            has_unsynced_acks: inputs.has_unsynced_acks,
            loss_term: inputs.loss_term,
            acknowledged: inputs.acknowledged,
            journals,
            fenced: self.fencing.nodes,
            address_revision: inputs.address_revision,
            retired_keys_version: inputs.retired_keys_version,
            membership,
        }
    }

    /// Whether this node has yet to store who the voters are, or the journal of one of them. Only they can detect that
    /// it once had another journal. No peer relies on a node without a vote.
    pub(super) fn is_bootstrapping(&self) -> bool {
        let membership = self.log.raft.membership();
        let stored = &self.persistence.stored;
        if membership.voters.as_slice() == [self.node] {
            return false;
        }
        members::of_stored(&stored.membership).is_none()
            || membership.is_voter(self.node) && !self.knows_all_voters(&stored.journals)
    }

    /// A voter that is leaving counts only in the quorum of the old voters, so it need not know the new ones.
    fn knows_all_voters(&self, journals: &PeerJournals) -> bool {
        let voters = self.log.raft.membership().voters_for(self.node);
        voters.iter().all(|voter| voter == self.node || journals.get(voter.0).is_some())
    }
}
