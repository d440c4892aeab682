//! A client without recovery logic. It sends each request once, and stays on its connection until that ends or it
//! leaves.

use super::checker::{Checker, Connection, Departure, Sent};
use super::host::GatewayHost;
use super::requests::{Requests, message_fingerprint};
use super::{MS, SLACK_NS, STALE_AFTER_NS};
use crate::invariant::{Invariant, Violation};
use crate::message::StreamMessage;
use crate::random::Random;
use crate::summaries::text;
use crate::trace::Trace;
use crate::venue;
use lockstep_client::CURRENT_SESSION;
use lockstep_net::{MemoryNetwork, MemoryStream};
use lockstep_wire::soup::{
    CLIENT_HEARTBEAT, ClientSession, ClientState, ClientTiming, LOGOUT_REQUEST, Login, ServerInput, encode_unsequenced,
};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A running gateway sends a packet within this time: the heartbeat interval, and a margin.
const HEARTBEAT_NS_MAX: u64 = 1_300 * MS;
/// SoupBinTCP's idle timeout.
const IDLE_TIMEOUT_NS: u64 = 15_000 * MS;
const REQUEST_INTERVAL: Duration = Duration::from_millis(60);

/// What a client uses in one step. All times are those of [`Checker::time_of`].
#[derive(Debug)]
pub struct Context<'a> {
    pub now_ns: u64,
    pub network: &'a MemoryNetwork,
    pub gateways: &'a [GatewayHost],
    pub checker: &'a mut Checker,
    pub trace: &'a Trace,
}

/// The client's end of its current connection.
#[derive(Debug)]
struct Socket {
    stream: MemoryStream,
    address: SocketAddr,
    gateway: usize,
    soup: ClientSession,
    unparsed: Vec<u8>,
    /// When it last received a packet, or was not reading.
    received_ns: u64,
    /// After this long a silence it moves to another connection.
    timeout_ns: u64,
    is_accepted: bool,
    /// It has logged out or shut down its side, and reads to the end.
    is_leaving: bool,
    /// The last Debug packet, Login Rejected or End of Session.
    explanation: Option<String>,
}

#[derive(Debug)]
pub struct PlainClient {
    pub session: u32,
    pub host: IpAddr,
    socket: Option<Socket>,
    /// Connections that it no longer uses, and has not closed.
    abandoned: Vec<MemoryStream>,
    /// The trading session and the number of the next message.
    pub position: ([u8; 10], u64),
    requests: Requests,
    random: Random,
    /// When it connects, or sends its next requests.
    due_ns: u64,
    pub stalled_until_ns: u64,
    pub is_trading: bool,
    /// It opens no further connection.
    pub is_finished: bool,
}

impl PlainClient {
    pub fn new(session: u32, random: Random) -> Self {
        Self {
            session,
            host: IpAddr::from([10, 1, 0, session as u8]),
            socket: None,
            abandoned: Vec::new(),
            position: (CURRENT_SESSION, 1),
            requests: Requests::default(),
            random,
            due_ns: 0,
            stalled_until_ns: 0,
            is_trading: true,
            is_finished: false,
        }
    }

    /// The address and the gateway of its connection, if it can send requests.
    pub fn logged_in(&self) -> Option<(SocketAddr, usize)> {
        let socket = self.socket.as_ref()?;
        let is_logged_in = socket.soup.state() == ClientState::LoggedIn && !socket.is_leaving;
        is_logged_in.then_some((socket.address, socket.gateway))
    }

