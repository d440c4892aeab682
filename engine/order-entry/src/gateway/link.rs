//! The node's side of a gateway's connections: the handshake, and the links that carry its clients
//! (`docs/reference/gateway-protocol.md`).
//!
//! After its handshake a link is a client's connection like any other, with shorter timeouts. The difference is its
//! end: unless the gateway reports that the client is gone, the log records a lost link, which the gateway may resume.

use crate::redirect::LoginTarget;
use crate::{AcceptedLogin, Connection, OrderEntry, Out, StreamSource, Waiting};
use lockstep_net::ConnectionId;
use lockstep_record::command::{DisconnectReason, Resume};
use lockstep_record::{
    ConnectionEpoch, GatewayLogin, RECORD_LENGTH_MAX, RecordWriter, ResumeRefusal, SessionId, Source,
};
use lockstep_wire::link::{
    self, Departure, GatewayPacket, Hello, LinkError, NodePacket, PACKET_LENGTH_MAX, Refusal, Request, Transcript,
};
use lockstep_wire::soup::{self, Frame, ServerSession, State, Timing, packet_type};
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};

const UNKNOWN_KEY: &str =
    "the node does not have this gateway's key: copy it into the node's directory logins.gateway_keys";

/// Who has connected. The type of the first packet decides it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Unknown,
    Client,
    Gateway,
}

/// What a connection from a gateway has in addition, from its hello on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub hello: Hello,
    pub role: Role,
    /// The watch connection of the same gateway. Set once it carries a client.
    pub watch: Option<ConnectionId>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    /// Not authenticated yet.
    Challenged(Transcript),
    Watch,
    /// It carries a client from its login on.
    Opening(GatewayLogin),
    /// It continues a client's connection.
    Resuming {
        token: u64,
        next_number: u64,
    },
    /// The gateway has reported that its client is gone.
    Departed,
}

impl Connection {
    pub(crate) fn role(&self) -> Option<Role> {
        self.link.map(|link| link.role)
    }

    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.role(), Some(Role::Watch))
    }

    /// The reason of the Disconnect record, if the connection ends because of `why`.
    pub(crate) fn disconnect_reason(&self, why: DisconnectReason) -> DisconnectReason {
        let is_transport =
            matches!(why, DisconnectReason::PeerClosed | DisconnectReason::TimedOut | DisconnectReason::IoError);
        match self.role() {
            Some(Role::Opening(_) | Role::Resuming { .. }) if is_transport => DisconnectReason::LinkLost,
            _ => why,
        }
    }
}

/// Sends a packet of the gateway protocol. Returns false if the send buffer is full.
pub(crate) fn send(id: ConnectionId, packet: &NodePacket<'_>, out: &mut impl Out) -> bool {
    let mut bytes = [0; PACKET_LENGTH_MAX];
    let length = packet.encode(&mut bytes);
    out.send_all(id, &bytes[..length])
}

impl<S: StreamSource> OrderEntry<S> {
    /// Like `take_packets`, for a connection that is not known to be a client's. An incomplete first header is left to
    /// SoupBinTCP, which refuses an invalid length at once.
    #[inline(never)]
    pub(crate) fn take_other_packets(&mut self, id: ConnectionId, bytes: &[u8], out: &mut impl Out) -> usize {
        let (passed, has_packets) = self.take_prelude(id, bytes, out);
        let Some(connection) = self.connection(id).filter(|_| has_packets) else {
            return passed;
        };
        let bytes = &bytes[passed..];
        connection.origin = match (connection.origin, bytes.get(2)) {
            (Origin::Unknown, Some(&link::kind::HELLO)) => Origin::Gateway,
            (Origin::Unknown, Some(_)) => Origin::Client,
            (origin, _) => origin,
        };
        match connection.origin {
            Origin::Gateway => passed + self.take_link_packets(id, bytes, out),
            Origin::Unknown | Origin::Client => passed + self.take_packets(id, bytes, out),
        }
    }

    /// Like `take_packets`, for a connection that begins with a hello.
    fn take_link_packets(&mut self, id: ConnectionId, bytes: &[u8], out: &mut impl Out) -> usize {
        // The process may have been frozen since this duty cycle read the clock.
        let stall_ns = self.gateways.platform.monotonic_ns().saturating_sub(self.now_ns);
        self.close_gateways_after(stall_ns, out);
        let mut consumed = 0;
        loop {
            let accepting = self.accepting;
            let is_open = |c: &&mut Connection| c.soup.state() != State::Ended;
            let Some(connection) = self.connection(id).filter(is_open) else {
                return bytes.len();
            };
            if !accepting || connection.paused {
                self.pause(id, out);
                return consumed;
            }
            let rest = &bytes[consumed..];
            let taken = link::split(rest).and_then(|frame| match frame {
                Some(frame) => self.take_link_packet(id, &frame, &rest[..frame.length()], out),
                None => Ok(0),
            });
            match taken {
                Ok(0) => return consumed,
                Ok(length) => consumed += length,
                Err(error) => {
                    self.counters.violations.add(1);
                    self.log_gateway(id, "gateway refused", Some(error.summary()));
                    let mut text = [0; soup::DEBUG_PACKET_LENGTH_MAX];
                    let length = soup::encode_debug(&error, &mut text);
                    let text = str::from_utf8(&text[soup::FRAME_HEADER_LENGTH..length]);
                    self.refuse_link(id, Refusal::Other, text.unwrap_or_default(), out);
                }
            }
        }
    }

