//! Counts the requests of sessions that have a throttle or a gateway, and decides whether a request may add risk.
//!
//! All of this is behind one flag of the session, so that other requests pay for one test. A session that has only a
//! throttle gets here only above its limit.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::risk::throttle::Throttle;
use lockstep_record::event::{Control, EventSink, RejectReason};
use lockstep_record::{CONFIRM_INTERVAL, PartTag, Parts, SessionId};

impl StateMachine {
    /// Stores the result of [`Self::screening`]. Call it when the session connects, and when an input changes.
    pub(crate) fn update_screening(&mut self, id: SessionId) {
        let unscreened_max = self.screening(id);
        self.sessions.get_mut(id).is_screened = unscreened_max.is_some();
        self.risk.throttle_mut(id).unscreened_max = unscreened_max.unwrap_or(0);
    }

    /// How many of the session's requests in a throttle window skip [`Self::screen_request`]; `None` = all.
    pub(crate) fn screening(&self, id: SessionId) -> Option<u32> {
        if self.sessions.get(id).through_gateway.is_some() || self.cancel_only_until().is_some() {
            return Some(0);
        }
        Some(self.risk.throttle(id).messages_max).filter(|limit| *limit != 0)
    }

    /// Handles a request of the session's current connection, which its throttle has counted. Returns whether the
    /// request may not add risk, and then sets `Risk::restriction`.
    #[cold]
    #[inline(never)]
    pub(crate) fn screen_request<S: EventSink>(
        &mut self,
        id: SessionId,
        parts: Parts<'_>,
        out: &mut Outbox<'_, S>,
    ) -> bool {
        let throttle = self.risk.throttle_mut(id);
        if throttle.messages_max == 0 {
            // The count of an absent throttle must not be part of the state.
            *throttle = Throttle::default();
        }
        let is_over_rate = throttle.count > throttle.messages_max;
        let session = self.sessions.get_mut(id);
        let mut is_stale = false;
        if let Some(through) = &mut session.through_gateway {
            is_stale = parts.find(PartTag::STALE).is_some();
            through.requests = through.requests.wrapping_add(1);
            if through.requests.is_multiple_of(CONFIRM_INTERVAL) {
                out.control(&Control::RequestsConfirmed {
                    gateway: session.gateway,
                    connection: session.connection,
                    token: through.login.token,
                    requests: through.requests,
                });
            }
        }
        self.risk.restriction = if is_stale {
            RejectReason::Stale
        } else if self.cancel_only_until().is_some() {
            RejectReason::CancelOnly
        } else if is_over_rate {
            RejectReason::RiskPortMessageRate
        } else {
            return false;
        };
        true
    }

    /// Returns whether a gateway has marked the current request as stale.
    pub(crate) fn is_request_stale(&self) -> bool {
        self.risk.is_restricted && self.risk.restriction == RejectReason::Stale
    }
}
