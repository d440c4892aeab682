//! Login handling: a worker verifies the password, a record goes to the log, and the client gets
//! its response after the commit.

use super::redirect::LoginTarget;
use super::{AcceptedLogin, Connection, OrderEntry, Out, PendingLogin, SessionEntry, StreamSource, Waiting};
use crate::gateway::link::{self, Role};
use crate::limits::logins::Allowance;
use crate::passwords;
use crate::passwords::{Finding, Verdict};
use lockstep_net::ConnectionId;
use lockstep_record::command::{DisconnectReason, Login};
use lockstep_record::event::LoginRejectReason;
use lockstep_record::{ConnectionEpoch, PartTag, Policy, RECORD_LENGTH_MAX, RecordWriter, SessionId, Source};
use lockstep_runtime::event_log::LoginRefusal;
use lockstep_wire::link::NodePacket;
use lockstep_wire::soup::{self, LoginRequest};

impl<S: StreamSource> OrderEntry<S> {
    pub(super) fn begin_login(&mut self, id: ConnectionId, request: &LoginRequest<'_>, out: &mut impl Out) {
        let login_target = self.login_target();
        if login_target == LoginTarget::Another {
            return self.redirect_login(id, out);
        }
        let Some(connection) = self.connection(id) else {
            return;
        };
        let peer = connection.peer;
        let user = request.user();
        let allowance = self.limits.allowance(user.padded(), peer.ip(), self.now_ns);
        let is_limited_as_key = self.limits.is_key_limited(user.padded(), peer.ip(), self.now_ns);
        let Some(connection) = self.connection(id) else {
            return;
        };
        connection.login = Some(PendingLogin {
            body: request.to_command(id.0, peer),
            user,
            password: request.password().into(),
            is_limited: allowance == Allowance::CacheOnly,
            is_limited_as_key,
            credential_sequence: 0,
        });
        // Keep watching for a disconnect: hashing for a client that is gone would delay other
        // logins.
        self.pause(id, out);
        out.hold(id);
        if allowance == Allowance::Nothing {
            self.counters.logins_limited.add(1);
            self.log_rejection(id, LoginRefusal::TooMany);
            self.reject_login(id, LoginRejectReason::NotAuthorized, out);
        } else if login_target == LoginTarget::Undecided {
            self.await_leader(id);
        } else {
            self.unverified.push_back(id);
        }
    }

    /// Drops a login whose client has shut down its sending side before the response.
    pub fn handle_left(&mut self, id: ConnectionId, out: &mut impl Out) {
        if self.connection(id).is_some_and(|c| c.login.is_some() || c.link.is_some()) {
            self.drop_connection(id, DisconnectReason::PeerClosed, false, out);
        }
    }

    /// Passes the password to the verifier. Returns false if its queue is full.
    pub(super) fn request_verdict(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connection(id) else {
            return true;
        };
        let Some(login) = &connection.login else {
            return true;
        };
        let request = passwords::Request {
            connection: id.0,
            address: connection.peer.ip(),
            user: login.user,
            password: login.password.clone(),
            is_limited: login.is_limited,
            is_limited_as_key: login.is_limited_as_key,
        };
        self.verifier.request(request)
    }

    pub(super) fn poll_verdicts(&mut self, out: &mut impl Out) -> usize {
        let mut work = 0;
        while let Some(verdict) = self.verifier.poll() {
            work += 1;
            let id = ConnectionId(verdict.connection);
            self.record_verdict(&verdict);
            match verdict.finding {
                Finding::Right(session) | Finding::Cached(session) => {
                    if let Some(connection) = self.connection(id) {
                        connection.verified = SessionId(session);
                        connection.other_user_until = verdict.other_user_until;
                        if let Some(login) = &mut connection.login {
                            login.credential_sequence = verdict.credential_sequence;
                        }
                    }
                    if !verdict.is_api_key {
                        self.displace_api_keys(id, out);
                    } else if !self.admit_api_key(id, out) {
                        continue;
                    }
                    if !self.check_retention(id) {
                        self.wait(Waiting::Login(id, SessionId(session)));
                    }
                }
                Finding::Wrong | Finding::Limited | Finding::Revoked => {
                    self.log_rejection(id, refusal(&verdict));
                    self.reject_login(id, LoginRejectReason::NotAuthorized, out);
                }
            }
        }
        work
    }