    /// Returns the number of bytes consumed: the whole `packet`, or 0 under backpressure.
    fn take_link_packet(
        &mut self,
        id: ConnectionId,
        frame: &Frame<'_>,
        packet: &[u8],
        out: &mut impl Out,
    ) -> Result<usize, LinkError> {
        let now_ns = self.now_ns;
        let connection = self.connection(id).expect("the caller has found it");
        let Some(link) = connection.link else {
            return self.challenge(id, frame, out).map(|()| packet.len());
        };
        if let Role::Challenged(transcript) = link.role {
            match self.gateways.key(link.hello.fingerprint) {
                Some(key) => {
                    let request = transcript.parse_request(key, frame)?;
                    self.take_request(id, link, request, out);
                }
                None => self.refuse_key(id, out),
            }
            return Ok(packet.len());
        }
        let is_logged_in = connection.soup.state() == State::LoggedIn;
        let has_client = is_logged_in && !connection.is_watch();
        match GatewayPacket::parse(frame)? {
            GatewayPacket::Soup(_) if !connection.is_watch() => return Ok(self.take_packets(id, packet, out)),
            GatewayPacket::Soup(frame) if frame.packet_type == packet_type::CLIENT_HEARTBEAT => {
                // The connection may have been handed over to release 0.3.0.
                self.gateways.set_release(id, None);
                return Ok(self.take_packets(id, packet, out));
            }
            GatewayPacket::Release(release) if connection.is_watch() => {
                connection.soup.handle_received(now_ns);
                self.gateways.set_release(id, Some(release));
            }
            GatewayPacket::ClientsMax(count) if connection.is_watch() => self.gateways.set_clients_max(id, count),
            GatewayPacket::UpgradeQuery(binary) if connection.is_watch() => {
                connection.soup.handle_received(now_ns);
                self.report_upgrade(id, binary, out);
            }
            GatewayPacket::StaleRequest(payload) if has_client => {
                connection.soup.handle_received(now_ns);
                if self.take_message::<true>(id, payload, out) == Some(false) {
                    return Ok(0);
                }
            }
            GatewayPacket::ClientGone(why) if !connection.is_watch() => {
                let role = Role::Departed;
                connection.link = Some(Link { role, ..link });
                let why = match why {
                    Departure::Lost => DisconnectReason::IoError,
                    Departure::TimedOut => DisconnectReason::TimedOut,
                    Departure::Violation => DisconnectReason::Violation,
                    Departure::GatewayStop => DisconnectReason::PeerClosed,
                };
                self.drop_connection(id, why, true, out);
            }
            GatewayPacket::Ignored => connection.soup.handle_received(now_ns),
            _ => return Err(LinkError::Unexpected(frame.packet_type)),
        }
        Ok(packet.len())
    }

    /// Responds to a hello.
    fn challenge(&mut self, id: ConnectionId, frame: &Frame<'_>, out: &mut impl Out) -> Result<(), LinkError> {
        let (hello, version) = Hello::parse(frame)?;
        if hello.partition != u16::from(self.gateways.partition) {
            self.refuse_partition(id, hello.partition, out);
            return Ok(());
        }
        self.refresh_gateway_keys(out);
        let nonce = self.gateways.next_nonce();
        let Some(key) = self.gateways.key(hello.fingerprint) else {
            self.refuse_key(id, out);
            return Ok(());
        };
        let mut packet = [0; PACKET_LENGTH_MAX];
        let (transcript, length) = Transcript::challenge(key, frame, version, nonce, &mut packet);
        out.send_all(id, &packet[..length]);
        // A gateway that freezes during the handshake cannot log its client in later. The hello is not authenticated,
        // so it cannot ask for a longer login timeout.
        let timing = Timing {
            login_timeout_ns: hello.stale_after_ns.min(self.timing.login_timeout_ns),
            heartbeat_interval_ns: hello.stale_after_ns / 4,
            idle_timeout_ns: hello.stale_after_ns,
        };
        let soup = ServerSession::new(self.now_ns, timing);
        if let Some(connection) = self.connection(id) {
            connection.soup = soup;
            connection.link = Some(Link { hello, role: Role::Challenged(transcript), watch: None });
        }
        Ok(())
    }

