//! The results of the state machine: numbered events for a session's outbound stream, and controls for the node.
//!
//! An event says what happened, independently of a protocol; an encoder turns it into an OUCH message. Events exist
//! only on the engine's stack and are never stored.

use crate::{
    ConnectionEpoch, Gateway, InstrumentId, MatchNumber, OrderReference, Parts, Price, Record,
    Sequence, SessionId, StreamNumber, Timestamp,
};

/// The destination, number and time of a numbered event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delivery {
    pub session: SessionId,
    /// Number on the session's outbound stream of the trading day, from 1, without gaps.
    pub number: StreamNumber,
    /// ns since the trading day's midnight.
    pub time_ns: u64,
}

/// An order as the client knows it: (session, index, number).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UserRef {
    pub number: u32,
    /// OUCH option 28 (UserRefIdx); 0 if the client does not use it.
    pub index: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum OrderState {
    Live = b'L',
    /// Accepted and cancelled at once. No other event follows for this order.
    Dead = b'D',
}

/// The terms of an order that Accepted and Replaced repeat.
#[derive(Clone, Copy, Debug)]
pub struct OrderTerms<'a> {
    pub user_ref: UserRef,
    /// The letter in OUCH: `B`, `S`, `T` or `E`.
    pub side: u8,
    pub quantity: u32,
    pub symbol: [u8; 8],
    pub price: Price,
    pub time_in_force: u8,
    pub display: u8,
    pub order_reference: OrderReference,
    pub capacity: u8,
    pub intermarket_sweep: u8,
    pub cross_type: u8,
    pub state: OrderState,
    pub client_order_id: [u8; 14],
    /// The options as accepted. The encoder sends those with OUCH tags back.
    pub options: Parts<'a>,
}

#[derive(Clone, Copy, Debug)]
pub struct Accepted<'a> {
    pub instrument: InstrumentId,
    pub terms: OrderTerms<'a>,
}

#[derive(Clone, Copy, Debug)]
pub struct Replaced<'a> {
    pub instrument: InstrumentId,
    pub original: u32,
    /// The terms; `quantity` is what is open now.
    pub terms: OrderTerms<'a>,
}

