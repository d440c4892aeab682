//! The oracle's client requests.

use super::risk::limits::NEVER;
use super::*;
use lockstep_record::Quantity;
use lockstep_record::ouch::OrderSide;

impl Oracle {
    pub(super) fn request(&mut self, session: u32, request: &Request, options: &Read) {
        self.count_request(session, request);
        if !matches!(request, Request::Logout(_) | Request::Disconnect(_)) {
            self.count_for_gateway(session);
        }
        match request {
            Request::Logout(_) => {
                self.end(session, ConnectionEnd::Logout);
                self.connection_lost(session, ResumeRefusal::LoggedOut);
            }
            Request::Disconnect(body) => {
                self.sessions.get_mut(&session).unwrap().connected = false;
                let risk = &mut self.protection.risk;
                match (body.reason, self.sessions[&session].through) {
                    (5, _) => risk.await_until(session, NEVER),
                    (7, Some(through)) => risk.await_until(session, self.now + through.grace),
                    (3, _) => self.connection_lost(session, ResumeRefusal::Violation),
                    _ => self.connection_lost(session, ResumeRefusal::Disconnected),
                }
            }
            Request::EnterOrder(body) => self.enter(session, body, options),
            Request::ReplaceOrder(body) => self.replace(session, body, options),
            Request::CancelOrder(body) => self.cancel(session, body, options),
            Request::ModifyOrder(body) => self.modify(session, body, options),
            Request::AccountQuery(_) => self.query(session, options),
            Request::MassCancel(body) => self.mass_cancel(session, body, options),
            Request::DisableEntry(body) => {
                self.switch_entry(session, body.user_ref_num, body.firm, true, options);
            }
            Request::EnableEntry(body) => {
                self.switch_entry(session, body.user_ref_num, body.firm, false, options);
            }
            _ => {}
        }
    }

    pub(super) fn mass_cancel(&mut self, session: u32, body: &MassCancel, options: &Read) {
        let user_ref = UserRef { number: body.user_ref_num, index: options.channel() };
        if !self.consume_number(session, user_ref.index, user_ref.number) {
            return;
        }
        let blank = body.symbol == [b' '; 8];
        let instrument = self.instrument_of(&body.symbol);
        let side = options.values.get(&27).map(|value| value[0]);
        let group = options.values.get(&24).map(|_| options.integer(24));
        let firm = self.firm_named(session, &body.firm);
        let is_of_all = self.is_broker(session) && body.firm == *b"    ";
        let is_own = |order: &Order| {
            order.session == session || self.fault == Fault::BrokerCancelsOtherSessions && self.is_broker(order.session)
        };
        let own = self.orders.iter().filter(|order| is_own(order) && (is_of_all || Some(order.firm) == firm));
        let own: Vec<Order> = own.cloned().collect();
        let reason = if options.faulty {
            Some(RejectReason::InvalidOption)
        } else if firm.is_none() && !is_of_all {
            Some(RejectReason::FirmNotAuthorized)
        } else if !blank && instrument.is_none() {
            Some(RejectReason::InvalidSymbol)
        } else if side.is_some_and(|side| !b"BSTE".contains(&side)) {
            Some(RejectReason::InvalidSide)
        } else {
            None
        };
        if let Some(reason) = reason {
            return self.reject(session, user_ref, reason, [b' '; 14]);
        }
        let firm_code = body.firm;
        let symbol = body.symbol;
        let response = MassCancelResponse { user_ref, firm: firm_code, symbol };
        self.emit(session, Message::MassCancelResponse(response));
        let group_of = |order: &Order| {
            let option = order.terms.options.iter().find(|(tag, _)| *tag == 24);
            option.map_or(0, |(_, value)| u64::from(u16::from_le_bytes([value[0], value[1]])))
        };
        let mut selected: Vec<u64> = own
            .iter()
            .filter(|order| blank || Some(order.terms.instrument) == instrument)
            .filter(|order| side.is_none_or(|side| side == order.terms.side) || self.fault == Fault::SideNotCompared)
            .filter(|order| group.is_none_or(|group| group == group_of(order)) || self.fault == Fault::GroupNotCompared)
            .map(|order| order.terms.order_reference)
            .collect();
        selected.sort_unstable();
        if self.fault == Fault::MassCancelNewestFirst {
            selected.reverse();
        }
        for reference in selected {
            let at = self.orders.iter().position(|o| o.terms.order_reference == reference);
            self.cancel_at(at.unwrap(), CancelReason::User);
        }
    }

    pub(super) fn switch_entry(&mut self, session: u32, number: u32, code: [u8; 4], off: bool, options: &Read) {
        let user_ref = UserRef { number, index: options.channel() };
        if !self.consume_number(session, user_ref.index, number) {
            return;
        }
        if !off && self.is_stale(session, options) {
            return self.reject(session, user_ref, RejectReason::Stale, [b' '; 14]);
        }
        let firm = self.firm_named(session, &code);
        let Some(firm) = firm.filter(|_| !options.faulty && !self.is_broker(session)) else {
            let other = options.faulty;
            let reason = if other { RejectReason::InvalidOption } else { RejectReason::FirmNotAuthorized };
            return self.reject(session, user_ref, reason, [b' '; 14]);
        };
        let disabled = &mut self.sessions.get_mut(&session).unwrap().disabled;
        disabled.retain(|other| *other != firm);
        let response = EntryResponse { user_ref, firm: code };
        if off {
            disabled.push(firm);
            self.emit(session, Message::DisableResponse(response));
        } else {
            self.reset_protections(session, None);
            self.emit(session, Message::EnableResponse(response));
        }
    }

