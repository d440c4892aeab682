//! Stands in for a poison record: one that an operator has skipped because applying it aborts the
//! process.
//!
//! The operator's command is a later record, where it changes nothing and only documents who
//! skipped the record and why. A replay applies the same kind of record instead of the poison
//! record.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::risk::EntryState;
use lockstep_record::command::ArchivedSkipRecord;
use lockstep_record::event::{EventSink, Refusal, RejectReason};
use lockstep_record::{Record, ResumeRefusal, SessionId};

impl StateMachine {
    /// When it stands in for the poison record, rejects the client's request and disables order
    /// entry for that session. Otherwise the participant could resend the order and abort the
    /// process again.
    pub(crate) fn skip_record<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSkipRecord,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let skipped = body.sequence.to_native();
        if skipped > self.applied.sequence.0 {
            return Err(Refusal::Undefined);
        }
        let session = SessionId(body.session.to_native());
        if skipped < self.applied.sequence.0 {
            return Ok(());
        }
        // A gateway's count of requests, and the messages that any client has received, may include the poison record.
        self.sessions.void_tokens(ResumeRefusal::RecordSkipped);
        if self.sessions.find(session).is_none() {
            return Ok(());
        }
        let entry = &mut self.sessions.get_mut(session).entry;
        if *entry == EntryState::Enabled {
            *entry = EntryState::Disabled;
        }
        let mut options = Options::NONE;
        options.user_ref_idx = body.user_ref_idx;
        let number = body.user_ref_num.to_native();
        if number != 0 && self.day.open && self.consume_number(session, number, &options) {
            let reason = RejectReason::ProcessingError;
            self.reject_request(session, number, &options, reason, out);
        }
        Ok(())
    }
}
