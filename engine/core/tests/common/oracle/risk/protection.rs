//! The oracle's supervisory commands. It searches and counts from scratch each time.

use super::limits::Risk;
use crate::oracle::*;

#[derive(Clone, Default)]
pub(crate) struct Protection {
    /// The venue's entry state as set by the operator; 0 = not set.
    venue: u8,
    /// The entry state set by the node itself.
    node: u8,
    /// The entry state of each firm for which it was set.
    firms: BTreeMap<u32, u8>,
    pub(crate) risk: Risk,
}

impl Oracle {
    /// Handles operator records other than definitions.
    pub(crate) fn protect(&mut self, request: &Request) {
        match request {
            Request::SetEntryState(body) => self.set_entry_state(body),
            Request::OperatorMassCancel(body) => self.operator_mass_cancel(body),
            Request::OperatorDisconnect(body) if self.sessions.contains_key(&body.session) => {
                self.force_disconnect(body.session);
            }
            Request::StartCancelOnly(body) => self.start_window(body.duration),
            Request::OperatorCancel(body) => self.operator_cancel(body),
            _ => self.limit(request),
        }
    }

    fn set_entry_state(&mut self, body: &SetEntryState) {
        if !b"EDK".contains(&body.state) {
            return;
        }
        let before = match body.scope {
            b'S' => self.sessions.get(&body.id).map(|session| session.entry),
            b'F' => self.protection.firms.get(&body.id).copied(),
            b'V' => Some(self.protection.venue),
            _ => None,
        };
        if self.has_bands() && (before, body.state) == (Some(b'K'), b'D') {
            return;
        }
        match body.scope {
            b'S' if self.sessions.contains_key(&body.id) => {
                self.sessions.get_mut(&body.id).unwrap().entry = body.state;
            }
            b'F' if self.firms.contains_key(&body.id) => {
                self.protection.firms.insert(body.id, body.state);
            }
            b'V' if body.id == 0 => self.protection.venue = body.state,
            b'N' if body.id == 0 && body.state != b'K' => self.protection.node = body.state,
            _ => return,
        }
        if (body.scope, body.state) == (b'V', b'E') {
            self.set_window(None);
        }
        if self.day_open && self.fault != Fault::KillLeavesOrders {
            self.cancel_killed();
        }
    }

    fn states(&self, session: u32, firm: u32) -> [u8; 4] {
        let of_firm = self.protection.firms.get(&firm).copied();
        [self.protection.venue, self.protection.node, self.sessions[&session].entry, of_firm.unwrap_or(b'E')]
    }

    pub(super) fn is_killed(&self, firm: u32) -> bool {
        self.protection.venue == b'K' || self.protection.firms.get(&firm) == Some(&b'K')
    }

    pub(crate) fn takes_orders(&self) -> bool {
        let is_stopped = |state| matches!(state, b'D' | b'K');
        !is_stopped(self.protection.venue) && !is_stopped(self.protection.node) && self.window.is_none()
    }

    /// The reject reason if the operator has disabled entry for this firm on this session.
    pub(crate) fn shut(&self, session: u32, firm: u32) -> Option<RejectReason> {
        match self.states(session, firm) {
            [b'D' | b'K', _, _, _] => Some(RejectReason::VenueDisabled),
            [_, b'D' | b'K', _, _] => Some(RejectReason::LowDiskSpace),
            [_, _, _, b'D' | b'K'] => Some(RejectReason::FirmDisabled),
            [_, _, b'D' | b'K', _] => Some(RejectReason::SessionDisabled),
            _ => None,
        }
    }

    /// Cancels the orders of killed firms and sessions, by session and oldest first.
    pub(crate) fn cancel_killed(&mut self) {
        let killed = |order: &Order| self.states(order.session, order.firm).contains(&b'K');
        self.cancel_by_operator(self.orders.iter().filter(|o| killed(o)).cloned().collect());
    }

    pub(super) fn cancel_by_operator(&mut self, mut selected: Vec<Order>) {
        selected.sort_by_key(|order| (order.session, order.terms.order_reference));
        for order in selected {
            let UserRef { number, index } = order.terms.user_ref;
            let at = self.find(order.session, index, number).unwrap();
            self.cancel_at(at, CancelReason::Supervisory);
        }
    }

    fn operator_mass_cancel(&mut self, body: &OperatorMassCancel) {
        let known = |id: u32, there: bool| id == 0 || there;
        if !self.day_open
            || !known(body.session, self.sessions.contains_key(&body.session))
            || !known(body.firm, self.firms.contains_key(&body.firm))
            || !known(body.instrument, self.instruments.contains_key(&body.instrument))
            || ![0, b'B', b'S', b'T', b'E'].contains(&body.side)
            || body.by_group > 1
            || (body.by_group == 0 && body.group_id != 0)
        {
            return;
        }
        let fits = |order: &&Order| {
            let group = order.terms.options.iter().find(|(tag, _)| *tag == 24);
            let group = group.map_or(0, |(_, value)| u16::from_le_bytes([value[0], value[1]]));
            (body.session == 0 || body.session == order.session)
                && (body.firm == 0 || body.firm == order.firm || self.fault == Fault::FirmNotCompared)
                && (body.instrument == 0 || body.instrument == order.terms.instrument)
                && (body.side == 0 || body.side == order.terms.side)
                && (body.by_group == 0 || body.group_id == group)
        };
        self.cancel_by_operator(self.orders.iter().filter(fits).cloned().collect());
    }

    fn operator_cancel(&mut self, body: &OperatorCancel) {
        let found = self.find(body.session, body.user_ref_idx, body.user_ref_num);
        let Some(at) = found.filter(|_| self.day_open) else {
            return;
        };
        if body.reference == 0 || body.reference == self.orders[at].terms.order_reference {
            self.cancel_at(at, CancelReason::Supervisory);
        }
    }
}
