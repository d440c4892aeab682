//! Admits a new connection when all slots are in use, by evicting one that has not logged in.
//!
//! `EvictionClass` orders the classes of connections for eviction. Within a class, the network with the
//! most connections loses its oldest. Logged-in sessions are never evicted here; `limits/api_keys.rs`
//! has the rule for API keys.
//!
//! A client whose password is in the login cache is at risk only until its login arrives, so logins
//! that wait for a hash are evicted first: an attacker can send any number of them. Unknown user
//! names are treated like wrong passwords, to prevent user enumeration.
//!
//! Until the cache worker has looked a login up, an attacker's login is indistinguishable from a
//! participant's. If nothing else can be evicted, the new connection therefore waits in a spare
//! slot until the earlier logins have been looked up. Meanwhile the driver accepts no other
//! connection.

use super::{Closing, Connection, OrderEntry, Out, StreamSource};
use crate::passwords::network_of;
use lockstep_net::ConnectionId;
use lockstep_record::SessionId;
use lockstep_record::command::DisconnectReason;
use lockstep_runtime::keyed_hash::KeyedHash;
use std::net::IpAddr;

/// Number of buckets into which a keyed hash divides the networks: enough to find the one that
/// floods the venue.
const BUCKETS: usize = 256;

/// Grace period in which a new connection is not considered idle.
pub const GRACE_PERIOD_NS: u64 = 1_000_000_000;

/// Retry interval for eviction while a new connection waits. Each attempt scans all connections.
const RETRY_INTERVAL_NS: u64 = 500_000;

/// The class of a connection without a session. The last class is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EvictionClass {
    /// Its login is being looked up in the cache, and may be accepted at once.
    CacheLookup,
    /// It has sent nothing yet, and is within its grace period.
    InGracePeriod,
    /// Its login missed the cache and waits for a hash.
    CacheMiss,
    /// It has sent nothing in its grace period.
    Idle,
    /// It is being closed and waits for the client.
    Closing,
}

const CLASSES: usize = EvictionClass::Closing as usize + 1;

/// Eviction order: the greatest is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    /// False for the newest connection, which is refused only if no other can be evicted.
    is_another: bool,
    class: EvictionClass,
    /// Number of connections of the same class in its bucket.
    bucket_size: u32,
    /// Among equals, the oldest is evicted first.
    newest: std::cmp::Reverse<u64>,
}

/// A connection that may be evicted.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub id: ConnectionId,
    /// Increases with each new connection.
    pub number: u64,
    pub address: IpAddr,
    pub class: EvictionClass,
    /// True for the connection that asks for a slot.
    pub is_newest: bool,
}

/// The candidate to evict first. It is the newest only if there is no other. Gateways use the same order.
pub fn first_to_evict(candidates: impl Iterator<Item = Candidate> + Clone, hash: KeyedHash) -> Option<Candidate> {
    let bucket = |candidate: &Candidate| hash.of(network_of(candidate.address)) as usize % BUCKETS;
    let mut bucket_sizes = [[0_u32; BUCKETS]; CLASSES];
    for candidate in candidates.clone() {
        bucket_sizes[candidate.class as usize][bucket(&candidate)] += 1;
    }
    candidates.max_by_key(|candidate| EvictionRank {
        is_another: !candidate.is_newest,
        class: candidate.class,
        bucket_size: bucket_sizes[candidate.class as usize][bucket(candidate)],
        newest: std::cmp::Reverse(candidate.number),
    })
}

/// The admission decision for a new connection.
enum Admission {
    /// A slot is free.
    Admit,
    /// This connection is evicted for it.
    Evict(ConnectionId),
    /// All other connections are logged in, so the new one is refused.
    Refuse(ConnectionId),
    /// Undecided until the cache worker has looked up the pending logins.
    Wait,
}

impl Connection {
    /// Whether it is open, and has a verified password or is the watch connection of a gateway.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.closing == Closing::No && (self.verified != SessionId::NONE || self.is_watch())
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Evicts unauthenticated connections while there are more than `connections_max`.
    #[cold]
    pub(super) fn evict_excess(&mut self, out: &mut impl Out) {
        let must_wait = loop {
            let (id, counter) = match self.admission() {
                Admission::Admit => break false,
                Admission::Wait => break true,
                Admission::Evict(id) => (id, &self.counters.evicted),
                Admission::Refuse(id) => (id, &self.counters.refused),
            };
            counter.add(1);
            self.drop_connection(id, DisconnectReason::PeerClosed, false, out);
        };
        self.eviction_due_ns = must_wait.then_some(self.now_ns + RETRY_INTERVAL_NS);
        out.suspend_accepts(must_wait);
    }

    fn admission(&self) -> Admission {
        let staying = || {
            let connections = self.connections.iter().flatten();
            connections.filter(|connection| connection.closing != Closing::Now)
        };
        if staying().count() <= self.connections_max {
            return Admission::Admit;
        }
        let is_newest = |c: &Connection| c.number == self.accepted && c.closing == Closing::No;
        // A connection with a verified password is never evicted, even while its login is in flight
        // or it reads an earlier day.
        let is_evictable = |c: &&Connection| !c.is_authenticated() || is_newest(c);
        let mut candidates = staying().filter(is_evictable).map(|connection| Candidate {
            id: connection.id,
            number: connection.number,
            address: connection.peer.ip(),
            class: self.class(connection),
            is_newest: is_newest(connection),
        });
        let Some(first) = first_to_evict(candidates.clone(), self.hash) else {
            return Admission::Admit;
        };
        if first.is_newest {
            Admission::Refuse(first.id)
        } else if first.class <= EvictionClass::InGracePeriod
            && candidates.any(|candidate| candidate.class == EvictionClass::CacheLookup)
        {
            Admission::Wait
        } else {
            Admission::Evict(first.id)
        }
    }

    fn class(&self, connection: &Connection) -> EvictionClass {
        // Use `read_ns`: if the venue itself stalled, it has not yet read what the client sent
        // meanwhile.
        let age_ns = self.read_ns.saturating_sub(connection.accepted_ns);
        match (connection.closing, &connection.login) {
            (Closing::Queued | Closing::AfterFlush | Closing::Now, _) => EvictionClass::Closing,
            (Closing::No, Some(_)) if self.verifier.is_cache_miss(connection.id) => EvictionClass::CacheMiss,
            (Closing::No, Some(_)) => EvictionClass::CacheLookup,
            (Closing::No, None) if age_ns < GRACE_PERIOD_NS => EvictionClass::InGracePeriod,
            (Closing::No, None) => EvictionClass::Idle,
        }
    }
}