/// Reasons of a Canceled message. The value is the letter on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum CancelReason {
    Regulatory = b'D',
    Closed = b'E',
    PostOnlyNms = b'F',
    PostOnlyContra = b'G',
    Halted = b'H',
    ImmediateOrCancel = b'I',
    MarketCollar = b'K',
    /// *Ours*: the order needs more executions than the feature `work_max` allows.
    WorkLimit = b'L',
    /// *Ours*: executing the order would exceed a notional limit of its session or firm.
    NotionalLimit = b'N',
    SelfMatch = b'Q',
    Supervisory = b'S',
    Timeout = b'T',
    User = b'U',
    /// *Ours*: the venue took back the feature without which this kind of order does not exist.
    Withdrawn = b'W',
    OpenProtection = b'X',
    System = b'Z',
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Canceled {
    pub user_ref: UserRef,
    /// Shares that this cancel removed.
    pub quantity: u32,
    pub reason: CancelReason,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SelfMatchCanceled {
    pub user_ref: UserRef,
    pub decrement: u32,
    pub quantity_prevented: u32,
    pub price: Price,
    pub liquidity: u8,
    pub strategy: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Executed {
    pub user_ref: UserRef,
    pub quantity: u32,
    pub price: Price,
    /// `A` added, `R` removed liquidity; auctions and hidden orders have other letters.
    pub liquidity: u8,
    pub match_number: MatchNumber,
}

/// An execution of a session whose protocol level has the other side's firm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExecutedWith {
    pub executed: Executed,
    /// The firm of the other order; spaces if that order is anonymous.
    pub counterparty: [u8; 4],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Broken {
    pub user_ref: UserRef,
    pub match_number: MatchNumber,
    pub reason: u8,
    pub client_order_id: [u8; 14],
}

/// Reasons of a Rejected message (OUCH 5.0). The value is the code on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum RejectReason {
    DestinationClosed = 0x02,
    InvalidDisplay = 0x03,
    InvalidMaxFloor = 0x04,
    InvalidPegType = 0x05,
    FatFinger = 0x06,
    Halted = 0x07,
    IsoNotAllowed = 0x08,
    InvalidSide = 0x09,
    ProcessingError = 0x0A,
    CancelPending = 0x0B,
    FirmNotAuthorized = 0x0C,
    InvalidMinQuantity = 0x0D,
    NoClosingReferencePrice = 0x0E,
    Other = 0x0F,
    CancelNotAllowed = 0x10,
    PeggingNotAllowed = 0x11,
    CrossedMarket = 0x12,
    InvalidQuantity = 0x13,
    InvalidCrossOrder = 0x14,
    ReplaceNotAllowed = 0x15,
    RoutingNotAllowed = 0x16,
    InvalidSymbol = 0x17,
    RetailNotAllowed = 0x1A,
    InvalidMidpointPostOnlyPrice = 0x1B,
    InvalidPrice = 0x1D,
    SharesExceedThreshold = 0x1E,
    ExceedsMaxNotional = 0x1F,
    RiskAggregateExposure = 0x20,
    RiskRestrictedStock = 0x22,
    RiskShortSellRestricted = 0x23,
    RiskFatFinger = 0x26,
    RiskLocateRequired = 0x27,
    RiskSymbolMessageRate = 0x28,
    RiskPortMessageRate = 0x29,
    RiskMarketOrderNotAllowed = 0x2C,
    RiskSingleOrderNotional = 0x30,
    RiskMaxQuantity = 0x31,
}

impl RejectReason {
    pub const ALL: &[Self] = &[
        Self::DestinationClosed,
        Self::InvalidDisplay,
        Self::InvalidMaxFloor,
        Self::InvalidPegType,
        Self::FatFinger,
        Self::Halted,
        Self::IsoNotAllowed,
        Self::InvalidSide,
        Self::ProcessingError,
        Self::CancelPending,
        Self::FirmNotAuthorized,
        Self::InvalidMinQuantity,
        Self::NoClosingReferencePrice,
        Self::Other,
        Self::CancelNotAllowed,
        Self::PeggingNotAllowed,
        Self::CrossedMarket,
        Self::InvalidQuantity,
        Self::InvalidCrossOrder,
        Self::ReplaceNotAllowed,
        Self::RoutingNotAllowed,
        Self::InvalidSymbol,
        Self::RetailNotAllowed,
        Self::InvalidMidpointPostOnlyPrice,
        Self::InvalidPrice,
        Self::SharesExceedThreshold,
        Self::ExceedsMaxNotional,
        Self::RiskAggregateExposure,
        Self::RiskRestrictedStock,
        Self::RiskShortSellRestricted,
        Self::RiskFatFinger,
        Self::RiskLocateRequired,
        Self::RiskSymbolMessageRate,
        Self::RiskPortMessageRate,
        Self::RiskMarketOrderNotAllowed,
        Self::RiskSingleOrderNotional,
        Self::RiskMaxQuantity,
    ];
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rejected {
    pub user_ref: UserRef,
    pub reason: RejectReason,
    /// Spaces if the request has none.
    pub client_order_id: [u8; 14],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PriorityUpdate {
    pub user_ref: UserRef,
    pub price: Price,
    pub display: u8,
    pub order_reference: OrderReference,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Modified {
    pub user_ref: UserRef,
    pub side: u8,
    /// Shares that are open now.
    pub quantity: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restated {
    pub user_ref: UserRef,
    pub reason: u8,
    pub display_quantity: Option<u32>,
    pub display_price: Option<Price>,
    pub secondary_reference: Option<OrderReference>,
    /// The whole open quantity, if it is not the displayed one and a recovery may have lost messages about the order.
    pub open_quantity: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MassCancelResponse {
    pub user_ref: UserRef,
    pub firm: [u8; 4],
    pub symbol: [u8; 8],
}

/// Answer to DisableEntry (`G`) and EnableEntry (`K`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryResponse {
    pub user_ref: UserRef,
    pub firm: [u8; 4],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccountQueryResponse {
    /// `number` is the next one that the client may use on channel `index`.
    pub next: UserRef,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum SystemEventCode {
    StartOfDay = b'S',
    EndOfDay = b'E',
}

/// A numbered event on a session's outbound stream. Each becomes one OUCH message.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    System(SystemEventCode),
    Accepted(&'a Accepted<'a>),
    Replaced(&'a Replaced<'a>),
    Canceled(&'a Canceled),
    SelfMatchCanceled(&'a SelfMatchCanceled),
    Executed(&'a Executed),
    ExecutedWith(&'a ExecutedWith),
    Broken(&'a Broken),
    Rejected(&'a Rejected),
    CancelPending(UserRef),
    CancelReject(UserRef),
    PriorityUpdate(&'a PriorityUpdate),
    Modified(&'a Modified),
    Restated(&'a Restated),
    MassCancelResponse(&'a MassCancelResponse),
    DisableResponse(&'a EntryResponse),
    EnableResponse(&'a EntryResponse),
    AccountQueryResponse(&'a AccountQueryResponse),
}

impl<'a> Event<'a> {
    /// The event without the fields that only some protocol levels have.
    #[inline]
    pub fn plain(self) -> Self {
        match self {
            Self::ExecutedWith(e) => Self::Executed(&e.executed),
            other => other,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum LoginRejectReason {
    /// `A`: the gateway answers this for a wrong password, the state machine for an unknown session id.
    NotAuthorized = b'A',
    /// `S`: the client wants another trading session or a number above the next one, or no day is open.
    SessionNotAvailable = b'S',
    /// The client wants an earlier trading session of its own. A gateway that has the stream sends it; any other
    /// gateway answers `S`.
    EarlierSession = b'E',
    /// Like `EarlierSession`, for a session from before a recovery with possible data loss. The client may have received more
    /// messages than its stream has now.
    EarlierTimeline = b'T',
    /// The client wants a session that began after the fork, in the lost part of the log. None of its messages remain.
    LostSession = b'L',
}

impl LoginRejectReason {
    /// The letter that the client gets.
    pub const fn letter(self) -> u8 {
        match self {
            Self::NotAuthorized => b'A',
            Self::SessionNotAvailable
            | Self::EarlierSession
            | Self::EarlierTimeline
            | Self::LostSession => b'S',
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionEnd {
    /// A newer login of the same session was accepted.
    Superseded,
    /// The client asked to log out.
    Logout,
    /// An operator disconnected the session, or gave it another user or firm.
    Operator,
}

/// Why an operator's record was refused as a whole. A number never gets a second meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum Refusal {
    /// A value is out of range or contradicts the state.
    Unspecified = 1,
    /// It has a part that this build does not know and may not ignore.
    UnknownPart = 2,
    /// It did not come from the operator.
    NotOperator = 3,
    /// The id is 0.
    OutOfBounds = 4,
    /// Another entry has that name.
    Taken = 5,
    /// It names what is not defined.
    Undefined = 6,
    /// A field's value is not allowed.
    Value = 7,
    /// Live orders depend on what it would change.
    LiveOrders = 8,
    /// A day is open.
    DayOpen = 9,
    /// No day is open.
    NoDay = 10,
    /// The date is not after the last day's, or its midnight is in the future.
    Date = 11,
    /// Bounds may only be raised.
    BoundLowered = 12,
    /// The order is not live.
    NotLive = 13,
    /// No trade has this match number.
    NotKnown = 14,
    /// The table of instruments' own feature values is full.
    Full = 15,
    /// The trading state may not follow the instrument's present one.
    State = 16,
    /// The feature has this value already.
    FeatureUnchanged = 17,
    /// The value is the feature's default, to which a revert goes back.
    FeatureDefault = 18,
    /// The feature is not active.
    FeatureInactive = 19,
    /// An instrument's lot is larger than the new limit.
    FeatureLot = 20,
    /// The time for a feature's change is over.
    FeatureTime = 21,
    /// A guard is not valid, or there are too many.
    FeatureGuard = 22,
    /// The feature is final.
    FeatureFinal = 23,
    /// A feature that this one needs is not active, or not final.
    FeatureNeeds = 24,
    /// Another active feature needs this one.
    FeatureNeeded = 25,
    /// The feature cannot have a value for one instrument, or the instrument is not defined.
    FeatureScope = 26,
    /// This build does not know the kind of record, or only with a feature that is not active.
    UnknownKind = 27,
    /// The id is above `firms_max`.
    FirmCapacity = 28,
    /// The id is above `sessions_max`.
    SessionCapacity = 29,
    /// The id is above `instruments_max`.
    InstrumentCapacity = 30,
    /// `positions_max` is reached, or is 0.
    PositionCapacity = 31,
    /// `protections_max` is reached.
    ProtectionCapacity = 32,
    /// The trade is not among the latest `trades_max`.
    TradeCapacity = 33,
    /// The trade was broken before.
    TradeBroken = 34,
    /// The trade belongs to an earlier trading session.
    TradeOfEarlierDay = 35,
    /// A member of the group has not reported that it has the feature.
    FeatureMember = 40,
    /// Another operator's change waits for its confirmation.
    FeatureAsked = 41,
    /// No such change waits for a confirmation.
    FeatureNotAsked = 42,
    /// Who asked for a change cannot confirm it.
    FeatureSameOperator = 43,
    /// The last change of the feature was taken back already.
    FeatureRestored = 44,
    /// An instrument's tick size is larger than the new price limit.
    FeatureTick = 45,
    /// The activation excepts a node that is not in the cluster.
    FeatureNode = 46,
}

impl Refusal {
    pub const ALL: &[Self] = &[
        Self::Unspecified,
        Self::UnknownPart,
        Self::NotOperator,
        Self::OutOfBounds,
        Self::Taken,
        Self::Undefined,
        Self::Value,
        Self::LiveOrders,
        Self::DayOpen,
        Self::NoDay,
        Self::Date,
        Self::BoundLowered,
        Self::NotLive,
        Self::NotKnown,
        Self::Full,
        Self::State,
        Self::FeatureUnchanged,
        Self::FeatureDefault,
        Self::FeatureInactive,
        Self::FeatureLot,
        Self::FeatureTime,
        Self::FeatureGuard,
        Self::FeatureFinal,
        Self::FeatureNeeds,
        Self::FeatureNeeded,
        Self::FeatureScope,
        Self::UnknownKind,
        Self::FirmCapacity,
        Self::SessionCapacity,
        Self::InstrumentCapacity,
        Self::PositionCapacity,
        Self::ProtectionCapacity,
        Self::TradeCapacity,
        Self::TradeBroken,
        Self::TradeOfEarlierDay,
        Self::FeatureMember,
        Self::FeatureAsked,
        Self::FeatureNotAsked,
        Self::FeatureSameOperator,
        Self::FeatureRestored,
        Self::FeatureTick,
        Self::FeatureNode,
    ];

    pub fn from_u16(value: u16) -> Option<Self> {
        Self::ALL.iter().copied().find(|r| *r as u16 == value)
    }

    /// In words, for people.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Unspecified => "out of range, or it contradicts the state",
            Self::UnknownPart => "it holds a part that this build does not know",
            Self::NotOperator => "it did not come from the operator",
            Self::OutOfBounds => "the id is 0; ids begin at 1",
            Self::Taken => "another entry has that name",
            Self::Undefined => "it names what is not defined",
            Self::Value => "a value is not allowed",
            Self::LiveOrders => "live orders depend on what it would change",
            Self::DayOpen => "a day is open",
            Self::NoDay => "no day is open",
            Self::Date => "the date is not after the last day's",
            Self::BoundLowered => "bounds may only be raised",
            Self::NotLive => "no such order is live",
            Self::NotKnown => "no trade has this match number",
            Self::Full => {
                "instruments already have 1024 feature values of their own, which is the fixed maximum: revert one with --symbol"
            }
            Self::FirmCapacity => "the id is above bounds.firms_max",
            Self::SessionCapacity => "the id is above bounds.sessions_max",
            Self::InstrumentCapacity => "the id is above bounds.instruments_max",
            Self::PositionCapacity => "it needs more positions than bounds.positions_max",
            Self::ProtectionCapacity => "it needs more protections than bounds.protections_max",
            Self::TradeCapacity => {
                "the trade is no longer stored, or a recovery lost it: the number of stored trades is bounds.trades_max"
            }
            Self::TradeBroken => "this trade was broken already",
            Self::TradeOfEarlierDay => {
                "the trade is from before the last close (also after reopen-day): settle it outside the venue"
            }
            Self::State => "that trading state may not follow the present one",
            Self::FeatureUnchanged => "the feature has this value already",
            Self::FeatureDefault => "this is the value without the feature: revert it instead",
            Self::FeatureInactive => "the feature is not active",
            Self::FeatureLot => "an instrument's lot is larger, so it could not trade",
            Self::FeatureTime => "the time for the change is over",
            Self::FeatureGuard => "a guard is not valid, or there are more than four",
            Self::FeatureFinal => "the feature is final: it keeps its value",
            Self::FeatureNeeds => "a feature that this one needs is not active, or not final",
            Self::FeatureNeeded => "an active feature needs this one: revert that one first",
            Self::FeatureScope => {
                "the feature applies to the whole venue, or the instrument is not defined"
            }
            Self::UnknownKind => {
                "this command needs a feature that is not active, or a newer release"
            }
            Self::FeatureMember => "a member of the group has not reported that it has the feature",
            Self::FeatureAsked => "the change of another operator waits for its confirmation",
            Self::FeatureNotAsked => "no such change waits for a confirmation",
            Self::FeatureSameOperator => "another user must confirm it than the one who asked",
            Self::FeatureRestored => "the last change was taken back already",
            Self::FeatureTick => "an instrument's tick size is larger, so it could not trade",
            Self::FeatureNode => "it excepts a node that is not in the cluster",
        }
    }
}

/// Why a feature of matching got another value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum FeatureChange {
    /// An operator activated it, or changed its value.
    Activated = b'A',
    /// An operator reverted it: it has its default value again, or the one before the last change.
    Reverted = b'R',
    /// It will change at a later time.
    Planned = b'P',
    /// It will not change after all: a command dropped or replaced the plan, or the change was refused when it was due.
    Dropped = b'D',
    /// One of its guards reverted it.
    Guarded = b'G',
    /// A guard was exceeded, and the value stays: the guard is warn-only, or the previous value is no longer possible.
    Warned = b'W',
    /// An operator made it permanent. Its value stays the same.
    Finalised = b'F',
    /// An instrument's own value ended, because the instrument was retired.
    Retired = b'E',
}

impl FeatureChange {
    pub const fn from_u8(letter: u8) -> Option<Self> {
        match letter {
            b'A' => Some(Self::Activated),
            b'R' => Some(Self::Reverted),
            b'P' => Some(Self::Planned),
            b'D' => Some(Self::Dropped),
            b'G' => Some(Self::Guarded),
            b'W' => Some(Self::Warned),
            b'F' => Some(Self::Finalised),
            b'E' => Some(Self::Retired),
            _ => None,
        }
    }
}

/// What the state machine reports to the node, apart from the numbered streams. It uses no message number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Control {
    LoginAccepted {
        gateway: Gateway,
        connection: u64,
        session: SessionId,
        epoch: ConnectionEpoch,
        session_name: [u8; 10],
        /// Number of the first message on this connection. The replay starts there.
        first_number: StreamNumber,
        /// Number of the stream's next message. Messages from `first_number` to the one before `next_number` are
        /// replayed.
        next_number: StreamNumber,
    },
    LoginRejected {
        gateway: Gateway,
        connection: u64,
        reason: LoginRejectReason,
    },
    /// A connection is over. The node closes it, and sends `Z` first if a newer login has replaced it.
    ConnectionEnded {
        gateway: Gateway,
        connection: u64,
        session: SessionId,
        epoch: ConnectionEpoch,
        why: ConnectionEnd,
    },
    /// A trading session has begun: a day has opened, or a new timeline continues the open day. New outbound streams begin at
    /// number 1.
    DayOpened {
        date: u32,
        midnight: u64,
        session_name: [u8; 10],
    },
    /// The trading day has closed, and the streams are complete. The node sends `Z` on every connection and closes it.
    DayClosed { session_name: [u8; 10] },
    /// An instrument's trading state has changed.
    InstrumentState {
        instrument: InstrumentId,
        /// The letter that `SetInstrumentState` uses.
        state: u8,
    },
    /// What an auction would do if it traded now.
    Indication {
        instrument: InstrumentId,
        /// 0 = nothing would trade.
        price: Price,
        /// Shares that would trade.
        quantity: u64,
        /// Shares at this price or better which find no counterpart.
        imbalance: u64,
        /// Side of these shares: `B`, `S`; `N` = there are none.
        imbalance_side: u8,
    },
    /// An auction has traded. Its executions were reported before.
    Uncrossed {
        instrument: InstrumentId,
        price: Price,
        quantity: u64,
        /// The same letter as in the executions: `O` opening, `C` closing, `H` after a halt or a volatility auction.
        cross_type: u8,
    },
    /// A feature of matching has another value from the next record on.
    FeatureChanged {
        feature: u32,
        /// The instrument for which it changed; 0 = the whole venue.
        instrument: InstrumentId,
        before: u64,
        after: u64,
        /// When a planned change takes effect; 0 = when the next day opens, or the change was not planned.
        at: Timestamp,
        why: FeatureChange,
        /// Why a planned change is dropped; `None`: an operator dropped it, or nothing is dropped.
        refusal: Option<Refusal>,
    },
    /// An operator's record with an `OPERATOR_REQUEST` part has been applied, or refused as a whole.
    OperatorAnswered {
        request: u64,
        sequence: Sequence,
        refusal: Option<Refusal>,
    },
}

/// Receives everything that the state machine reports, in order. Its methods must not fail or block.
pub trait EventSink {
    /// Receives the record whose events follow. Events before the first record of a batch come from the passing of
    /// time. Tools use this to connect causes and effects. A node's sinks only note the sequence, which costs one store.
    #[inline(always)]
    fn record(&mut self, _sequence: Sequence, _record: &Record<'_>) {}
    fn deliver(&mut self, to: &Delivery, event: Event<'_>);
    fn control(&mut self, control: &Control);
    /// Called for each step of a long loop that may report no event, so that a node can tell slow work from a hang.
    #[inline(always)]
    fn progress(&mut self) {}
}

/// A sink that is chosen at run time.
impl EventSink for &mut dyn EventSink {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        (**self).record(sequence, record);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        (**self).deliver(to, event);
    }

    fn control(&mut self, control: &Control) {
        (**self).control(control);
    }

    fn progress(&mut self) {
        (**self).progress();
    }
}

/// Discards everything, for a replay that needs only the state.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullSink;

impl EventSink for NullSink {
    #[inline(always)]
    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}
    #[inline(always)]
    fn control(&mut self, _: &Control) {}
}
