//! Controls: the output of the state machine for the node rather than for a client.

use super::{Refusal, Settlement, Transferred};
use crate::{
    ConnectionEpoch, Gateway, InstrumentId, Price, ResumeRefusal, Sequence, SessionId, StreamNumber, Timestamp,
    letter_enum,
};

letter_enum! {
    /// Why a login was rejected. Only `A` and `S` exist in SoupBinTCP; see [`Self::letter`].
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum LoginRejectReason {
        /// `A`: a wrong password (detected by the order entry agent) or an unknown session id (by the state
        /// machine).
        NotAuthorized = b'A',
        /// `S`: the client requested another trading session or a sequence number above the next one,
        /// or no day is open.
        SessionNotAvailable = b'S',
        /// The client requested an earlier trading session. An order entry agent that has the stream replays it;
        /// any other gateway responds with `S`.
        EarlierSession = b'E',
        /// Like `EarlierSession`, for a session from before a recovery with possible data loss. The client may have
        /// received more messages than its stream has now.
        EarlierTimeline = b'T',
        /// The client requested a session that began after the fork, in the lost part of the log. None
        /// of its messages remain.
        LostSession = b'L',
    }
}

impl LoginRejectReason {
    /// The reject code sent to the client.
    pub const fn letter(self) -> u8 {
        match self {
            Self::NotAuthorized => Self::NotAuthorized as u8,
            Self::SessionNotAvailable | Self::EarlierSession | Self::EarlierTimeline | Self::LostSession => {
                Self::SessionNotAvailable as u8
            }
        }
    }
}

/// Why the state machine ended a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionEnd {
    /// A newer login of the same session was accepted.
    Superseded,
    /// The client logged out.
    Logout,
    /// An operator disconnected the session, or gave it another user or firm.
    Operator,
    /// Its gateway process has resumed the client's connection on another link.
    Resumed,
}

letter_enum! {
    /// What happened to a matching feature.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum FeatureChange {
        /// An operator activated it, or changed its value.
        Activated = b'A',
        /// An operator reverted it: it has its default value again, or the one before the last change.
        Reverted = b'R',
        /// A change was scheduled.
        Planned = b'P',
        /// A scheduled change was cancelled: a command dropped or replaced it, or it was refused when
        /// due.
        Dropped = b'D',
        /// One of its guards reverted it.
        Guarded = b'G',
        /// A guard was exceeded, and the value stays: the guard is warn-only, or the previous value is no longer
        /// possible.
        Warned = b'W',
        /// An operator made it permanent. Its value stays the same.
        Finalised = b'F',
        /// A per-instrument value was removed because the instrument was retired.
        Retired = b'E',
    }
}

