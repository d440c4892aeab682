//! What all clients and watch connections of a relay share: settings, time, random numbers, statistics and the event
//! log.

use crate::clock::Clock;
use crate::settings::Settings;
use crate::stats::Stats;
use lockstep_net::{ConnectionId, Connections};
use lockstep_runtime::event_log::{Bucket, LogEvent, emit};
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_wire::link::{Hello, Key, LinkError, PACKET_LENGTH_MAX, Request, Transcript};
use lockstep_wire::soup::Frame;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
/// The user name of a client that has not sent its login.
pub(crate) const NO_USER: [u8; 6] = [b' '; 6];

pub(crate) type Nonce = [u8; 16];

/// The kind of a log line about a client. Each has its own rate limit, so a flood of one cannot hide the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Topic {
    /// A warning about a connection that has not logged in.
    Unauthenticated,
    /// A login, or a client that has left.
    Session,
    /// A warning that the gateway has ended a session.
    SessionEnded,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub settings: Settings,
    pub stale_after_ns: u64,
    pub grace_ns: u64,
    pub clock: Clock,
    pub stats: Stats,
    /// See [`Hello::instance`].
    pub instance: u64,
    /// Groups networks for eviction, and generates the random numbers from a counter.
    pub hash: KeyedHash,
    draws: u64,
    /// By [`Topic`].
    client_lines: [Bucket; 3],
    node_lines: Bucket,
}

impl Context {
    pub fn new(settings: Settings, seed: [u8; 16], clock: Clock) -> Self {
        // After a restart all sessions may log in at once.
        let sessions = || Bucket::new(2_000, SECOND_NS / 10);
        let mut context = Self {
            stale_after_ns: nanoseconds(settings.stale_after),
            grace_ns: nanoseconds(settings.grace),
            settings,
            clock,
            stats: Stats::default(),
            instance: 0,
            hash: KeyedHash(seed),
            draws: 0,
            client_lines: [Bucket::new(50, SECOND_NS), sessions(), sessions()],
            node_lines: Bucket::new(20, 5 * SECOND_NS),
        };
        context.instance = context.random();
        context
    }

    /// An unpredictable number that is not 0.
    pub fn random(&mut self) -> u64 {
        self.draws += 1;
        self.hash.of(self.draws).max(1)
    }

    /// The interval of the heartbeats to nodes. A gap between two duty cycles of this length is a stall.
    #[inline]
    pub fn heartbeat_ns(&self) -> u64 {
        self.stale_after_ns / 4
    }

    pub fn is_stale(&self, time_ns: u64) -> bool {
        self.clock.age_ns(time_ns) > self.stale_after_ns
    }

    fn hello(&self, nonce: Nonce) -> Hello {
        Hello {
            fingerprint: self.settings.key.fingerprint(),
            nonce,
            instance: self.instance,
            stale_after_ns: self.stale_after_ns,
            partition: self.settings.partition.into(),
        }
    }

    /// Begins the handshake on a new connection to a node.
    pub fn send_hello(&mut self, id: ConnectionId, net: &mut Connections) -> Nonce {
        let nonce = (u128::from(self.random()) << 64 | u128::from(self.random())).to_be_bytes();
        let mut packet = [0; PACKET_LENGTH_MAX];
        let length = self.hello(nonce).encode(&mut packet);
        net.send(id, &packet[..length]);
        nonce
    }

    /// Ends the handshake: verifies the node's challenge, and sends the request.
    pub fn send_request(
        &self,
        id: ConnectionId,
        nonce: Nonce,
        challenge: &Frame<'_>,
        request: &Request,
        net: &mut Connections,
    ) -> Result<(), LinkError> {
        let key = &self.settings.key;
        let transcript = Transcript::verify(key, &self.hello(nonce), challenge)?;
        let mut packet = [0; PACKET_LENGTH_MAX];
        let length = transcript.encode_request(key, request, &mut packet);
        net.send(id, &packet[..length]);
        Ok(())
    }

    /// Logs an event of a client. It neither formats nor allocates.
    pub fn log_client(
        &mut self,
        topic: Topic,
        what: &'static str,
        user: [u8; 6],
        address: SocketAddr,
        why: Option<&'static str>,
    ) {
        if let Some(suppressed) = self.client_lines[topic as usize].take(self.clock.now_ns) {
            emit(LogEvent::GatewayClient { what, is_warning: topic != Topic::Session, user, address, why, suppressed });
        }
    }

    /// Takes a token for a line about nodes. See [`Bucket::take`].
    pub fn may_log(&mut self) -> Option<u32> {
        self.node_lines.take(self.clock.now_ns)
    }

    /// Counts and logs a protocol error on a connection to a node.
    #[cold]
    pub fn report_node_error(&mut self, address: SocketAddr, error: &dyn Display) {
        self.stats.node_errors += 1;
        if let Some(suppressed) = self.may_log() {
            let key = self.settings.key.name();
            tracing::warn!(%address, %error, %key, suppressed, "a connection to a node has failed");
        }
    }
}

/// Saturates at 146 years, so that sums of times cannot overflow.
pub(crate) fn nanoseconds(duration: Duration) -> u64 {
    duration.as_nanos().min(1 << 62) as u64
}
