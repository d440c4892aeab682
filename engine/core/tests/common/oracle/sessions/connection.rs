//! The oracle's logins and disconnects.

use super::gateway;
use crate::oracle::*;

impl Oracle {
    pub(crate) fn login(&mut self, id: u32, body: &Login, through: Option<gateway::Through>) {
        let gateway = Gateway(GATEWAY);
        let connection = body.connection;
        let user = body.user.map(|letter| letter.to_ascii_uppercase());
        let name = self.session_name;
        let wanted = trimmed(&body.requested_session);
        let named = !wanted.is_empty() && wanted == trimmed(&name);
        let available = named || wanted.is_empty() && self.day_open;
        let reason = match self.sessions.get(&id).filter(|session| session.user == user && session.drop_copy.is_none())
        {
            None => Some(LoginRejectReason::NotAuthorized),
            Some(_) if self.is_earlier(&wanted) => Some(LoginRejectReason::EarlierSession),
            Some(session) if !available || body.requested_number > session.next_outbound => {
                Some(LoginRejectReason::SessionNotAvailable)
            }
            Some(session) if session.has_new_user && body.requested_number > 1 => {
                Some(LoginRejectReason::SessionNotAvailable)
            }
            Some(_) => None,
        };
        if let Some(reason) = reason {
            self.output.push(Output::Control(Control::LoginRejected { gateway, connection, reason }));
            return;
        }
        if self.day_open {
            if self.is_idle(id) {
                for _ in 0..u8::from(self.sessions[&id].next_outbound == 1) + u8::from(self.has_rolled) {
                    self.emit(id, Message::System(SystemEventCode::StartOfDay));
                }
            }
            if self.sessions[&id].connected {
                self.end(id, ConnectionEnd::Superseded);
            }
            self.protection.risk.disconnected.remove(&id);
            let session = self.sessions.get_mut(&id).unwrap();
            session.epoch += 1;
            session.has_new_user = false;
            session.through = through;
            session.connected = true;
            session.connection = connection;
        }
        let session = &self.sessions[&id];
        let next = session.next_outbound;
        let first = if body.requested_number == 0 { next } else { body.requested_number.max(session.first_readable) };
        let control = Control::LoginAccepted {
            gateway,
            connection,
            session: SessionId(id),
            epoch: ConnectionEpoch(session.epoch),
            session_name: name,
            first_number: StreamNumber(first),
            next_number: StreamNumber(next),
        };
        self.output.push(Output::Control(control));
        if self.day_open && self.window.is_some() {
            self.emit(id, Message::System(SystemEventCode::CancelOnly));
        }
    }

    /// Returns whether the name is that of an earlier trading session. The name of a reopened date ends in a letter.
    fn is_earlier(&self, wanted: &str) -> bool {
        let is_name = |name: &str| {
            let date = name.trim_end_matches(|letter| ('B'..='Z').contains(&letter));
            let is_date = date.len() == 8 && date.bytes().all(|letter| letter.is_ascii_digit());
            is_date && name.len() <= 9
        };
        if !is_name(wanted) {
            return false;
        }
        let current = trimmed(&self.session_name);
        let date: u32 = wanted[..8].parse().unwrap();
        if is_name(&current) { *wanted < *current } else { date < self.date }
    }

    pub(crate) fn end(&mut self, id: u32, why: ConnectionEnd) {
        let session = self.sessions.get_mut(&id).unwrap();
        session.connected = false;
        let control = Control::ConnectionEnded {
            gateway: Gateway(GATEWAY),
            connection: session.connection,
            session: SessionId(id),
            epoch: ConnectionEpoch(session.epoch),
            why,
        };
        self.output.push(Output::Control(control));
    }

    pub(crate) fn force_disconnect(&mut self, id: u32) {
        let risk = &mut self.protection.risk;
        if self.sessions[&id].connected {
            self.end(id, ConnectionEnd::Operator);
            self.connection_lost(id, ResumeRefusal::Operator);
        } else if risk.disconnected.remove(&id).is_some() {
            if self.day_open {
                return self.connection_lost(id, ResumeRefusal::Operator);
            }
            risk.await_until(id, self.now);
        }
    }

    pub(crate) fn connection_lost(&mut self, id: u32, why: ResumeRefusal) {
        self.void(id, why);
        if self.sessions[&id].cancel_on_disconnect {
            // Oldest reference first.
            while let Some(at) = self.oldest_of(id) {
                self.cancel_at(at, CancelReason::System);
            }
        }
    }

    pub(crate) fn oldest_of(&self, session: u32) -> Option<usize> {
        let own = (0..self.orders.len()).filter(|at| self.orders[*at].session == session);
        own.min_by_key(|at| self.orders[*at].terms.order_reference)
    }
}