    pub fn is_broker(&self, session: u32) -> bool {
        self.sessions.get(&session).is_some_and(|it| it.is_broker)
    }

    /// Returns the session's own firm if the code is blank, or a firm for which the session may enter orders.
    pub(super) fn firm_named(&self, session: u32, code: &[u8]) -> Option<u32> {
        let who = &self.sessions[&session];
        if who.is_broker {
            let named = self.firms.iter().find(|(_, known)| known[..] == *code).map(|(id, _)| *id);
            return named.or((self.fault == Fault::BrokerFallsBackToItsFirm).then_some(who.firm));
        }
        if code == b"    " {
            return Some(who.firm);
        }
        let firms = std::iter::once(&who.firm).chain(&who.permitted);
        firms.copied().find(|firm| self.firms[firm][..] == *code)
    }

    pub(super) fn reject(&mut self, session: u32, user_ref: UserRef, reason: RejectReason, id: [u8; 14]) {
        let is_hidden = (0x103..=0x114).contains(&(reason as u16)) && self.feature("reject_reasons") == 0;
        let reason = if is_hidden { RejectReason::Other } else { reason };
        self.emit(session, Message::Rejected(Rejected { user_ref, reason, client_order_id: id }));
    }

    pub(super) fn instrument_of(&self, symbol: &[u8; 8]) -> Option<u32> {
        self.instruments.iter().find(|(_, i)| i.symbol == *symbol).map(|(id, _)| *id)
    }

    pub(super) fn find(&self, session: u32, channel: u8, number: u32) -> Option<usize> {
        let wanted = UserRef { number, index: channel };
        self.orders.iter().position(|o| o.session == session && o.terms.user_ref == wanted)
    }

    /// Returns the open quantity after the order's total becomes `total`; `None` if the request has
    /// no effect.
    pub(super) fn lowered(&self, at: usize, total: u32) -> Option<u32> {
        let order = &self.orders[at];
        let open = total.saturating_sub(order.executed);
        let lot = match self.fault {
            Fault::ReducedNotToLots => 1,
            _ => self.instruments[&order.terms.instrument].lot_size,
        };
        let increases = self.fault == Fault::CancelIncreases && open > order.open;
        let least = u64::from(order.first) * self.feature("reduced_percent_min");
        let slack = u64::from(self.fault == Fault::ReducedTooFarByOne && least != 0);
        let is_reduced = open != 0 && open < order.open && total.is_multiple_of(lot);
        let too_far = u64::from(total) * 100 < least + slack || is_reduced && self.is_reduced_to_dust(order, total);
        if open == 0 || self.is_expired(order) || (too_far && open < order.open && total.is_multiple_of(lot)) {
            Some(0)
        } else if (open < order.open || increases) && total.is_multiple_of(lot) {
            Some(open)
        } else {
            None
        }
    }

    pub(super) fn cancel(&mut self, session: u32, body: &CancelOrder, options: &Read) {
        let Some(at) = self.find(session, options.channel(), body.user_ref_num) else {
            return;
        };
        if options.faulty {
            return;
        }
        match self.lowered(at, body.quantity) {
            Some(0) => self.cancel_at(at, CancelReason::User),
            Some(open) => {
                let order = &mut self.orders[at];
                let quantity = order.open.wrapping_sub(open);
                order.open = open;
                order.shown = order.shown.min(open);
                let user_ref = order.terms.user_ref;
                let reason = CancelReason::User;
                self.emit(session, Message::Canceled(Canceled { user_ref, quantity: Quantity(quantity), reason }));
            }
            None => {}
        }
    }

    pub(super) fn modify(&mut self, session: u32, body: &ModifyOrder, options: &Read) {
        let Some(at) = self.find(session, options.channel(), body.user_ref_num) else {
            return;
        };
        let side = self.orders[at].terms.side;
        let changes = [(b'S', b'E'), (b'S', b'T'), (b'E', b'T')].contains(&(side, body.side))
            || self.fault == Fault::ModifiedToAnySide && (side, body.side) == (b'T', b'S');
        if options.faulty || !(changes || side == body.side) {
            return;
        }
        match self.lowered(at, body.quantity) {
            Some(0) => return self.cancel_at(at, CancelReason::User),
            Some(open) => {
                self.orders[at].open = open;
                self.orders[at].shown = self.orders[at].shown.min(open);
            }
            None if changes => {}
            None => return,
        }
        let order = &mut self.orders[at];
        order.terms.side = body.side;
        let user_ref = order.terms.user_ref;
        let quantity = order.open;
        let side = OrderSide::from_u8(body.side).unwrap();
        self.emit(session, Message::Modified(Modified { user_ref, side, quantity: Quantity(quantity) }));
    }

    pub(super) fn cancel_at(&mut self, at: usize, reason: CancelReason) {
        let order = self.orders.remove(at);
        let reason = self.expiry_reason(&order).unwrap_or(reason);
        let user_ref = order.terms.user_ref;
        let quantity = order.open;
        self.emit(order.session, Message::Canceled(Canceled { user_ref, quantity: Quantity(quantity), reason }));
    }
}
