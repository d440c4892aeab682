//! What an operator sees of the connections: counters, logged refusals, and the view for `cluster status`.

use super::{ERROR_VISIBLE_NS, Peer, Peers};
use crate::handshake::HandshakeError;
use crate::keys::{Fingerprint, Fingerprints};
use crate::protocol::channel::Channel;
use crate::protocol::release::BuildVersion;
use lockstep_net::Driver;
use lockstep_raft::NodeId;
use lockstep_record::command::ReportMember;
use lockstep_runtime::counters::{Counter, CounterId, Counters, PeerGauges};
use std::fmt::Display;
use std::net::SocketAddr;

/// The status of the connection to a peer.
#[derive(Clone, Debug)]
pub struct LinkStatus {
    pub node: NodeId,
    pub is_up: bool,
    /// `None` while the connection is down, and until the peer has answered a ping.
    pub round_trip_ns: Option<u64>,
    /// The peer's release, if it was ever connected.
    pub version: Option<BuildVersion>,
    /// The peer's capabilities, if it was ever connected.
    pub report: Option<ReportMember>,
    /// Why the last handshake failed, unless one has succeeded since.
    pub last_error: Option<HandshakeError>,
    /// `None` while the connection is down.
    pub is_encrypted: Option<bool>,
    /// `bypass`, or the name of the kernel's driver. `None` while the connection is down.
    pub data_path: Option<&'static str>,
    /// The protocol version of the connection, while it is up.
    pub protocol: Option<u8>,
    /// The key that has authenticated the connection.
    pub key: Option<Fingerprint>,
    /// The keys that the peer has reported on it.
    pub accepted_keys: Fingerprints,
    /// The gateway keys that the peer accepts, once it has reported them on this connection.
    pub gateway_keys: Option<Vec<Fingerprint>>,
}

/// The numbers of connected peers, and of refused handshakes and messages.
#[derive(Clone, Debug)]
pub struct LinkCounters {
    pub up: Counter,
    pub refused: Counter,
    pub feed_mismatches: Counter,
    pub role: RoleCounters,
}

/// The metrics that a replica writes about its role, the quorum and replication.
#[derive(Clone, Debug)]
pub struct RoleCounters {
    pub roles: Vec<Counter>,
    pub faults: Vec<Counter>,
    pub term: Counter,
    pub transfer_term: Counter,
    pub leader: Counter,
    pub has_leader: Counter,
    pub leader_changes: Counter,
    pub voters: Counter,
    pub quorum: Counter,
    pub voters_healthy: Counter,
    pub peers_diverged: Counter,
    pub lag_records: PeerGauges,
    pub lag_ms: PeerGauges,
    pub round_trip_ns: PeerGauges,
    pub quorum_round_trip_ns: Counter,
    pub leader_slow_link: Counter,
    pub standbys: Counter,
    pub standbys_ready: Counter,
    pub standby_lag_records: Counter,
    pub standby_lag_ms: Counter,
}

impl LinkCounters {
    pub fn new(counters: &Counters) -> Self {
        Self {
            up: counters.counter(CounterId::PeersConnected),
            refused: counters.counter(CounterId::PeerRejections),
            feed_mismatches: counters.counter(CounterId::FeedMismatches),
            role: RoleCounters {
                roles: counters.family(CounterId::Role),
                faults: counters.family(CounterId::Unhealthy),
                lag_records: counters.peers(CounterId::ReplicationLag),
                lag_ms: counters.peers(CounterId::ReplicationLagMs),
                round_trip_ns: counters.peers(CounterId::PeerRoundTrip),
                quorum_round_trip_ns: counters.counter(CounterId::QuorumRoundTrip),
                leader_slow_link: counters.counter(CounterId::LeaderSlowLink),
                term: counters.counter(CounterId::Term),
                transfer_term: counters.counter(CounterId::TransferTerm),
                leader: counters.counter(CounterId::LeaderId),
                has_leader: counters.counter(CounterId::HasLeader),
                leader_changes: counters.counter(CounterId::LeaderChanges),
                voters: counters.counter(CounterId::Voters),
                quorum: counters.counter(CounterId::Quorum),
                voters_healthy: counters.counter(CounterId::VotersHealthy),
                peers_diverged: counters.counter(CounterId::PeersDiverged),
                standbys: counters.counter(CounterId::Standbys),
                standbys_ready: counters.counter(CounterId::StandbysReady),
                standby_lag_records: counters.counter(CounterId::StandbyLagRecords),
                standby_lag_ms: counters.counter(CounterId::StandbyLagMs),
            },
        }
    }
}

impl Peers {
    pub(super) fn last_error_of(&self, peer: &Peer) -> Option<HandshakeError> {
        let is_present = |(_, at_ns): &(_, u64)| {
            if peer.is_fenced {
                // It may be dialled rarely, so an error holds until later attempts have ended without one.
                !peer.route.is_exhausted(at_ns + 1)
            } else {
                self.now_ns.saturating_sub(*at_ns) < ERROR_VISIBLE_NS
            }
        };
        peer.last_error.filter(is_present).map(|(why, _)| why)
    }

    /// Whether a peer refuses this node. If none does, this node may still be disconnected.
    pub fn is_refused(&self) -> bool {
        use HandshakeError::{ByPeer, Duplicate, Removed, Unauthenticated};
        let by_peer = |why| matches!(why, ByPeer(_) | Unauthenticated(_) | Removed(_) | Duplicate);
        let mut members = self.peers.iter().filter(|peer| !peer.is_fenced);
        members.any(|peer| self.last_error_of(peer).is_some_and(by_peer))
    }

    pub(super) fn record_error(&mut self, at: usize, why: HandshakeError) {
        self.peers[at].last_error = Some((why, self.now_ns));
        // Such a peer's report never reaches the log.
        if let HandshakeError::OldRelease(release) = why {
            self.peers[at].version = Some(release);
        }
    }

    /// The connections, for `cluster status`.
    pub fn links(&self, driver: &mut impl Driver) -> Vec<LinkStatus> {
        let (name, connections) = (driver.name(), driver.connections());
        let data_path = |id| if connections.is_bypassed(id) { "bypass" } else { name };
        let to_status = |peer: &Peer| LinkStatus {
            node: peer.node,
            is_up: peer.is_up,
            round_trip_ns: self.round_trip_ns(peer.node),
            version: peer.version,
            report: peer.report,
            last_error: self.last_error_of(peer),
            is_encrypted: peer.channel.as_ref().map(Channel::is_encrypted),
            data_path: peer.connection.filter(|_| peer.is_up).map(data_path),
            protocol: peer.channel.as_ref().map(Channel::version),
            key: peer.keys.map(|keys| keys.used),
            accepted_keys: peer.keys.and_then(|keys| keys.theirs).unwrap_or_default(),
            gateway_keys: peer.gateway_keys.theirs.clone(),
        };
        self.peers.iter().map(to_status).collect()
    }

    /// Logs and counts why something was refused.
    pub(super) fn log_refusal(&mut self, who: impl Display, why: impl Display) {
        self.counters.refused.add(1);
        self.warnings.warn(self.now_ns, format_args!("cluster: {who}: {why}"));
    }

    /// Like [`Self::log_refusal`], for a connection that was accepted and is not authenticated.
    pub(super) fn log_unauthenticated(&mut self, address: SocketAddr, why: impl Display) {
        self.counters.refused.add(1);
        // The source port differs in each attempt.
        let ip = address.ip();
        let warning = format_args!("cluster: unauthenticated connection from {ip}: {why}");
        self.unauthenticated_warnings.warn(self.now_ns, warning);
    }
}