    fn record_verdict(&mut self, verdict: &Verdict) {
        let now_ns = self.now_ns;
        let user = verdict.user.padded();
        let ip = verdict.address;
        match verdict.finding {
            Finding::Right(_) | Finding::Cached(_) => self.limits.record_success(user, ip, now_ns),
            Finding::Wrong if verdict.is_api_key => self.limits.record_key_failure(user, ip, now_ns),
            Finding::Wrong => self.limits.record_failure(user, verdict.is_known, ip, now_ns),
            Finding::Revoked => {}
            Finding::Limited => self.counters.logins_limited.add(1),
        }
        let is_hashed = matches!(verdict.finding, Finding::Right(_) | Finding::Wrong);
        self.counters.hashed.add(u64::from(is_hashed));
    }

    /// Writes a verified login to the ingress ring. Returns false if the ring is full.
    pub(super) fn write_login(&mut self, id: ConnectionId, session: SessionId) -> bool {
        let gateway = self.id;
        let Some(connection) = self.connection(id) else {
            return true;
        };
        let Some(PendingLogin { body, credential_sequence, .. }) = connection.login else {
            return true;
        };
        let role = connection.role();
        let source = Source { session, epoch: ConnectionEpoch(0), gateway };
        let Some(space) = self.ingress.claim(RECORD_LENGTH_MAX) else {
            return false;
        };
        // The state machine rejects the login if the credential changes before this record.
        let verified = credential_sequence.to_le_bytes();
        let mut record = RecordWriter::new::<Login>(space, source, &body);
        record.part(PartTag::CREDENTIAL_SEQUENCE, Policy::Halt, &verified);
        if let Some(Role::Opening(login)) = role {
            record.part(PartTag::GATEWAY_LOGIN, Policy::Halt, &login.encode());
        }
        let length = record.finish();
        self.ingress.commit(self.term_tag, length);
        self.session_entry(session).is_login_linked = role.is_some();
        true
    }

    pub(super) fn session_entry(&mut self, session: SessionId) -> &mut SessionEntry {
        let at = session.0 as usize;
        if at >= self.sessions.len() {
            // `sessions_max` was raised after this node had started.
            self.sessions.resize(at + 1, SessionEntry::default());
        }
        &mut self.sessions[at]
    }

    pub(super) fn reject_login(&mut self, id: ConnectionId, why: LoginRejectReason, out: &mut impl Out) {
        self.counters.logins_rejected.add(1);
        self.send_login_rejected(id, why, out);
    }

    /// Sends Login Rejected, and closes the connection.
    pub(super) fn send_login_rejected(&mut self, id: ConnectionId, why: LoginRejectReason, out: &mut impl Out) {
        let Some(connection) = self.connection(id) else {
            return;
        };
        let mut response = [0; soup::LOGIN_REJECTED_FRAME_LENGTH];
        if connection.soup.login_rejected(why, &mut response).is_some() {
            out.send_all(id, &response);
        }
        self.drop_connection(id, DisconnectReason::PeerClosed, true, out);
    }

