//! One TCP connection: its life cycle, its deadlines, and how it ends.

use super::reason::Reason;
use super::standby::StandbyWait;
use crate::shared::{Snapshot, Ticket};
use crate::store::Cursor;
use lockstep_admin_api::protocol::Durability;
use lockstep_net::{Close, ConnectionId, Connections, ListenerId};
use lockstep_record::StreamNumber;
use lockstep_record::event::LoginRejectReason;
use lockstep_wire::soup::{
    DEBUG_PACKET_LENGTH_MAX, END_OF_SESSION, LOGIN_ACCEPTED_FRAME_LENGTH, LOGIN_REJECTED_FRAME_LENGTH, ServerSession,
    State, Timing, encode_debug, encode_login_rejected,
};
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) const SECOND_NS: u64 = 1_000_000_000;

const TIMING: Timing = Timing {
    login_timeout_ns: 5 * SECOND_NS,
    heartbeat_interval_ns: SECOND_NS,
    // Twice the specification's, because some libraries send their first heartbeat after 20 s.
    idle_timeout_ns: 30 * SECOND_NS,
};
/// How long a subscriber may read nothing while messages wait, or wait for a verdict or a snapshot.
pub(super) const STALL_NS_MAX: u64 = 60 * SECOND_NS;
/// How long a connection that ends with a reason may take to read it.
const CLOSE_NS_MAX: u64 = 2 * SECOND_NS;
/// The part of a send buffer that is kept free for the last packets.
const RESERVED_BYTES: usize = DEBUG_PACKET_LENGTH_MAX + LOGIN_REJECTED_FRAME_LENGTH;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Port {
    Public,
    DropCopy,
}

impl Port {
    /// The agent listens on the public port first.
    pub fn of(listener: ListenerId) -> Self {
        match listener.0 {
            0 => Self::Public,
            _ => Self::DropCopy,
        }
    }
}

#[derive(Debug)]
pub(super) enum Phase {
    AwaitingLogin,
    /// A drop copy login waits for its verdict.
    Authenticating {
        session: [u8; 10],
        number: u64,
    },
    /// The login waits until the store has reached the requested number.
    Seeking(Cursor),
    /// Reads the past, on a budget that all replays share.
    Replaying(Cursor),
    /// Has reached the end of its stream, and is served in every duty cycle.
    Following(Cursor),
    /// The login was accepted for `session`.
    AwaitingSnapshot {
        ticket: Ticket,
        session: [u8; 10],
    },
    /// `sent` may be in the middle of a packet, so nothing else can be sent.
    SendingSnapshot {
        ticket: Ticket,
        snapshot: Arc<Snapshot>,
        sent: usize,
    },
    /// The connection is reset at `until_ns`, unless the peer has closed it.
    Closing {
        until_ns: u64,
    },
}

impl Phase {
    pub fn depends_on_publisher(&self) -> bool {
        !matches!(self, Self::AwaitingLogin | Self::SendingSnapshot { .. } | Self::Closing { .. })
    }
}

#[derive(Debug)]
pub(super) struct Subscriber {
    pub id: ConnectionId,
    pub port: Port,
    pub peer: SocketAddr,
    pub soup: ServerSession,
    pub phase: Phase,
    /// False if it was refused, so that it does not count against the limits.
    pub is_admitted: bool,
    /// Whether the connection has one of the slots that are reserved for the venue's own subscribers.
    pub is_reserved: bool,
    /// Whether it has logged in for the ITCH stream. It stays set while the connection reads the end of its session.
    pub is_itch: bool,
    /// When the phase began or, while messages are sent, when the send buffer last had space for them.
    pub progress_ns: u64,
    /// The number of the last replay chunk that it received.
    pub last_chunk: u64,
    /// Whether it waits for the store's worker.
    pub is_reading: bool,
    /// What was last announced to a drop copy subscriber.
    durability: Option<Durability>,
    pub standby_wait: StandbyWait,
}

impl Subscriber {
    pub fn new(id: ConnectionId, port: Port, peer: SocketAddr, now_ns: u64) -> Self {
        Self {
            id,
            port,
            peer,
            soup: ServerSession::new(now_ns, TIMING),
            phase: Phase::AwaitingLogin,
            is_admitted: false,
            is_reserved: false,
            is_itch: false,
            progress_ns: now_ns,
            last_chunk: 0,
            is_reading: false,
            durability: None,
            standby_wait: StandbyWait::Off,
        }
    }

    pub fn enter(&mut self, phase: Phase, now_ns: u64) {
        self.phase = phase;
        self.progress_ns = now_ns;
    }

    pub fn is_login_pending(&self) -> bool {
        self.soup.state() == State::LoginPending
    }