/// Output of the state machine for the node rather than for a client. It consumes no sequence
/// number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Control {
    /// The order entry agent sends Login Accepted and starts the session's stream.
    LoginAccepted {
        /// The order entry agent that owns the connection.
        gateway: Gateway,
        /// The handle from the `Login` record.
        connection: u64,
        /// The session that logged in.
        session: SessionId,
        /// The epoch that this connection's records must carry.
        epoch: ConnectionEpoch,
        /// The current trading session, padded left with spaces.
        session_name: [u8; 10],
        /// Number of the first message on this connection. The replay starts there.
        first_number: StreamNumber,
        /// Number of the stream's next message. Messages from `first_number` to the one before `next_number` are
        /// replayed.
        next_number: StreamNumber,
    },
    /// The login failed. An older connection of the session is unaffected.
    LoginRejected {
        /// The order entry agent that owns the connection.
        gateway: Gateway,
        /// The handle from the `Login` record.
        connection: u64,
        /// Determines whether the order entry agent sends Login Rejected or replays an earlier session.
        reason: LoginRejectReason,
    },
    /// A `Resume` was accepted. The order entry agent reports `requests` to the gateway process and continues the
    /// session's stream.
    Resumed {
        /// The order entry agent that owns the link.
        gateway: Gateway,
        /// The handle from the `Resume` record.
        connection: u64,
        /// The session that was resumed.
        session: SessionId,
        /// The epoch that this link's records must carry.
        epoch: ConnectionEpoch,
        /// The current trading session, padded left with spaces.
        session_name: [u8; 10],
        /// Number of the first message on this link: the requested one.
        first_number: StreamNumber,
        /// Number of the stream's next message.
        next_number: StreamNumber,
        /// The requests applied since the login. No later one from an earlier link will be applied.
        requests: u64,
    },
    /// A `Resume` was refused, and changed nothing.
    ResumeRefused {
        /// The order entry agent that owns the link.
        gateway: Gateway,
        /// The handle from the `Resume` record.
        connection: u64,
        /// The reason, for the client.
        reason: ResumeRefusal,
    },
    /// A multiple of [`CONFIRM_INTERVAL`](crate::CONFIRM_INTERVAL) requests of a connection through a gateway process
    /// has been applied. It precedes the responses to the last of them.
    RequestsConfirmed {
        /// The order entry agent that owns the link.
        gateway: Gateway,
        /// The handle from the `Login` or `Resume` record.
        connection: u64,
        /// The token of the login.
        token: u64,
        /// The requests applied since the login.
        requests: u64,
    },
    /// The node closes the connection, after sending `Z` if a newer login superseded it.
    ConnectionEnded {
        /// The order entry agent that owns the connection.
        gateway: Gateway,
        /// The handle from the `Login` record.
        connection: u64,
        /// The session, which outlives the connection.
        session: SessionId,
        /// The epoch of the ended connection.
        epoch: ConnectionEpoch,
        /// Determines whether `Z` is sent.
        why: ConnectionEnd,
    },
    /// A trading session has begun: a day has opened, or a new timeline continues the open day. New outbound streams
    /// begin at number 1.
    DayOpened {
        /// YYYYMMDD.
        date: u32,
        /// The origin of message timestamps, in ns since the Unix epoch.
        midnight: u64,
        /// The SoupBinTCP session name, padded left with spaces.
        session_name: [u8; 10],
    },
    /// The open day has ended and the next one has begun. Connections and outbound streams continue. The next message
    /// on every stream is the System Event `S`, and its timestamp counts from the new midnight.
    DayRolled {
        /// YYYYMMDD of the new day.
        date: u32,
        /// The origin of message timestamps from here on, in ns since the Unix epoch.
        midnight: u64,
        /// The SoupBinTCP session name, which has not changed, padded left with spaces.
        session_name: [u8; 10],
    },
    /// The trading day has closed, and the streams are complete. The node sends `Z` on every connection and closes it.
    DayClosed {
        /// The trading session that ended, padded left with spaces.
        session_name: [u8; 10],
    },
    /// A cancel-only window has started, has a new end, or has ended.
    CancelOnly {
        /// When it ends; 0 = it has ended.
        until: Timestamp,
    },
    /// An instrument's trading state has changed.
    InstrumentState {
        /// The instrument that changed state.
        instrument: InstrumentId,
        /// The letter that `SetInstrumentState` uses.
        state: u8,
    },
    /// A contract has reached its expiry time and is closed for good.
    InstrumentExpired {
        /// The contract.
        instrument: InstrumentId,
    },
    /// An instrument has a settlement price. Its final positions follow, through
    /// [`EventSink::final_position`](super::EventSink::final_position). Both are repeated when the price or a position
    /// is corrected, and replace the earlier report.
    InstrumentSettled {
        /// The expired or retired instrument.
        instrument: InstrumentId,
        /// The settlement price.
        price: Price,
    },
    /// A trade in a funded instrument has moved balances. Its two executions follow.
    TradeSettled(Settlement),
    /// A transfer has its outcome.
    Transferred(Transferred),
    /// Repeats an outcome from between two trading sessions, for the streams of the one that has begun. It changes
    /// nothing.
    TransferReported(Transferred),
    /// The indicative price and imbalance of an auction in its call phase.
    Indication {
        /// The instrument in auction.
        instrument: InstrumentId,
        /// Has no meaning if `quantity` is 0, which means that nothing would trade.
        price: Price,
        /// The paired quantity.
        quantity: u64,
        /// The unmatched quantity at this price or better.
        imbalance: u64,
        /// `B` buy, `S` sell, `N` no imbalance.
        imbalance_side: u8,
    },
    /// An auction has uncrossed. Its executions precede this control.
    Uncrossed {
        /// The instrument that was in auction.
        instrument: InstrumentId,
        /// The price of all of the auction's trades.
        price: Price,
        /// The total traded quantity, counted once per trade.
        quantity: u64,
        /// The same letter as in the executions: `O` opening, `C` closing, `H` after a halt or a volatility auction.
        cross_type: u8,
        /// The units of the price and the quantity, for readers that do not follow definitions.
        scale: crate::Scale,
    },
    /// A matching feature changed, with effect from the next record, or a change was scheduled or
    /// dropped.
    FeatureChanged {
        /// The feature's number.
        feature: u32,
        /// The instrument for which it changed; 0 = the whole venue.
        instrument: InstrumentId,
        /// The previous value.
        before: u64,
        /// The new or scheduled value.
        after: u64,
        /// When a scheduled change takes effect; 0 = when the next day opens, or the change was not
        /// scheduled.
        at: Timestamp,
        /// The kind of change.
        why: FeatureChange,
        /// Why a scheduled change was dropped; `None` if an operator dropped it or nothing was
        /// dropped.
        refusal: Option<Refusal>,
    },
    /// An operator's record with an `OPERATOR_REQUEST` part has been applied, or refused as a whole.
    OperatorResult {
        /// The value of the `OPERATOR_REQUEST` part.
        request: u64,
        /// The record's sequence number in the log.
        sequence: Sequence,
        /// `None` if the record was applied.
        refusal: Option<Refusal>,
    },
}
