//! Account Query: returns the next user reference number that a client may use.

use crate::rules::options::Options;
use crate::rules::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::session::owner;
use lockstep_record::SessionId;
use lockstep_record::command::ArchivedAccountQuery;
use lockstep_record::event::{AccountQueryResponse, Event, EventSink, UserRef};

impl StateMachine {
    pub(crate) fn account_query<S: EventSink>(
        &mut self,
        session: SessionId,
        _: &ArchivedAccountQuery,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let index = options.user_ref_idx;
        // 0 when the channel has used the highest number.
        let number = self
            .sessions
            .last_number(owner(session, index))
            .wrapping_add(1);
        let response = AccountQueryResponse {
            next: UserRef { number, index },
        };
        out.deliver(
            &mut self.sessions,
            session,
            Event::AccountQueryResponse(&response),
        );
    }
}