    /// Whether a new connection may take its slot. One that is reading the end of a session keeps it.
    pub fn is_evictable(&self, now_ns: u64) -> bool {
        match self.phase {
            Phase::AwaitingLogin => true,
            Phase::Closing { until_ns } => until_ns <= now_ns + CLOSE_NS_MAX,
            _ => false,
        }
    }

    /// Bytes of messages that the send buffer can take.
    pub fn capacity(&self, out: &Connections) -> usize {
        out.send_capacity(self.id).saturating_sub(RESERVED_BYTES)
    }

    /// Queues bytes that fit. They are discarded if the driver has already lost the connection.
    pub fn send(&mut self, bytes: &[u8], now_ns: u64, out: &mut Connections) {
        let sent = out.send(self.id, bytes);
        assert!(sent == bytes.len() || !out.is_open(self.id));
        self.soup.handle_sent(now_ns);
    }

    pub fn may_send_heartbeat(&self, out: &Connections) -> bool {
        !matches!(self.phase, Phase::SendingSnapshot { .. }) && !self.is_reading && out.send_pending(self.id) == 0
    }

    /// Precedes the response to a login. Partitions have the same session names, so a subscriber cannot tell them apart
    /// otherwise.
    pub fn send_partition(&mut self, partition: u8, now_ns: u64, out: &mut Connections) {
        let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
        let length = encode_debug(&format_args!("partition {partition}"), &mut packet);
        self.send(&packet[..length], now_ns, out);
    }

    /// Announces where the following messages are stored, unless that is unchanged. Returns the number of bytes sent.
    pub fn send_durability(&mut self, durability: Durability, now_ns: u64, out: &mut Connections) -> usize {
        if self.durability == Some(durability) {
            return 0;
        }
        self.durability = Some(durability);
        let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
        let length = encode_debug(&format_args!("durability {}", durability.name()), &mut packet);
        self.send(&packet[..length], now_ns, out);
        length
    }

    /// Sends Login Accepted. `number` is that of the first message.
    pub fn accept(&mut self, session: &[u8; 10], number: u64, now_ns: u64, out: &mut Connections) {
        let mut packet = [0; LOGIN_ACCEPTED_FRAME_LENGTH];
        self.soup.login_accepted(session, StreamNumber(number), now_ns, &mut packet).expect("a login is pending");
        self.send(&packet, now_ns, out);
        out.resume(self.id);
    }

    /// Resets a connection whose close is overdue. Returns a reason if another phase has lasted too long.
    pub fn poll_deadline(&mut self, now_ns: u64, out: &mut Connections) -> Option<Reason> {
        match self.phase {
            Phase::Closing { until_ns } => {
                if now_ns >= until_ns {
                    out.close(self.id, Close::Now);
                }
                None
            }
            _ if now_ns - self.progress_ns < STALL_NS_MAX => None,
            Phase::Authenticating { .. } | Phase::AwaitingSnapshot { .. } => Some(Reason::Overloaded),
            _ => Some(Reason::Stalled),
        }
    }

    /// Sends End of Session. The subscriber may need long for the messages that are still in the socket buffers.
    pub fn finish(&mut self, now_ns: u64, out: &mut Connections) {
        self.send(&END_OF_SESSION, now_ns, out);
        self.close_within(STALL_NS_MAX, now_ns, out);
    }

    /// Sends the reason, then Login Rejected if a login is pending or still expected, and closes.
    pub fn end(&mut self, reason: &Reason, now_ns: u64, out: &mut Connections) {
        if matches!(self.phase, Phase::SendingSnapshot { .. } | Phase::Closing { .. }) {
            return self.close(now_ns, out);
        }
        tracing::debug!(peer = %self.peer, %reason, "feed connection closed");
        let mut packets = [0; RESERVED_BYTES];
        let (mut length, code) = match reason {
            Reason::Denied => (0, LoginRejectReason::NotAuthorized),
            _ => (encode_debug(reason, &mut packets), LoginRejectReason::SessionNotAvailable),
        };
        if matches!(self.soup.state(), State::AwaitingLogin | State::LoginPending) {
            length += encode_login_rejected(code, &mut packets[length..]);
        }
        self.send(&packets[..length], now_ns, out);
        self.close(now_ns, out);
    }

    /// Closes after what is queued.
    pub fn close(&mut self, now_ns: u64, out: &mut Connections) {
        self.close_within(CLOSE_NS_MAX, now_ns, out);
    }

    /// Closes at once, and discards what is queued.
    pub fn reset(&mut self, now_ns: u64, out: &mut Connections) {
        self.close(now_ns, out);
        self.is_admitted = false;
        out.close(self.id, Close::Now);
    }

    fn close_within(&mut self, wait_ns: u64, now_ns: u64, out: &mut Connections) {
        if !matches!(self.phase, Phase::Closing { .. }) {
            let until_ns = now_ns + wait_ns;
            self.phase = Phase::Closing { until_ns };
            self.soup.end();
            out.close(self.id, Close::AfterFlush);
        }
    }
}
