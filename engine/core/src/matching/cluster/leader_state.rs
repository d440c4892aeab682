//! Records the state that the next leader needs: see [`LeaderState`].

use crate::matching::reports::outbox::Outbox;
use crate::state::cluster::leader_state::LeaderState;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedHandover;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Record, Timestamp};

impl StateMachine {
    pub(crate) fn set_leader_state<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedHandover,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let closes_at = Timestamp(body.closes_at.to_native());
        if closes_at != Timestamp(0) && !self.day.open {
            return Err(Refusal::NoDay);
        }
        self.leader_state = LeaderState { term: self.applied.term, until: Timestamp(0), closes_at };
        Ok(())
    }

    /// Ends a term; call it before the position advances to the next one. If clients were served in
    /// this term, records the time of its last batch.
    pub(crate) fn end_term(&mut self) {
        let leader_state = &mut self.leader_state;
        if *leader_state != LeaderState::default() && leader_state.term == self.applied.term {
            leader_state.until = self.applied.timestamp;
        }
    }
}