    /// Accepts a committed login, schedules the replay of missed messages, and resumes reading.
    pub(super) fn accept_login(&mut self, accepted: &AcceptedLogin, out: &mut impl Out) {
        let AcceptedLogin { id, session, first, .. } = *accepted;
        // A gateway repeats a login whose link has ended, so the session's orders must not be cancelled yet.
        let if_gone = if self.session_entry(session).is_login_linked {
            DisconnectReason::LinkLost
        } else {
            DisconnectReason::PeerClosed
        };
        let Some(connection) = self.bind_session(accepted, if_gone) else {
            return;
        };
        let peer = connection.peer;
        let login = connection.login.take();
        let lagging = connection.lagging;
        let is_link = connection.link.is_some();
        if !is_link {
            out.refund_accept();
        }
        if let Some(login) = login {
            self.log_login(*login.user.padded(), session, peer, first.0, None);
        }
        let mut response = [0; soup::LOGIN_ACCEPTED_FRAME_LENGTH];
        soup::encode_login_accepted(&accepted.session_name, first.0, &mut response);
        if self.day_over {
            self.read_closed_day(id, lagging, &response, out);
            return;
        }
        self.counters.logins_accepted.add(1);
        if is_link {
            link::send(id, &NodePacket::Opened { session: session.0 }, out);
        }
        out.send_all(id, &response);
        self.begin_session(id, session, out);
    }

    /// Gives a connection its session and its position in the stream. If it has ended meanwhile, the state machine
    /// still considers it connected, so a Disconnect with the reason `if_gone` is written.
    pub(super) fn bind_session(
        &mut self,
        accepted: &AcceptedLogin,
        if_gone: DisconnectReason,
    ) -> Option<&mut Connection> {
        let AcceptedLogin { id, session, epoch, first, next, .. } = *accepted;
        self.session_entry(session).next_number = next.0;
        let now_ns = self.now_ns;
        if !self.connection(id).is_some_and(|c| c.soup.begin(now_ns)) {
            self.wait(Waiting::Disconnect(id, session, epoch, if_gone));
            return None;
        }
        if first < next {
            self.lagging.push_back(id.slot());
        }
        let connection = self.connection(id)?;
        connection.session = session;
        connection.epoch = epoch;
        connection.next_to_send = first.0;
        connection.lagging = first < next;
        Some(connection)
    }

    /// Makes `id` the session's connection, and resumes reading.
    pub(super) fn begin_session(&mut self, id: ConnectionId, session: SessionId, out: &mut impl Out) {
        let before = self.sessions[session.0 as usize].slot.replace(id.slot());
        self.counters.logged_in.add(before.is_none().into());
        // An earlier connection may still catch up after its logout. A session must not occupy many slots that way.
        let earlier = before.and_then(|slot| self.connections[slot as usize].as_ref());
        if let Some(earlier) = earlier.filter(|c| c.ending && c.id != id) {
            self.end_connection(earlier.id, false, out);
        }
        self.resume(id, out);
        out.allow_bypass(id, session);
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Handles a login after the end of the day: sends the rest of the stream, then `Z`. The state
    /// machine does not track this connection, so nothing is read from it, and its end is not
    /// written to the log. Only a session's newest such connection is kept; otherwise a client that
    /// does not read could occupy all slots.
    fn read_closed_day(&mut self, id: ConnectionId, lagging: bool, response: &[u8], out: &mut impl Out) {
        self.counters.logins_accepted.add(1);
        out.send_all(id, response);
        let session = self.connection(id).map(|connection| {
            connection.ending = true;
            connection.session
        });
        let is_older = |c: &&Connection| Some(c.session) == session && c.id != id;
        if let Some(older) = self.connections.iter().flatten().find(is_older) {
            self.drop_connection(older.id, DisconnectReason::PeerClosed, false, out);
        }
        if !lagging {
            self.end_connection(id, true, out);
        }
    }
}

/// The reason for the event log. The client's rejection does not reveal it.
fn refusal(verdict: &Verdict) -> LoginRefusal {
    match (verdict.finding, verdict.is_known) {
        (Finding::Limited, _) => LoginRefusal::TooMany,
        (Finding::Revoked, _) => LoginRefusal::Revoked,
        (_, true) => LoginRefusal::WrongPassword,
        (_, false) => LoginRefusal::UnknownUser,
    }
}
