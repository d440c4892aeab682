//! Admits a new connection when all slots are in use, by evicting one that has not logged in.
//!
//! `Standing` orders the classes of connections for eviction. Within a class, the network with the
//! most connections loses its oldest. Logged-in sessions are never evicted.
//!
//! A client whose password is in the login cache is at risk only until its login arrives, so logins
//! that wait for a hash are evicted first: an attacker can send any number of them. Unknown user
//! names are treated like wrong passwords, to prevent user enumeration.
//!
//! Until the cache worker has looked a login up, an attacker's login is indistinguishable from a
//! participant's. If nothing else can be evicted, the new connection therefore waits in a spare
//! slot until the earlier logins have been looked up. Meanwhile the driver accepts no other
//! connection.

use super::{Closing, Connection, Gateway, Out, StreamSource, reason};
use crate::passwords::network_of;
use lockstep_net::ConnectionId;
use lockstep_record::SessionId;

/// Number of buckets into which a keyed hash divides the networks: enough to find the one that
/// floods the venue.
const GROUPS: usize = 256;

/// Grace period in which a new connection is not considered idle.
const TIME_TO_SPEAK_NS: u64 = 1_000_000_000;

/// Retry interval for eviction while a new connection waits. Each attempt scans all connections.
const LOOK_INTERVAL_NS: u64 = 500_000;

/// The class of a connection without a session. The last class is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// Its login is being looked up in the cache, and may be accepted at once.
    JustSpoke,
    /// It has sent nothing yet, and is within its grace period.
    MaySpeak,
    /// Its login missed the cache and waits for a hash.
    Unproven,
    /// It has sent nothing in its grace period.
    Silent,
    /// It is being closed and waits for the client.
    Closing,
}

const STANDINGS: usize = Standing::Closing as usize + 1;

/// Eviction order: the greatest is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// False for the newest connection, which is refused only if no other can be evicted.
    is_another: bool,
    standing: Standing,
    /// Number of connections of the same class in its bucket.
    crowd: u32,
    /// Among equals, the oldest is evicted first.
    newest: std::cmp::Reverse<u64>,
}

/// The admission decision for a new connection.
enum Room {
    /// A slot is free.
    Enough,
    /// This connection is evicted for it.
    Closing(ConnectionId),
    /// All other connections are logged in, so the new one is refused.
    Refusing(ConnectionId),
    /// Undecided until the cache worker has looked up the pending logins.
    Awaited,
}

impl<S: StreamSource> Gateway<S> {
    /// Evicts unauthenticated connections while there are more than `connections_max`.
    #[cold]
    pub(super) fn make_room(&mut self, out: &mut impl Out) {
        let is_awaited = loop {
            let (id, counter) = match self.find_room() {
                Room::Enough => break false,
                Room::Awaited => break true,
                Room::Closing(id) => (id, &self.counters.made_way),
                Room::Refusing(id) => (id, &self.counters.refused),
            };
            counter.add(1);
            self.drop_connection(id, reason::PEER_CLOSED, false, out);
        };
        self.room_due_ns = is_awaited.then_some(self.now_ns + LOOK_INTERVAL_NS);
        out.hold_newcomers(is_awaited);
    }

    fn find_room(&self) -> Room {
        let staying = || {
            let connections = self.connections.iter().flatten();
            connections.filter(|connection| connection.closing != Closing::Now)
        };
        if staying().count() <= self.connections_max {
            return Room::Enough;
        }
        let is_newest = |c: &Connection| c.number == self.accepted && c.closing == Closing::No;
        // A connection with a verified password is never evicted, even while its login is in flight
        // or it reads an earlier day.
        let may_go = |c: &&Connection| {
            c.closing != Closing::No || c.verified == SessionId::NONE || is_newest(c)
        };
        let group = |connection: &Connection| {
            let network = network_of(connection.peer.ip());
            self.hash.of(network) as usize % GROUPS
        };
        let mut crowds = [[0_u32; GROUPS]; STANDINGS];
        for connection in staying().filter(may_go) {
            crowds[self.standing(connection) as usize][group(connection)] += 1;
        }
        let claim = |connection: &&Connection| {
            let standing = self.standing(connection);
            Claim {
                is_another: !is_newest(connection),
                standing,
                crowd: crowds[standing as usize][group(connection)],
                newest: std::cmp::Reverse(connection.number),
            }
        };
        let Some(first) = staying().filter(may_go).max_by_key(claim) else {
            return Room::Enough;
        };
        let is_being_looked_at = crowds[Standing::JustSpoke as usize] != [0; GROUPS];
        if is_newest(first) {
            Room::Refusing(first.id)
        } else if is_being_looked_at && self.standing(first) <= Standing::MaySpeak {
            Room::Awaited
        } else {
            Room::Closing(first.id)
        }
    }

    fn standing(&self, connection: &Connection) -> Standing {
        // Use `read_ns`: if the venue itself stalled, it has not yet read what the client sent
        // meanwhile.
        let age_ns = self.read_ns.saturating_sub(connection.accepted_ns);
        match (connection.closing, &connection.login) {
            (Closing::AfterFlush | Closing::Now, _) => Standing::Closing,
            (Closing::No, Some(_)) if self.verifier.is_unproven(connection.id) => {
                Standing::Unproven
            }
            (Closing::No, Some(_)) => Standing::JustSpoke,
            (Closing::No, None) if age_ns < TIME_TO_SPEAK_NS => Standing::MaySpeak,
            (Closing::No, None) => Standing::Silent,
        }
    }
}
