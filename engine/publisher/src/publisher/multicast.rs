//! Multicasts the ITCH stream in MoldUDP64 datagrams, with heartbeats and the end of a session.
//!
//! It never blocks. Receivers recover what it drops or omits from the retransmission server.

use lockstep_config::FeedConfig;
use lockstep_feed::{Checkpoint, FeedDay, StreamId};
use lockstep_net::{DatagramSocket, Endpoint};
use lockstep_order_entry::Network;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::mold::{self, PacketBuilder};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

const MS: u64 = 1_000_000;
const HEARTBEAT_NS: u64 = 1_000 * MS;
/// The first heartbeat after a message comes early, because only a later datagram reveals the loss of the last one.
const TAIL_HEARTBEAT_NS: u64 = 5 * MS;
/// This many heartbeats are replaced by End of Session. Then nothing is sent until the next session.
const END_REPEATS: u32 = 30;
/// The requested send buffer. The kernel caps it at `net.core.wmem_max`.
const SEND_BUFFER_BYTES: u32 = 4 << 20;
/// Datagrams that may wait for space in the send buffer: 23 MB, or the opening of a book of 600,000 orders.
const BACKLOG_MAX: usize = 16_384;
/// If the send buffer accepts nothing for this long, datagrams are dropped, so that the TCP feed continues.
const STALL_NS_MAX: u64 = 100 * MS;
const WARNING_PERIOD_NS: u64 = 10_000 * MS;

/// The socket that sends to the configured group.
#[derive(Debug)]
pub struct MulticastSocket {
    socket: DatagramSocket,
    group: SocketAddr,
}

impl MulticastSocket {
    /// `None` if no group is configured. The error names the key.
    pub fn bind(config: &FeedConfig, network: &impl Network) -> Result<Option<Self>, Fatal> {
        let Some((group, interface)) = config.multicast.zip(config.multicast_interface) else {
            return Ok(None);
        };
        let ttl = config.multicast_ttl;
        let endpoint = Endpoint::MulticastSender { group, interface, ttl };
        let socket = network.bind_datagram(endpoint, SEND_BUFFER_BYTES).map_err(|error| {
            let what = format!(
                "feed.multicast_interface = \"{interface}\": cannot send to {group}: {error}; name the IPv4 address of a NIC of \
                 this host that is up, as shown by `ip address`"
            );
            Fatal::new(ExitCode::Bind, what)
        })?;
        Ok(Some(Self { socket, group: group.into() }))
    }
}

#[derive(Debug)]
pub(super) struct Multicast {
    sender: Sender,
    session: Option<Session>,
    /// Messages are numbered but not sent.
    is_muted: bool,
    heartbeat_ns: u64,
}

#[derive(Debug)]
struct Session {
    name: [u8; 10],
    packet: PacketBuilder,
    /// Once the session has ended: how often that is still to be repeated.
    end_repeats: Option<u32>,
}

impl Session {
    fn new(name: [u8; 10], next_number: u64, is_open: bool) -> Self {
        Self { name, packet: PacketBuilder::new(&name, next_number), end_repeats: (!is_open).then_some(END_REPEATS) }
    }
}

impl Multicast {
    pub fn new(socket: MulticastSocket, counters: &Counters) -> Self {
        Self {
            sender: Sender {
                socket,
                backlog: VecDeque::new(),
                now_ns: 0,
                blocked_ns: None,
                warning_ns: 0,
                sent: counters.counter(CounterId::FeedDatagrams),
                dropped: counters.counter(CounterId::FeedDatagramsDropped),
            },
            session: None,
            is_muted: true,
            heartbeat_ns: 0,
        }
    }

    /// Continues after a checkpoint. Messages that were not flushed are discarded.
    pub fn resume(&mut self, checkpoint: &Checkpoint) {
        let next_number = checkpoint.mark(StreamId::ITCH).count + 1;
        let session = |day: FeedDay| Session::new(day.session_name, next_number, checkpoint.is_open);
        self.session = checkpoint.day.map(session);
    }

    /// Begins a duty cycle. Returns whether the socket can take more messages.
    pub fn poll_ready(&mut self, now_ns: u64) -> bool {
        self.sender.now_ns = now_ns;
        self.sender.send_backlog();
        self.sender.backlog.is_empty()
    }

    pub fn set_muted(&mut self, is_muted: bool) {
        if is_muted != self.is_muted {
            self.flush();
            self.is_muted = is_muted;
        }
    }