    /// Connects, reads and sends what is due. Returns the work count.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Result<usize, Violation> {
        let Some(mut socket) = self.socket.take() else {
            if cx.now_ns >= self.due_ns && !self.is_finished {
                self.connect(cx);
            }
            return Ok(0);
        };
        let mut work = 0;
        if cx.now_ns < self.stalled_until_ns {
            socket.received_ns = cx.now_ns;
        } else {
            let mut bytes = [0; 4096];
            match socket.stream.read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return self.handle_end(socket, cx).map(|()| 1),
                Ok(count) => {
                    socket.unparsed.extend_from_slice(&bytes[..count]);
                    self.handle_packets(&mut socket, cx)?;
                    work += 1;
                }
            }
        }
        self.run_timers(&mut socket, cx);
        let has_timed_out = self.has_timed_out(&socket, cx);
        self.socket = Some(socket);
        if has_timed_out? {
            let departure = *self.random.pick(&[Departure::Reset, Departure::Silent]);
            self.leave(departure, cx);
            self.due_ns = cx.now_ns;
        } else if self.is_trading && cx.now_ns >= self.due_ns {
            let count = if self.random.happens(2) { 60 } else { 1 };
            (0..count).for_each(|_| self.act(cx));
            self.due_ns = cx.now_ns + self.random.around(REQUEST_INTERVAL);
        }
        Ok(work)
    }

    fn connect(&mut self, cx: &mut Context<'_>) {
        let gateway = self.random.below(cx.gateways.len() as u64) as usize;
        let stream = cx.network.connect(self.host, cx.gateways[gateway].address);
        let address = stream.local_addr();
        cx.trace.note(format_args!("{address} connects to gateway {gateway}"));
        let connection = Connection::new(gateway, cx.now_ns);
        cx.checker.connections.insert(address, connection);
        let timing = ClientTiming { idle_timeout_ns: u64::MAX, ..ClientTiming::default() };
        self.socket = Some(Socket {
            stream,
            address,
            gateway,
            soup: ClientSession::new(cx.now_ns, timing),
            unparsed: Vec::new(),
            received_ns: cx.now_ns,
            timeout_ns: *self.random.pick(&[1_500 * MS, IDLE_TIMEOUT_NS]),
            is_accepted: false,
            is_leaving: false,
            explanation: None,
        });
    }

    fn handle_packets(&mut self, socket: &mut Socket, cx: &mut Context<'_>) -> Result<(), Violation> {
        let address = socket.address;
        let mut rest = &socket.unparsed[..];
        let broken = |what| Violation::new(Invariant::Streams, format!("{address}: {what}"));
        socket.received_ns = cx.now_ns;
        loop {
            let decoded = socket.soup.handle_bytes(rest, cx.now_ns);
            let decoded = decoded.map_err(|violation| broken(violation.to_string()))?;
            if decoded.consumed == 0 {
                break;
            }
            rest = &rest[decoded.consumed..];
            match decoded.input {
                Some(ServerInput::LoginAccepted { session, number }) => {
                    let name = text(&session);
                    let number = number.0;
                    let what = format!("is logged in to {name}, next message {number}");
                    // After a forced promotion, a lower number is the first message that was lost.
                    let is_truncated = !cx.checker.forks.is_empty() && number < self.position.1;
                    let is_requested = session == self.position.0 && (number == self.position.1 || is_truncated);
                    if self.position.0 != CURRENT_SESSION && !is_requested {
                        return Err(broken(format!("{what}, but requested {:?}", self.position)));
                    }
                    cx.trace.note(format_args!("{address} {what}"));
                    self.position = (session, number);
                    socket.is_accepted = true;
                }
                Some(ServerInput::Sequenced { number, payload }) => {
                    let message = StreamMessage::of(self.position.0, self.session, number.0, payload);
                    let kind = char::from(payload[0]);
                    cx.trace.note(format_args!("{address} receives {}: {kind}", number.0));
                    cx.checker.received.push(message);
                    self.position.1 = number.0 + 1;
                }
                Some(ServerInput::Debug(text)) => {
                    socket.explanation = Some(String::from_utf8_lossy(text).into_owned());
                }
                Some(last @ (ServerInput::LoginRejected(_) | ServerInput::EndOfSession)) => {
                    socket.explanation.get_or_insert(format!("{last:?}"));
                    self.position = (CURRENT_SESSION, self.random.below(2));
                }
                Some(ServerInput::Unsequenced(_)) => return Err(broken("unsequenced data".into())),
                None => {}
            }
        }
        socket.unparsed = rest.to_vec();
        Ok(())
    }

    fn handle_end(&mut self, socket: Socket, cx: &mut Context<'_>) -> Result<(), Violation> {
        let address = socket.address;
        let why = &socket.explanation;
        cx.trace.note(format_args!("the connection of {address} ends: {why:?}"));
        self.due_ns = cx.now_ns + self.random.around(Duration::from_millis(200));
        if socket.is_leaving || !socket.is_accepted {
            return Ok(());
        }
        // A close waits only for a limited time, so the explanation may not reach a stalled reader. The disconnect
        // still needs a cause. A frozen gateway notices the end of that time only when it thaws.
        let stall_end_ns = self.stalled_until_ns;
        let mut freezes = cx.gateways[socket.gateway].freezes.iter();
        let freeze = freezes.find(|it| it.start < stall_end_ns + SLACK_NS && stall_end_ns < it.end);
        let was_stalled = cx.now_ns < freeze.map_or(stall_end_ns, |it| it.end) + SLACK_NS;
        let explanation = match socket.explanation {
            None if was_stalled => Some("while stalled".to_owned()),
            received => received,
        };
        cx.checker.handle_disconnect(address, cx.now_ns, explanation, cx.gateways)
    }

    /// Sends the login once the connection is open, and then heartbeats.
    fn run_timers(&self, socket: &mut Socket, cx: &Context<'_>) {
        if socket.soup.state() == ClientState::Connected {
            let login = Login::new(&venue::user(self.session), venue::PASSWORD, self.position.1);
            let login = Login { session: self.position.0, ..login.expect("constants") };
            let mut soup = socket.soup.clone();
            let mut packet = [0; 64];
            let length = soup.log_in(&login, cx.now_ns, &mut packet);
            if socket.send(&packet[..length.expect("the first login")], cx.now_ns) {
                socket.soup = soup;
            }
        } else if !socket.is_leaving && socket.soup.poll_timer(cx.now_ns).is_some() {
            socket.send(&CLIENT_HEARTBEAT, cx.now_ns);
        }
    }

    /// Whether it gives up its connection. Fails if a running gateway has sent no heartbeat.
    fn has_timed_out(&self, socket: &Socket, cx: &Context<'_>) -> Result<bool, Violation> {
        let gateway = &cx.gateways[socket.gateway];
        let silent_ns = cx.now_ns - socket.received_ns;
        let is_logged_in = socket.soup.state() == ClientState::LoggedIn && !socket.is_leaving;
        let opened_ns = cx.checker.connections[&socket.address].opened_ns;
        if is_logged_in
            && silent_ns > HEARTBEAT_NS_MAX
            && !gateway.has_crashed_since(opened_ns)
            && !gateway.was_frozen_since(socket.received_ns)
        {
            let address = socket.address;
            let ms = silent_ns / MS;
            let what = format!("{address} has received no heartbeat for {ms} ms");
            return Err(Violation::new(Invariant::Connection, what));
        }
        // A login that is in flight may overtake the next one, with or without a gateway. Only one that a frozen
        // gateway holds must not.
        let is_held = gateway.frozen_for_ns(cx.now_ns) > 2 * STALE_AFTER_NS;
        let may_hurry = is_logged_in || !socket.is_accepted && is_held;
        Ok(silent_ns > IDLE_TIMEOUT_NS || may_hurry && silent_ns > socket.timeout_ns)
    }

    /// Sends one random request, if it is logged in.
    pub fn act(&mut self, cx: &mut Context<'_>) {
        let (Some((address, _)), Some(socket)) = (self.logged_in(), &mut self.socket) else {
            return;
        };
        let mut message = [0; 64];
        let mut packet = [0; 128];
        let length = self.requests.encode_some(&mut self.random, &mut message);
        let message = &message[..length];
        let length = encode_unsequenced(message, &mut packet);
        if socket.send(&packet[..length], cx.now_ns) {
            let sent = &mut cx.checker.connection(address).sent;
            sent.push(Sent { fingerprint: message_fingerprint(message), at_ns: cx.now_ns });
            let number = sent.len();
            let kind = char::from(message[0]);
            cx.trace.note(format_args!("{address} sends request {number}: {kind}"));
        }
    }

    /// Leaves its connection. Its next one may come before or after the end of the grace period.
    pub fn leave(&mut self, departure: Departure, cx: &mut Context<'_>) {
        let Some(mut socket) = self.socket.take() else {
            return;
        };
        cx.trace.note(format_args!("{} leaves: {departure:?}", socket.address));
        cx.checker.connection(socket.address).left = Some((departure, cx.now_ns));
        let absence = Duration::from_millis(*self.random.pick(&[100, 1_000, 5_000]));
        self.due_ns = cx.now_ns + self.random.around(absence);
        socket.is_leaving = true;
        match departure {
            Departure::Reset => return socket.stream.reset(),
            Departure::Silent => return self.abandoned.push(socket.stream),
            Departure::HalfClose => socket.stream.finish_sending(),
            Departure::Logout => _ = socket.send(&LOGOUT_REQUEST, cx.now_ns),
        }
        self.socket = Some(socket);
    }
}

impl Socket {
    /// Returns whether the packet was written. If the connection has failed, the next read ends it.
    fn send(&mut self, packet: &[u8], now_ns: u64) -> bool {
        let Ok(count) = self.stream.write(packet) else {
            return false;
        };
        assert_eq!(count, packet.len(), "no outage fills the socket's buffer");
        self.soup.handle_sent(now_ns);
        true
    }
}
