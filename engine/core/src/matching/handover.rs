//! Records the state that the next leader needs: see [`Handover`].

use crate::matching::outbox::Outbox;
use crate::state::handover::Handover;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedHandover;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Record, Timestamp};

impl StateMachine {
    pub(crate) fn set_handover<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedHandover,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let closes_at = Timestamp(body.closes_at.to_native());
        if closes_at != Timestamp(0) && !self.day.open {
            return Err(Refusal::NoDay);
        }
        self.handover = Handover { term: self.position.term, until: Timestamp(0), closes_at };
        Ok(())
    }

    /// Ends a term; call it before the position advances to the next one. If clients were served in
    /// this term, records the time of its last batch.
    pub(crate) fn end_term(&mut self) {
        let handover = &mut self.handover;
        if *handover != Handover::default() && handover.term == self.position.term {
            handover.until = self.position.timestamp;
        }
    }
}
