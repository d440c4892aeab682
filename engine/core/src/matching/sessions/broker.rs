//! Broker sessions, which trade for any firm (`docs/reference/matching.md`, "Broker sessions"; decision 0152).
//!
//! **Invariants:** a broker's request never falls back to the session's own firm. A request about one customer neither
//! reports nor cancels an order of another firm or session. A session is a broker for the whole life of each of its
//! orders, or not at all.

use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::event::Refusal;
use lockstep_record::{FirmId, PartTag, Record, SessionId};

impl StateMachine {
    /// Returns whether a session's definition makes it a broker.
    pub(crate) fn check_broker(&self, record: &Record<'_>, id: SessionId) -> Result<bool, Refusal> {
        let part = record.parts().find(PartTag::BROKER);
        let is_drop_copy = record.parts().find(PartTag::DROP_COPY).is_some();
        let is_broker = match part {
            None => false,
            Some(_) if !self.features.has_brokers() => false,
            Some(part) if part.u8() == Some(1) && !is_drop_copy => true,
            Some(_) => return Err(Refusal::Value),
        };
        if let Some(session) = self.sessions.find(id)
            && session.is_broker != is_broker
            && (session.open_orders != 0 || self.has_sliced_request(id))
        {
            return Err(Refusal::BrokerBusy);
        }
        Ok(is_broker)
    }

    /// Returns whether a sweep or a restatement that this session began is in progress.
    fn has_sliced_request(&self, id: SessionId) -> bool {
        let sweeps = &self.sessions.sweeps;
        sweeps.iter().any(|sweep| sweep.session == id && !sweep.is_venue_wide())
            || sweeps.restatements.iter().any(|it| owner_session(it.owner) == id)
    }

    /// The defined firm that a request names, if its session is a broker.
    pub(crate) fn named_customer(&self, session: SessionId, options: &Options) -> Option<FirmId> {
        if self.sessions.get(session).is_broker { self.named_firm(session, options.firm) } else { None }
    }

    /// Returns whether a request is about a broker's customer with so few orders that one slice can visit them all.
    /// Such a request completes at once, so it needs nothing that other customers could exhaust.
    pub(crate) fn is_small_customer(&self, session: SessionId, firm: Option<FirmId>) -> bool {
        self.sessions.get(session).is_broker
            && firm.is_some_and(|firm| self.sessions.broker_orders.count(firm) <= self.features.sweep_first)
    }

    /// Visits the orders that a broker session has entered for a firm, oldest order reference first. `visit` may remove
    /// the order that it gets, but no other.
    pub(crate) fn visit_customer_orders(
        &mut self,
        session: SessionId,
        firm: FirmId,
        mut visit: impl FnMut(&mut Self, u32),
    ) {
        assert!(self.sessions.get(session).is_broker);
        let mut slot = self.sessions.broker_orders.first(firm);
        while slot != NONE {
            let next = self.sessions.broker_orders.next(slot);
            if owner_session(self.pool.order(slot).owner) == session {
                visit(self, slot);
            }
            slot = next;
        }
    }
}
