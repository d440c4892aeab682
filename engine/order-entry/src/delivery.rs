//! Delivers sequenced messages and control events from the egress ring to connections. Lagging
//! clients are served by `replay.rs`.

use super::{AcceptedLogin, Connection, OrderEntry, Out, SENDS_MAX, StreamSource, Waiting};
use crate::gateway::link;
use crate::limits::rate_limit;
use lockstep_net::ConnectionId;
use lockstep_pipeline::egress::{self, Message, TAG_CONTROL, TAG_MESSAGE, TAG_SCAN};
use lockstep_record::event::{ConnectionEnd, Control, LoginRejectReason};
use lockstep_record::{ResumeRefusal, SessionId};
use lockstep_runtime::counters::Counter;
use lockstep_runtime::event_log::{DisconnectCause, LoginRefusal};
use lockstep_storage::streams::StreamDay;
use lockstep_wire::link::{NodePacket, Refusal};
use lockstep_wire::ouch::outbound::{is_broadcast, removes_liquidity};
use lockstep_wire::soup;
use std::collections::VecDeque;

/// Most frames taken from the egress ring in one duty cycle, so that reading from clients is not
/// starved.
const EGRESS_FRAMES_MAX: usize = 512;

impl<S: StreamSource> OrderEntry<S> {
    pub(super) fn take_egress(&mut self, out: &mut impl Out) -> usize {
        let mut work = 0;
        let mut limit = SENDS_MAX;
        while let Some(frame) = self.egress.peek() {
            if work == limit {
                // Responses share packets, but each message of a broadcast goes to another connection.
                if limit >= EGRESS_FRAMES_MAX || is_broadcast_frame(frame.tag, frame.payload) {
                    break;
                }
                limit += SENDS_MAX;
            }
            match frame.tag {
                TAG_MESSAGE => {
                    if let Some(message) = egress::read_message(frame.payload) {
                        let sent = deliver(
                            &mut self.sessions,
                            &mut self.connections,
                            &mut self.lagging,
                            &self.counters.send_buffer_full,
                            self.now_ns,
                            &message,
                            out,
                        );
                        self.counters.messages_out.add(u64::from(sent));
                    }
                }
                TAG_CONTROL => {
                    if let Some(control) = egress::read_control(frame.payload) {
                        self.handle_control(&control, out);
                    }
                }
                TAG_SCAN => {
                    if let Some(scan) = egress::read_scan(frame.payload) {
                        self.charge_scan(scan);
                    }
                }
                other => unreachable!("the engine wrote egress tag {other}"),
            }
            self.egress.advance();
            work += 1;
        }
        self.egress.publish();
        work
    }

    #[inline(never)]
    fn handle_control(&mut self, control: &Control, out: &mut impl Out) {
        match *control {
            Control::LoginAccepted { gateway, connection, session, epoch, session_name, first_number, next_number }
                if gateway == self.id =>
            {
                self.accept_login(
                    &AcceptedLogin {
                        id: ConnectionId(connection),
                        session,
                        epoch,
                        first: first_number,
                        next: next_number,
                        session_name,
                    },
                    out,
                )
            }
            Control::Resumed {
                gateway,
                connection,
                session,
                epoch,
                session_name,
                first_number,
                next_number,
                requests,
            } if gateway == self.id => {
                let accepted = AcceptedLogin {
                    id: ConnectionId(connection),
                    session,
                    epoch,
                    first: first_number,
                    next: next_number,
                    session_name,
                };
                self.accept_resume(&accepted, requests, out);
            }
            // The connection was dropped before its record was applied.
            Control::LoginAccepted { gateway, connection, session, epoch, .. }
            | Control::Resumed { gateway, connection, session, epoch, .. }
                if self.is_suspended(gateway) =>
            {
                let is_link = matches!(control, Control::Resumed { .. }) || self.session_entry(session).is_login_linked;
                let lost = Waiting::dropped(ConnectionId(connection), session, epoch, is_link);
                self.suspended.1.push(lost);
            }
            Control::ResumeRefused { gateway, connection, reason } if gateway == self.id => {
                self.refuse_resume(ConnectionId(connection), reason, out);
            }
            Control::RequestsConfirmed { gateway, connection, token, requests } if gateway == self.id => {
                self.confirm(ConnectionId(connection), token, requests, out);
            }
            Control::LoginRejected { gateway, connection, reason } if gateway == self.id => {
                let id = ConnectionId(connection);
                match reason {
                    LoginRejectReason::EarlierSession => self.find_earlier_day(id, false, out),
                    LoginRejectReason::EarlierTimeline => self.find_earlier_day(id, true, out),
                    LoginRejectReason::LostSession => self.end_lost_session(id, out),
                    LoginRejectReason::NotAuthorized | LoginRejectReason::SessionNotAvailable => {
                        self.log_rejection(id, LoginRefusal::Session(reason));
                        self.reject_login(id, reason, out);
                    }
                }
            }
            Control::ConnectionEnded { gateway, connection, why, .. } if gateway == self.id => {
                self.handle_ended(ConnectionId(connection), why, out)
            }
            Control::DayOpened { session_name, .. } => self.open_streams(&session_name, out),
            Control::DayRolled { date, session_name, .. } => {
                self.streams.begin_day(StreamDay::first(&session_name).rolled(date))
            }
            Control::DayClosed { .. } => self.close_streams(out),
            // The connection belongs to another instance of order entry.
            _ => {}
        }
    }

