//! What a feed handler subscribes to, where it begins, and its limits.

use lockstep_wire::soup::{Login, Password, User};
use std::net::SocketAddr;

/// The settings of a [`FeedHandler`](super::FeedHandler).
#[derive(Clone, Debug)]
pub struct Subscription {
    /// `feed.listen` of each node, or `feed.drop_copy_listen`, in the order in which they are tried. At least one.
    pub nodes: Vec<SocketAddr>,
    /// The stream and its transport.
    pub service: Service,
    /// Applies to the first session. Later sessions are read from their first message.
    pub start: Start,
    /// Nodes of another partition are refused. `None`: the partition of the first node that responds.
    pub partition: Option<u8>,
    /// Whether reference data is fetched. Drop copy has none.
    pub wants_reference_data: bool,
    /// Timeouts and buffer sizes.
    pub limits: FeedLimits,
}

/// A stream and its transport.
#[derive(Clone, Copy, Debug)]
pub enum Service {
    /// ITCH over SoupBinTCP.
    Tcp,
    /// ITCH over MoldUDP64. The nodes serve retransmissions and snapshots.
    Multicast,
    /// Drop copy over SoupBinTCP. It has no snapshots.
    DropCopy {
        /// The drop copy session's user.
        user: User,
        /// Sent in clear text.
        password: Password,
    },
}

/// Where a subscription begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// With a GLIMPSE snapshot. Drop copy begins at message 1 instead.
    Snapshot,
    /// At this message of the current session; 0 = new messages only.
    Number(u64),
    /// Where an earlier subscriber stopped. The application keeps its state, so no `Reset` comes first.
    Resume {
        /// [`FeedHandler::session`](super::FeedHandler::session) of that subscriber.
        session: [u8; 10],
        /// Its [`next_number`](super::FeedHandler::next_number); at least 1.
        number: u64,
    },
}

impl Subscription {
    /// ITCH over SoupBinTCP from a snapshot on, with reference data.
    pub fn tcp(nodes: &[SocketAddr]) -> Self {
        Self {
            nodes: nodes.to_vec(),
            service: Service::Tcp,
            start: Start::Snapshot,
            partition: None,
            wants_reference_data: true,
            limits: FeedLimits::default(),
        }
    }

    /// ITCH over MoldUDP64 from a snapshot on, with reference data.
    pub fn multicast(nodes: &[SocketAddr]) -> Self {
        Self { service: Service::Multicast, ..Self::tcp(nodes) }
    }

    /// Drop copy, from the session and the number in `login` on.
    pub fn drop_copy(nodes: &[SocketAddr], login: Login) -> Self {
        let Login { user, password, session, number } = login;
        let start = if session == crate::CURRENT_SESSION || number == 0 {
            Start::Number(number)
        } else {
            Start::Resume { session, number }
        };
        Self { service: Service::DropCopy { user, password }, start, wants_reference_data: false, ..Self::tcp(nodes) }
    }

    pub(super) fn is_multicast(&self) -> bool {
        matches!(self.service, Service::Multicast)
    }

    pub(super) fn is_itch(&self) -> bool {
        !matches!(self.service, Service::DropCopy { .. })
    }
}

/// Timeouts and buffer sizes. The defaults assume one heartbeat a second and a local network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FeedLimits {
    /// A connection that is silent for this long is replaced by one to the next node.
    pub silence_ns: u64,
    /// The feed is stale after this long without a message or a heartbeat, or behind a gap. Above
    /// `silence_ns`, so that a failover goes unreported.
    pub stale_ns: u64,
    /// How long a gap waits for the other multicast feed before its retransmission is requested.
    pub arbitration_ns: u64,
    /// The first timeout of a retransmission request. It doubles with each repetition.
    pub request_timeout_ns: u64,
    /// A gap that does not shrink for this long, while datagrams arrive, is closed by a snapshot.
    pub gap_timeout_ns: u64,
    /// A longer gap is closed by a snapshot at once.
    pub gap_messages_max: u64,
    /// Capacity of the reorder buffer, and of the buffer for datagrams that arrive during a join.
    /// The oldest are dropped first, and recovered like lost ones.
    pub buffer_bytes_max: usize,
    /// A larger snapshot is refused. An order takes 38 bytes.
    pub snapshot_bytes_max: usize,
}

impl Default for FeedLimits {
    fn default() -> Self {
        Self {
            silence_ns: 2_500_000_000,
            stale_ns: 4_000_000_000,
            arbitration_ns: 1_000_000,
            request_timeout_ns: 10_000_000,
            gap_timeout_ns: 2_000_000_000,
            gap_messages_max: 100_000,
            buffer_bytes_max: 64 << 20,
            snapshot_bytes_max: 1 << 30,
        }
    }
}
