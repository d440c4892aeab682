//! Logins, logouts and lost connections, and the cancels that follow when a connection ends.

use crate::matching::reports::outbox::Outbox;
use crate::state::NEVER;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::machine::StateMachine;
use crate::state::sessions::gateway::GatewayConnection;
use lockstep_record::command::{
    ArchivedDisconnect, ArchivedLogin, ArchivedLogout, ArchivedOperatorDisconnect, DisconnectReason,
};
use lockstep_record::event::{
    CancelReason, ConnectionEnd, Control, Event, EventSink, LoginRejectReason, Refusal, SystemEventCode,
};
use lockstep_record::{
    ConnectionEpoch, GatewayLogin, PartTag, Record, ResumeRefusal, SessionId, SessionName, Source, StreamNumber,
    Timestamp,
};

impl StateMachine {
    pub(crate) fn login<S: EventSink>(&mut self, record: &Record<'_>, body: &ArchivedLogin, out: &mut Outbox<'_, S>) {
        let source = record.header().source;
        let gateway = source.gateway;
        let connection = body.connection.to_native();
        let number = body.requested_number.to_native();
        let id = source.session;
        self.end_grace_if_overdue(id, out);
        if let Err(reason) = self.check_login(record, body, number) {
            out.control(&Control::LoginRejected { gateway, connection, reason });
            return;
        }
        // The stream of a past day is read-only, so such a login does not become the session's
        // connection.
        if self.day.open {
            self.begin_idle_stream(id, out);
            let session = self.sessions.get_mut(id);
            session.timeline = self.day.timeline;
            session.has_new_user = false;
            session.through_gateway = GatewayLogin::of(record).map(GatewayConnection::new);
            self.connect(source, connection, ConnectionEnd::Superseded, out);
        }
        let session = self.sessions.get(id);
        let next = session.next_outbound;
        out.control(&Control::LoginAccepted {
            gateway,
            connection,
            session: id,
            epoch: session.epoch,
            session_name: self.day.session_name,
            first_number: StreamNumber(match number {
                0 => next,
                number => number.max(session.first_readable),
            }),
            next_number: StreamNumber(next),
        });
        // The client may not replay the start of the window.
        if self.day.open && self.cancel_only_until().is_some() {
            let event = Event::System(SystemEventCode::CancelOnly);
            out.deliver(&mut self.sessions, id, event);
        }
    }

    /// Makes this the session's connection, in a new epoch. An older one ends first, for the reason `older`.
    pub(super) fn connect<S: EventSink>(
        &mut self,
        source: Source,
        connection: u64,
        older: ConnectionEnd,
        out: &mut Outbox<'_, S>,
    ) {
        let id = source.session;
        if self.sessions.get(id).connected {
            self.end_connection(id, older, out);
        }
        let session = self.sessions.get_mut(id);
        session.epoch = ConnectionEpoch(session.epoch.0.wrapping_add(1));
        session.connected = true;
        session.gateway = source.gateway;
        session.connection = connection;
        self.sessions.set_reconnect_by(id, None);
        self.update_screening(id);
    }

    fn check_login(&self, record: &Record<'_>, body: &ArchivedLogin, number: u64) -> Result<(), LoginRejectReason> {
        let user = body.user.map(|letter| letter.to_ascii_uppercase());
        // The password may have changed since order entry verified it.
        let verified = record.parts().find(PartTag::CREDENTIAL_SEQUENCE);
        let session = self.sessions.find(record.header().source.session);
        let session = session.filter(|session| {
            let current = Some(session.credential_sequence.0);
            session.user == user && session.drop_copy.is_none() && verified.is_none_or(|part| part.u64() == current)
        });
        let through = record.parts().find(PartTag::GATEWAY_LOGIN);
        let is_readable = through.is_none_or(|part| GatewayLogin::decode(part.value).is_some());
        let Some(session) = session.filter(|_| is_readable) else {
            return Err(LoginRejectReason::NotAuthorized);
        };
        let wanted = trim(&body.requested_session);
        if !wanted.is_empty() && wanted != trim(&self.day.session_name) {
            // Order entry withholds the days on which this session id belonged to another user.
            let named = SessionName::parse(wanted);
            return Err(named.map_or(LoginRejectReason::SessionNotAvailable, |named| self.other_session(named)));
        }
        // Without a session name, the number may refer to a session that a recovery has ended.
        let may_be_forked = wanted.is_empty() && session.timeline != self.day.timeline;
        let is_of_other_stream = number > 1 && (may_be_forked || session.has_new_user);
        // The stream of a past day is sent only to clients that name it. A login without a session
        // name is for trading.
        let over = !self.day.open && wanted.is_empty();
        if over || is_of_other_stream || number > session.next_outbound {
            return Err(LoginRejectReason::SessionNotAvailable);
        }
        Ok(())
    }