    fn handle_ended(&mut self, id: ConnectionId, end: ConnectionEnd, out: &mut impl Out) {
        let Some(ended) = self.connection(id) else {
            return;
        };
        let session = ended.session;
        let peer = ended.peer;
        let is_link = ended.link.is_some();
        let (why, refusal) = match end {
            ConnectionEnd::Superseded => (DisconnectCause::Superseded, None),
            ConnectionEnd::Resumed => (DisconnectCause::LinkLost, None),
            ConnectionEnd::Operator => (DisconnectCause::Operator, Some(ResumeRefusal::Operator)),
            ConnectionEnd::Logout => {
                let why = ended.leaving.unwrap_or(DisconnectCause::LoggedOut);
                (why, Some(ResumeRefusal::LoggedOut))
            }
        };
        // A client that has logged out or shut down its sending side still expects the responses to its last requests.
        // The connection is closed once it has caught up.
        let must_catch_up = ended.leaving.is_some() && ended.lagging && end != ConnectionEnd::Operator;
        ended.ending |= must_catch_up;
        self.log_session_end(session, peer, why);
        if must_catch_up {
            return;
        }
        if let Some(refusal) = refusal.filter(|_| is_link) {
            let reason = Refusal::Session(refusal as u8);
            let text = refusal.text();
            link::send(id, &NodePacket::Refused { reason, text }, out);
        }
        self.end_connection(id, end == ConnectionEnd::Superseded, out);
    }

    /// Closes a connection that the state machine has ended, so no Disconnect record is needed.
    /// Sends End of Session (`Z`) first if `send_end_of_session`.
    pub(super) fn end_connection(&mut self, id: ConnectionId, send_end_of_session: bool, out: &mut impl Out) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        let session = std::mem::replace(&mut connection.session, SessionId::NONE);
        let mut end_packet = [0; soup::END_OF_SESSION.len()];
        if send_end_of_session && connection.soup.end_of_session(&mut end_packet).is_some() {
            out.send_all(id, &end_packet);
        }
        connection.soup.end();
        if let Some(entry) = self.sessions.get_mut(session.0 as usize)
            && entry.slot == Some(id.slot())
        {
            entry.slot = None;
            self.counters.count_logout();
        }
        self.close(id, true, out);
    }

    /// Starts new streams at number 1, and closes connections that are still reading the previous
    /// day's stream.
    fn open_streams(&mut self, session_name: &[u8; 10], out: &mut impl Out) {
        self.streams.begin_day(StreamDay::first(session_name));
        self.day_over = false;
        for slot in 0..self.connections.len() {
            if let Some(id) = self.connections[slot].as_ref().filter(|c| c.ending).map(|c| c.id) {
                self.end_connection(id, false, out);
            }
        }
        self.counters.logged_in.set(0);
        for entry in &mut self.sessions {
            entry.slot = None;
            entry.next_number = 1;
        }
    }

    /// Ends the day's streams. Each connection gets `Z` once it has been sent its last message.
    fn close_streams(&mut self, out: &mut impl Out) {
        self.day_over = true;
        for slot in 0..self.connections.len() {
            let Some(connection) = self.connections[slot].as_mut() else {
                continue;
            };
            if connection.session == SessionId::NONE {
                continue;
            }
            connection.ending = true;
            let id = connection.id;
            let lagging = connection.lagging;
            self.pause(id, out);
            if !lagging {
                self.end_connection(id, true, out);
            }
        }
    }
}

#[cold]
fn is_broadcast_frame(tag: u32, payload: &[u8]) -> bool {
    tag == TAG_MESSAGE && egress::read_message(payload).is_some_and(|message| is_broadcast(message.packet))
}

/// Sends a new message to its session's connection. Returns whether it was sent.
#[inline]
fn deliver(
    sessions: &mut [super::SessionEntry],
    connections: &mut [Option<Connection>],
    lagging: &mut VecDeque<u32>,
    send_buffer_full: &Counter,
    now_ns: u64,
    message: &Message<'_>,
    out: &mut impl Out,
) -> bool {
    let Some(entry) = sessions.get_mut(message.session.0 as usize) else {
        return false;
    };
    entry.next_number = message.number.0 + 1;
    let Some(slot) = entry.slot else { return false };
    let Some(connection) = connections[slot as usize].as_mut() else {
        return false;
    };
    if removes_liquidity(message.packet) && connection.window.count_execution() {
        rate_limit::charge_execution(connection, now_ns);
    }
    if connection.lagging || connection.next_to_send != message.number.0 {
        if let Some(recent) = &mut connection.recent {
            recent.push(message);
        }
        return false;
    }
    if out.send_all(connection.id, message.packet) {
        connection.next_to_send += 1;
        connection.soup.handle_sent(now_ns);
        return true;
    }
    begin_lagging(connection, lagging, send_buffer_full);
    false
}

/// From now on, the connection is served from its stream file.
#[cold]
fn begin_lagging(connection: &mut Connection, lagging: &mut VecDeque<u32>, send_buffer_full: &Counter) {
    send_buffer_full.add(1);
    connection.lagging = true;
    lagging.push_back(connection.id.slot());
}
