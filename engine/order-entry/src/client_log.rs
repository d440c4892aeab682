//! Writes client events to the event log, with a rate limit so that unauthenticated clients cannot
//! flood it.

use super::{OrderEntry, StreamSource};
use crate::gateway::link::Role;
use lockstep_net::ConnectionId;
use lockstep_record::SessionId;
use lockstep_record::command::DisconnectReason;
use lockstep_runtime::counters::DISCONNECT_CAUSES;
use lockstep_runtime::event_log::{Bucket, DisconnectCause, LogEvent, LoginRefusal, emit};
use std::net::SocketAddr;

const _: () = assert!(DisconnectCause::LinkLost as usize + 1 == DISCONNECT_CAUSES.len());

const SECOND_NS: u64 = 1_000_000_000;

/// Separate rate limits for lines about unauthenticated clients and about participants.
#[derive(Debug)]
pub(super) struct ClientLog {
    unauthenticated: Bucket,
    participants: Bucket,
}

impl ClientLog {
    pub fn new() -> Self {
        Self {
            unauthenticated: Bucket::new(50, SECOND_NS),
            // After a restart all sessions may log in at once.
            participants: Bucket::new(2_000, SECOND_NS / 10),
        }
    }
}

fn disconnect_cause(why: DisconnectReason) -> DisconnectCause {
    match why {
        DisconnectReason::TooSlow => DisconnectCause::TooSlow,
        DisconnectReason::TimedOut => DisconnectCause::Silent,
        DisconnectReason::Violation => DisconnectCause::Violation,
        DisconnectReason::IoError => DisconnectCause::NetworkError,
        DisconnectReason::NodeStop => DisconnectCause::TermEnded,
        DisconnectReason::LinkLost => DisconnectCause::LinkLost,
        DisconnectReason::PeerClosed | DisconnectReason::Suppressed => DisconnectCause::ClientClosed,
    }
}

impl<S: StreamSource> OrderEntry<S> {
    pub(super) fn log_login(
        &mut self,
        user: [u8; 6],
        session: SessionId,
        address: SocketAddr,
        first_number: u64,
        earlier: Option<[u8; 10]>,
    ) {
        if let Some(suppressed) = self.client_log.participants.take(self.now_ns) {
            emit(LogEvent::LoggedIn { user, session: session.0, address, first_number, earlier, suppressed });
        }
    }

    /// Logs a rejected login. Call it before responding to the client.
    pub(super) fn log_rejection(&mut self, id: ConnectionId, why: LoginRefusal) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        let address = connection.peer;
        let Some(login) = &connection.login else {
            return;
        };
        let user = *login.user.padded();
        let bucket = match why {
            LoginRefusal::UnknownUser | LoginRefusal::TooMany | LoginRefusal::Revoked => {
                &mut self.client_log.unauthenticated
            }
            LoginRefusal::WrongPassword
            | LoginRefusal::KeysFull
            | LoginRefusal::NotRetained
            | LoginRefusal::Session(_) => &mut self.client_log.participants,
        };
        if let Some(suppressed) = bucket.take(self.now_ns) {
            emit(LogEvent::LoginRefused { user, address, why, suppressed });
        }
    }

    /// Logs the end of a logged-in connection.
    pub(super) fn log_disconnect(&mut self, session: SessionId, address: SocketAddr, why: DisconnectReason) {
        self.log_session_end(session, address, disconnect_cause(why));
    }

    pub(super) fn log_session_end(&mut self, session: SessionId, address: SocketAddr, why: DisconnectCause) {
        self.counters.disconnects[why as usize].add(1);
        if let Some(suppressed) = self.client_log.participants.take(self.now_ns) {
            emit(LogEvent::Disconnected { session: session.0, address, why, suppressed });
        }
    }

    /// Logs an event of a gateway's connection. With a reason it is a warning.
    pub(super) fn log_gateway(&mut self, id: ConnectionId, what: &'static str, why: Option<&'static str>) {
        if let Some(connection) = self.connection(id) {
            let is_authenticated = !matches!(connection.role(), None | Some(Role::Challenged(_)));
            let address = connection.peer;
            self.log_gateway_at(address, is_authenticated, what, why);
        }
    }

    pub(super) fn log_gateway_at(
        &mut self,
        address: SocketAddr,
        is_authenticated: bool,
        what: &'static str,
        why: Option<&'static str>,
    ) {
        let bucket =
            if is_authenticated { &mut self.client_log.participants } else { &mut self.client_log.unauthenticated };
        if let Some(suppressed) = bucket.take(self.now_ns) {
            emit(LogEvent::GatewayClient {
                what,
                is_warning: why.is_some(),
                user: [b' '; 6],
                address,
                why,
                suppressed,
            });
        }
    }

    /// Logs that the venue closed a connection that had not logged in.
    pub(super) fn log_unauthenticated_close(&mut self, address: SocketAddr, why: DisconnectReason) {
        if !matches!(why, DisconnectReason::TimedOut | DisconnectReason::Violation) {
            return;
        }
        if let Some(suppressed) = self.client_log.unauthenticated.take(self.now_ns) {
            emit(LogEvent::ClosedBeforeLogin { address, why: disconnect_cause(why), suppressed });
        }
    }
}