    /// Classifies a login that names a session other than the current one.
    fn other_session(&self, named: SessionName) -> LoginRejectReason {
        let day = &self.day;
        let current = SessionName::parse(&day.session_name);
        let is_earlier = named.order() < current.map_or((day.date, 0), SessionName::order);
        let is_other_timeline = day.timeline != 0 && named.timeline != day.timeline;
        // In this log, every session after the fork is of the current timeline.
        let is_after_fork = SessionName::parse(&day.forked_from)
            .is_none_or(|forked| named != forked && named.order() >= forked.order());
        if is_other_timeline && is_after_fork {
            LoginRejectReason::LostSession
        } else if !is_earlier {
            LoginRejectReason::SessionNotAvailable
        } else if is_other_timeline {
            LoginRejectReason::EarlierTimeline
        } else {
            LoginRejectReason::EarlierSession
        }
    }

    pub(crate) fn logout<S: EventSink>(&mut self, record: &Record<'_>, _: &ArchivedLogout, out: &mut Outbox<'_, S>) {
        let Some(id) = self.current(record) else {
            return;
        };
        self.end_connection(id, ConnectionEnd::Logout, out);
        self.finish_connection(id, ResumeRefusal::LoggedOut, out);
    }

    pub(crate) fn disconnect<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedDisconnect,
        out: &mut Outbox<'_, S>,
    ) {
        let Some(id) = self.current(record) else {
            return;
        };
        let session = self.sessions.get_mut(id);
        session.connected = false;
        match (DisconnectReason::from_u8(body.reason), session.through_gateway) {
            // The client is not at fault in these three cases, so no orders are cancelled yet.
            (Some(DisconnectReason::NodeStop), _) => self.await_reconnect(id, NEVER),
            (Some(DisconnectReason::LinkLost), Some(through)) => {
                let deadline = out.timestamp.0.saturating_add(through.login.grace_ns);
                self.await_reconnect(id, Timestamp(deadline));
            }
            (Some(DisconnectReason::Suppressed), _) => {
                let deadline = match self.risk.grace.period {
                    0 => NEVER,
                    period => Timestamp(out.timestamp.0.saturating_add(period)),
                };
                self.await_reconnect(id, deadline);
            }
            (Some(DisconnectReason::Violation), _) => self.finish_connection(id, ResumeRefusal::Violation, out),
            _ => self.finish_connection(id, ResumeRefusal::Disconnected, out),
        }
    }

    pub(crate) fn operator_disconnect<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedOperatorDisconnect,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = SessionId(body.session.to_native());
        self.sessions.find(id).ok_or(Refusal::Undefined)?;
        self.end_drop_copy_logins(id);
        self.force_disconnect(id, out);
        Ok(())
    }

    /// Ends a session's connection or its grace period, and applies cancel-on-disconnect. The connection's requests
    /// that are later in the log are stale.
    pub(crate) fn force_disconnect<S: EventSink>(&mut self, id: SessionId, out: &mut Outbox<'_, S>) {
        let session = self.sessions.get(id);
        let is_awaited = session.reconnect_by.is_some();
        if session.connected {
            self.end_connection(id, ConnectionEnd::Operator, out);
            self.finish_connection(id, ResumeRefusal::Operator, out);
        } else if is_awaited && self.day.open {
            self.finish_connection(id, ResumeRefusal::Operator, out);
        } else if is_awaited {
            // No stream can report a cancel between days. A deadline in the past fires when the
            // next day opens.
            self.await_reconnect(id, out.timestamp);
        }
    }

    /// The session if the record is about its current connection. Otherwise counts the record as stale.
    fn current(&mut self, record: &Record<'_>) -> Option<SessionId> {
        let source = record.header().source;
        let session = self.sessions.find(source.session);
        if session.is_some_and(|session| session.connected && session.epoch == source.epoch) {
            return Some(source.session);
        }
        self.counters.stale += 1;
        None
    }

    fn end_connection<S: EventSink>(&mut self, id: SessionId, why: ConnectionEnd, out: &mut Outbox<'_, S>) {
        let session = self.sessions.get_mut(id);
        session.connected = false;
        let gateway = session.gateway;
        let connection = session.connection;
        let epoch = session.epoch;
        out.control(&Control::ConnectionEnded { gateway, connection, session: id, epoch, why });
    }

    /// Ends a disconnected session's grace period and voids its token. If it uses cancel-on-disconnect, cancels its
    /// orders, oldest order reference first.
    pub(super) fn finish_connection<S: EventSink>(
        &mut self,
        id: SessionId,
        why: ResumeRefusal,
        out: &mut Outbox<'_, S>,
    ) {
        self.sessions.set_reconnect_by(id, None);
        let session = self.sessions.get_mut(id);
        session.void_token(why);
        if session.cancel_on_disconnect {
            self.sweep(id, &OrderFilter::ALL, CancelReason::System, out);
        }
    }
}

/// Removes spaces and NULs on either side.
pub(crate) fn trim(text: &[u8; 10]) -> &[u8] {
    let padding = |&letter: &u8| letter == b' ' || letter == 0;
    let start = text.iter().position(|letter| !padding(letter)).unwrap_or(text.len());
    let end = text.iter().rposition(|letter| !padding(letter)).map_or(start, |last| last + 1);
    &text[start..end]
}
