//! What a login to the venue asks for, and what its result means for a user's state.
//!
//! [`Accepted::stream`] decides whether a client may have lost fills. It compares the position in the user's saved
//! state with the first message that the venue will send:
//!
//! | saved position | the stream begins | result |
//! |---|---|---|
//! | any | under another session id | [`ForeignState`] |
//! | none: a new user | with message 1 of the oldest retained trading session, on the first timeline | `Resumed` |
//! | none: a new user | anywhere else | `Gap` |
//! | none: the state was discarded | anywhere | `Gap` |
//! | known | at that position | `Resumed` |
//! | known | before it, and the open trading session is on another timeline | `DataLoss` |
//! | known | before it, without such a timeline | [`ForeignState`] |
//! | known | after it or in another trading session, and the session ids are equal | `Gap` |
//! | known | after it or in another trading session, and a session id is unknown | [`ForeignState`] |
//!
//! Every result but `Resumed` leads to a News message that asks the client to reconcile. The inputs come from the venue
//! and from a file, so nothing here asserts.

use super::StreamPosition;
use crate::orders::{Continuity, OpenOrder, Stream};
use lockstep_record::SessionName;
use lockstep_wire::soup::ClientSession;

/// The timeline of a venue that has never recovered from possible data loss.
const FIRST_TIMELINE: u32 = 0;

/// What a login asks the venue for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginTarget {
    /// Only a check of the password. The login requests a sequence number that the venue refuses, so it neither
    /// supersedes a connection nor triggers cancel-on-disconnect.
    PasswordCheck,
    /// The stream from `position`, or else from the next retained message. `symbol` asks for that instrument's scale.
    Stream { position: StreamPosition, symbol: Option<[u8; 8]> },
    /// The stream from `position`, but only if a trading day has opened.
    NextDay { position: StreamPosition },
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

/// A login that has opened a stream.
#[derive(Debug)]
pub struct Accepted {
    /// The connection's SoupBinTCP state, which has the number of the next message.
    pub soup: ClientSession,
    /// The trading session of the stream. It may precede the open one, [`Venue::session`].
    pub session: [u8; 10],
    /// `None` if no trading day is open.
    pub venue: Option<Venue>,
    /// The venue has reported that it retains no earlier trading session. Release 0.3.0 never reports that.
    pub is_oldest_retained: bool,
    /// The orders that were open at the login. They are requested only for a user without state.
    pub open_orders: Vec<OpenOrder>,
}

/// The venue's response to a query just before the login.
#[derive(Clone, Copy, Debug)]
pub struct Venue {
    /// The current trading session.
    pub session: [u8; 10],
    /// The sequence number of the first message after the query's response.
    pub next_number: u64,
    /// The id of the session to which the user name belongs. `None` if the venue sends no Session Terms.
    pub session_id: Option<u32>,
    pub is_broker: bool,
    /// The scale of the requested symbol, if it exists.
    pub scale: Option<[u8; 2]>,
}

/// The saved state may belong to another session, because a user name can move between sessions. The state must be
/// discarded, or the client could get that session's orders and reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ForeignState;

impl LoginOutcome {
    pub const NOT_AUTHORIZED: &str = "wrong SenderCompID (49) or Password (554), or too many failed logons";
    pub const UNREACHABLE: &str = "the venue is not available; log on again later";

    pub fn wrong_partition(found: u8, ours: u8) -> String {
        format!("the gateway belongs to partition {found}, and this FIX service to partition {ours}")
    }
}

impl Accepted {
    /// Describes the opened stream relative to the position and session id of a saved state. The module's table lists
    /// all cases.
    pub fn stream(&self, saved: StreamPosition, saved_session_id: Option<u32>) -> Result<Stream, ForeignState> {
        Ok(Stream {
            session: self.session,
            number: self.first_number(),
            live_from: self.first_live_number(),
            continuity: self.continuity(saved, saved_session_id)?,
            current: self.venue.map(|venue| venue.session),
            is_broker: self.venue.map(|venue| venue.is_broker),
        })
    }

    fn continuity(&self, saved: StreamPosition, saved_session_id: Option<u32>) -> Result<Continuity, ForeignState> {
        let venue_session_id = self.venue.and_then(|venue| venue.session_id);
        let has_both_ids = saved_session_id.is_some() && venue_session_id.is_some();
        if has_both_ids && saved_session_id != venue_session_id {
            return Err(ForeignState);
        }

        let (saved_trading_session, expected_number) = match saved {
            StreamPosition::At { session, number, .. } => (session, number),
            StreamPosition::Unknown if self.has_whole_history() => return Ok(Continuity::Resumed),
            StreamPosition::Unknown | StreamPosition::Lost => return Ok(Continuity::Gap),
        };

        if saved_trading_session == self.session {
            if self.first_number() == expected_number {
                return Ok(Continuity::Resumed);
            }
            if self.first_number() < expected_number {
                return self.explain_shorter_stream();
            }
        }

        // The venue no longer has the saved position, so the stream cannot show whose state this is. Only the equal
        // session ids can.
        if has_both_ids { Ok(Continuity::Gap) } else { Err(ForeignState) }
    }

    /// Decides why the saved state has messages of this trading session that the venue does not have.
    ///
    /// A recovery from data loss always starts a new timeline. Without evidence of one, the messages are taken to be
    /// from another session's stream.
    fn explain_shorter_stream(&self) -> Result<Continuity, ForeignState> {
        let Some(venue) = self.venue else {
            return Err(ForeignState);
        };
        let has_new_timeline = timeline_of(venue.session) != timeline_of(self.session);
        if has_new_timeline { Ok(Continuity::DataLoss) } else { Err(ForeignState) }
    }

    /// Whether a new user gets every retained trading session from its beginning. A trading session on a later timeline
    /// does not count as a beginning, because it continues one that is no longer retained.
    fn has_whole_history(&self) -> bool {
        self.first_number() == 1 && self.is_oldest_retained && timeline_of(self.session) == FIRST_TIMELINE
    }

    /// The sequence number of the first message that the bridge will read.
    fn first_number(&self) -> u64 {
        self.soup.next_number().0
    }

    /// The sequence number of the first message that can answer a request of this connection.
    fn first_live_number(&self) -> u64 {
        match self.venue {
            Some(venue) if venue.session == self.session => venue.next_number,
            // The stream's trading session has ended, so all of its messages are replayed.
            _ => u64::MAX,
        }
    }
}

/// The timeline in the name of a trading session. A name that cannot be parsed counts as on the first timeline.
fn timeline_of(trading_session: [u8; 10]) -> u32 {
    match SessionName::parse(&trading_session) {
        Some(name) => name.timeline,
        None => FIRST_TIMELINE,
    }
}