    pub fn begin_day(&mut self, day: &FeedDay) {
        if !day.is_rolled {
            self.flush();
            self.session = Some(Session::new(day.session_name, 1, true));
        }
    }

    /// Appends the next ITCH message, and sends the datagram before it if that is full.
    #[inline]
    pub fn push(&mut self, message: &[u8]) {
        let push = |session: &mut Option<Session>| session.as_mut().is_some_and(|it| it.packet.push(message));
        if !push(&mut self.session) {
            self.flush();
            assert!(push(&mut self.session), "a message belongs to a session, and fits a datagram");
        }
    }

    pub fn end_session(&mut self) {
        self.flush();
        if let Some(session) = &mut self.session {
            session.end_repeats = Some(END_REPEATS);
            self.heartbeat_ns = 0;
        }
        // The next session may begin before the next heartbeat.
        if !self.is_muted {
            self.send_heartbeat();
        }
    }

    /// Sends the incomplete datagram.
    pub fn flush(&mut self) {
        let Some(Session { packet, .. }) = self.session.as_mut().filter(|it| !it.packet.is_empty()) else {
            return;
        };
        if !self.is_muted {
            self.sender.send(packet.as_bytes());
        }
        packet.begin_next();
        self.heartbeat_ns = self.sender.now_ns + TAIL_HEARTBEAT_NS;
    }

    /// Sends a heartbeat or End of Session if it is due. Call it only after [`Self::flush`].
    pub fn send_heartbeat(&mut self) {
        let now_ns = self.sender.now_ns;
        let Some(session) = self.session.as_mut().filter(|_| now_ns >= self.heartbeat_ns) else {
            return;
        };
        self.heartbeat_ns = now_ns + HEARTBEAT_NS;
        let name = &session.name;
        let number = session.packet.next_number();
        match &mut session.end_repeats {
            None => self.sender.send(&mold::heartbeat(name, number)),
            Some(0) => {}
            Some(repeats) => {
                *repeats -= 1;
                self.sender.send(&mold::end_of_session(name, number));
            }
        }
    }

    /// The time until it next has work.
    pub fn timeout_ns(&self, is_live: bool) -> Option<u64> {
        if !self.sender.backlog.is_empty() {
            return Some(MS / 10);
        }
        let has_heartbeats = is_live && self.session.is_some();
        has_heartbeats.then(|| self.heartbeat_ns.saturating_sub(self.sender.now_ns))
    }
}

/// Sends datagrams in order, and queues them while the send buffer is full.
#[derive(Debug)]
struct Sender {
    socket: MulticastSocket,
    backlog: VecDeque<Vec<u8>>,
    /// The beginning of the duty cycle.
    now_ns: u64,
    /// Since when the send buffer has accepted nothing.
    blocked_ns: Option<u64>,
    warning_ns: u64,
    sent: Counter,
    dropped: Counter,
}

impl Sender {
    fn send(&mut self, datagram: &[u8]) {
        self.send_backlog();
        if self.backlog.len() >= BACKLOG_MAX {
            self.drop_datagram(&ErrorKind::WouldBlock.into());
        } else if !self.backlog.is_empty() || !self.try_send(datagram) {
            self.backlog.push_back(datagram.to_vec());
        }
    }

    fn send_backlog(&mut self) {
        while let Some(datagram) = self.backlog.pop_front() {
            if !self.try_send(&datagram) {
                return self.backlog.push_front(datagram);
            }
        }
    }

    /// Returns false if the datagram must be sent again later.
    fn try_send(&mut self, datagram: &[u8]) -> bool {
        let Err(error) = self.socket.socket.send_to(datagram, self.socket.group) else {
            self.blocked_ns = None;
            self.sent.add(1);
            return true;
        };
        let may_wait = error.kind() == ErrorKind::WouldBlock
            && self.now_ns < *self.blocked_ns.get_or_insert(self.now_ns) + STALL_NS_MAX;
        if !may_wait {
            self.drop_datagram(&error);
        }
        !may_wait
    }

    #[cold]
    fn drop_datagram(&mut self, error: &io::Error) {
        self.dropped.add(1);
        if self.now_ns >= self.warning_ns {
            self.warning_ns = self.now_ns + WARNING_PERIOD_NS;
            tracing::warn!(
                %error,
                group = %self.socket.group,
                dropped = self.dropped.get(),
                "feed: multicast datagrams are dropped; check the NIC of feed.multicast_interface"
            );
        }
    }
}