    /// Handles the authenticated request that ends the handshake.
    fn take_request(&mut self, id: ConnectionId, link: Link, request: Request, out: &mut impl Out) {
        // A gateway limits the rate of its own clients' connections.
        out.refund_accept();
        let (role, client, session) = match request {
            Request::Watch => return self.begin_watch(id, link, out),
            Request::Open { token, grace_ns, client } => {
                (Role::Opening(GatewayLogin { token, grace_ns }), client, None)
            }
            Request::Resume { token, session, next_number, client } => {
                (Role::Resuming { token, next_number }, client, Some(SessionId(session)))
            }
        };
        let watch = self.gateways.watch_of(&link.hello);
        if self.serving_term() == 0 {
            return self.refuse_link(id, Refusal::NotLeader, "this node is not the leader", out);
        } else if watch.is_none() {
            let text = "this gateway has no watch connection to this node";
            return self.refuse_link(id, Refusal::Other, text, out);
        }
        let Some(connection) = self.connection(id) else {
            return;
        };
        connection.peer = client;
        connection.link = Some(Link { role, watch, ..link });
        if let Some(session) = session {
            connection.verified = session;
            connection.soup.skip_login();
            self.pause(id, out);
            out.hold(id);
            self.wait(Waiting::Resume(id));
        }
    }

    /// Writes a link's Resume record to the ingress ring. Returns false if the ring is full.
    pub(crate) fn write_resume(&mut self, id: ConnectionId) -> bool {
        let gateway = self.id;
        let is_pending = |c: &&mut Connection| c.soup.state() == State::LoginPending;
        let Some(connection) = self.connection(id).filter(is_pending) else {
            return true;
        };
        let Some(Role::Resuming { token, next_number }) = connection.role() else {
            return true;
        };
        let source = Source { session: connection.verified, epoch: ConnectionEpoch(0), gateway };
        let body = Resume {
            connection: id.0,
            requested_number: next_number,
            peer_address: octets(connection.peer),
            peer_port: connection.peer.port(),
            _reserved: Default::default(),
            token,
        };
        let Some(space) = self.ingress.claim(RECORD_LENGTH_MAX) else {
            return false;
        };
        let length = RecordWriter::new(space, source, &body).finish();
        self.ingress.commit(self.term_tag, length);
        true
    }

    /// Continues a client's connection on the link of a committed Resume record.
    pub(crate) fn accept_resume(&mut self, accepted: &AcceptedLogin, applied: u64, out: &mut impl Out) {
        let id = accepted.id;
        let session = accepted.session;
        if self.bind_session(accepted, DisconnectReason::LinkLost).is_none() {
            return;
        }
        self.counters.resumed.add(1);
        self.log_gateway(id, "resumed through a gateway", None);
        send(id, &NodePacket::Resumed { applied }, out);
        self.begin_session(id, session, out);
        // The previous leader may have had more connections than this node.
        self.displace_api_keys(id, out);
    }

    /// Ends a link for good, because the state machine has ended its client's connection.
    pub(crate) fn refuse_resume(&mut self, id: ConnectionId, why: ResumeRefusal, out: &mut impl Out) {
        self.counters.resumes_refused.add(1);
        self.log_gateway(id, "resume refused", Some(why.text()));
        self.refuse_link(id, Refusal::Session(why as u8), why.text(), out);
    }

    #[cold]
    fn refuse_partition(&mut self, id: ConnectionId, found: u16, out: &mut impl Out) {
        self.log_gateway(id, "gateway refused", Some("it serves another partition"));
        let mut text = [0; 128];
        let unused = {
            let mut rest = &mut text[..];
            let ours = self.gateways.partition;
            let _ = write!(
                rest,
                "the node belongs to partition {ours}, and this gateway to partition {found}: correct gateway.nodes or gateway.partition"
            );
            rest.len()
        };
        let text = str::from_utf8(&text[..text.len() - unused]).unwrap_or_default();
        self.refuse_link(id, Refusal::Other, text, out);
    }

    fn refuse_key(&mut self, id: ConnectionId, out: &mut impl Out) {
        self.log_gateway(id, "gateway refused", Some(UNKNOWN_KEY));
        self.refuse_link(id, Refusal::Key, UNKNOWN_KEY, out);
    }

    pub(crate) fn refuse_link(&mut self, id: ConnectionId, reason: Refusal, text: &str, out: &mut impl Out) {
        send(id, &NodePacket::Refused { reason, text }, out);
        self.drop_connection(id, DisconnectReason::IoError, true, out);
    }

    /// The term in which this node accepts links; 0 = none.
    pub(super) fn serving_term(&self) -> u64 {
        match self.login_target() {
            LoginTarget::This => self.term_tag.into(),
            LoginTarget::Another | LoginTarget::Undecided => 0,
        }
    }
}

fn octets(address: SocketAddr) -> [u8; 16] {
    match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}
