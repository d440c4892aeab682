//! What a login to the venue asks for, and what its result means for a user's state.

use super::Position;
use crate::orders::{Continuity, OpenOrder, Stream};
use lockstep_record::SessionName;
use lockstep_wire::soup::ClientSession;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginTarget {
    /// The venue checks the password and then refuses the number. So it neither supersedes a connection nor triggers
    /// cancel-on-disconnect.
    PasswordCheck,
    /// The stream from `position`, or else from the next retained message. `symbol` asks for that instrument's scale.
    Stream { position: Position, symbol: Option<[u8; 8]> },
    /// The same, but only if a trading day has opened.
    NextDay { position: Position },
}

/// The result of a login.
#[derive(Debug)]
pub enum LoginOutcome {
    Accepted(Accepted),
    /// The password is correct, but there is nothing to read.
    NotAvailable,
    NotAuthorized,
    /// No gateway reached a leader in time.
    Unreachable,
    /// The gateways belong to this partition.
    WrongPartition(u8),
}

#[derive(Debug)]
pub struct Accepted {
    pub soup: ClientSession,
    pub session: [u8; 10],
    /// `None` if no trading day is open.
    pub venue: Option<Venue>,
    /// The venue has said that it retains no earlier trading session. A node of release 0.3.0 does not say.
    pub is_oldest_retained: bool,
    /// The orders that were open at the login. They are requested only for a user without state.
    pub open_orders: Vec<OpenOrder>,
}

/// The venue's response to a query just before the login.
#[derive(Clone, Copy, Debug)]
pub struct Venue {
    /// The current trading session.
    pub session: [u8; 10],
    /// The number after that response.
    pub next_number: u64,
    /// `None` without Session Terms.
    pub session_id: Option<u32>,
    pub is_broker: bool,
    /// The scale of the requested symbol, if it exists.
    pub scale: Option<[u8; 2]>,
}

impl LoginOutcome {
    pub const NOT_AUTHORIZED: &str = "wrong SenderCompID (49) or Password (554), or too many failed logons";
    pub const UNREACHABLE: &str = "the venue is not available; log on again later";

    pub fn wrong_partition(found: u8, ours: u8) -> String {
        format!("the gateway belongs to partition {found}, and this FIX service to partition {ours}")
    }
}

impl Accepted {
    /// How the stream continues from a state's position. `None` if that state may be another session's: it must not be
    /// used, because it has that session's orders and reports.
    pub fn stream(&self, position: Position, session_id: Option<u32>) -> Option<Stream> {
        let number = self.soup.next_number().0;
        let current = self.venue.filter(|venue| venue.session == self.session);
        let timeline = |name: [u8; 10]| SessionName::parse(&name).map_or(0, |name| name.timeline);
        let ids = session_id.zip(self.venue.and_then(|venue| venue.session_id));
        let continuity = match position {
            _ if ids.is_some_and(|(ours, theirs)| ours != theirs) => return None,
            // A later timeline continues a trading session that is no longer retained.
            Position::Unknown if number == 1 && self.is_oldest_retained && timeline(self.session) == 0 => {
                Continuity::Resumed
            }
            Position::Unknown | Position::Lost => Continuity::Gap,
            Position::At { session, number: expected, .. } if session == self.session && number == expected => {
                Continuity::Resumed
            }
            // Data loss starts a timeline, so the current one has lost nothing.
            Position::At { session, number: expected, .. } if session == self.session && number < expected => {
                self.venue.filter(|venue| timeline(venue.session) != timeline(session)).map(|_| Continuity::DataLoss)?
            }
            Position::At { .. } => ids.map(|_| Continuity::Gap)?,
        };
        let live_from = current.map_or(u64::MAX, |venue| venue.next_number);
        Some(Stream {
            session: self.session,
            number,
            live_from,
            continuity,
            current: self.venue.map(|it| it.session),
            is_broker: self.venue.map(|it| it.is_broker),
        })
    }
}
