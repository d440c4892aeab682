//! Rejects a request, and marks its order number as used.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::sessions::session::{owner, owner_ref, owner_session};
use lockstep_record::SessionId;
use lockstep_record::event::Event;
use lockstep_record::event::EventSink;
use lockstep_record::event::RejectReason;
use lockstep_record::event::Rejected;

/// Marks a failed check as unlikely, so that the compiler does not load its reason on the path of accepted orders.
#[cold]
#[inline(never)]
pub(crate) fn cold(reason: RejectReason) -> RejectReason {
    reason
}

impl StateMachine {
    /// Sends Rejected. Only this function depends on the feature `reject_reasons`: the checks always name their cause.
    #[cold]
    pub(crate) fn reject<S: EventSink>(
        &mut self,
        owner: u32,
        number: u32,
        reason: RejectReason,
        client_order_id: [u8; 14],
        out: &mut Outbox<'_, S>,
    ) {
        let reason =
            if reason.is_detailed() && !self.features.details_reject_reasons() { RejectReason::Other } else { reason };
        let user_ref = owner_ref(owner, number);
        let rejected = Rejected { user_ref, reason, client_order_id };
        out.deliver(&mut self.sessions, owner_session(owner), Event::Rejected(&rejected));
    }

    /// Returns whether the number of a numbered request is new, and marks it as used.
    pub(crate) fn consume_number(&mut self, session: SessionId, number: u32, options: &Options) -> bool {
        let owner = owner(session, options.user_ref_idx);
        let new = self.is_new_number(owner, number);
        if new {
            self.sessions.consume(owner, number);
        } else {
            self.counters.silent += 1;
        }
        new
    }

    pub(crate) fn reject_request<S: EventSink>(
        &mut self,
        session: SessionId,
        number: u32,
        options: &Options,
        reason: RejectReason,
        out: &mut Outbox<'_, S>,
    ) {
        self.reject(owner(session, options.user_ref_idx), number, reason, [b' '; 14], out);
    }
}
