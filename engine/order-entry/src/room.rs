//! Makes room for a new connection when all places are taken, by closing one that has not logged in.
//!
//! `Standing` says which kind of connection is closed first. Within a kind, the network with most connections loses its
//! oldest one. Sessions that are logged in are never closed.
//!
//! A client whose password has a proof needs its place only until its login has arrived, so logins that wait for a hash
//! are closed first: a stranger can send these without end. Unknown user names are treated like wrong passwords, so
//! that nobody can find out which users exist.
//!
//! A helper finds out which logins have no proof. Until then a stranger's login looks like a member's. So if nothing else
//! can be closed, the new connection waits in a spare place until the helper has checked the logins before it. Meanwhile
//! the driver accepts no other connection.

use super::{Closing, Connection, Gateway, Out, StreamSource, reason};
use crate::passwords::network_of;
use lockstep_net::ConnectionId;
use lockstep_record::SessionId;

/// Number of groups into which a keyed hash divides the networks. This is enough to find the network that fills the
/// venue.
const GROUPS: usize = 256;

/// A new connection may be silent for this time and keep its place.
const TIME_TO_SPEAK_NS: u64 = 1_000_000_000;

/// How often the gateway looks for room while a new connection waits. Each time it reads all connections.
const LOOK_INTERVAL_NS: u64 = 500_000;

/// What a connection without a session is doing. The last kind is closed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// Its login is being checked for a proof, and may be accepted at once.
    JustSpoke,
    /// It has sent nothing yet, and still has time to do so.
    MaySpeak,
    /// Its login has no proof and waits for a hash.
    Unproven,
    /// It has sent nothing in its time.
    Silent,
    /// It is being closed and waits for the client.
    Closing,
}

const STANDINGS: usize = Standing::Closing as usize + 1;

/// Order in which connections are closed: the greatest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// False for the newest connection: it is refused only if no other can be closed.
    is_another: bool,
    standing: Standing,
    /// Number of connections in its group with the same standing.
    crowd: u32,
    /// Of several connections, the oldest is closed first.
    newest: std::cmp::Reverse<u64>,
}

/// What can be done for a new connection.
enum Room {
    /// There is room.
    Enough,
    /// This connection can be closed for it.
    Closing(ConnectionId),
    /// All others are logged in, so the new one is refused.
    Refusing(ConnectionId),
    /// Unknown until the helper has checked the logins that it was given.
    Awaited,
}

impl<S: StreamSource> Gateway<S> {
    /// Closes connections that have not logged in while there are more than `connections_max`.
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
        // A connection with a correct password keeps its place, also while its login is on the way to the log or it
        // reads an earlier day.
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
        // If the venue itself stood still, it has not read yet what the client sent meanwhile.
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
