//! The output of the state machine: sequenced events for a session's outbound stream, and controls
//! for the node.
//!
//! Events are independent of the wire protocol; an encoder turns each into an OUCH message. They
//! exist only on the engine's stack and are never stored. Letter codes are those of OUCH 5.0.

mod book;
mod control;
mod funds;
mod refusal;
mod reject;

pub use book::{BookEvent, DisplayedOrder, Listing};
pub use control::{ConnectionEnd, Control, FeatureChange, LoginRejectReason};
pub use funds::{Balance, ExecutedWithFee, Payment, Posting, PostingKind, Settlement, Transferred};
pub use refusal::Refusal;
pub use reject::RejectReason;

use crate::ouch::{CrossType, IntermarketSweep, OrderCapacity, OrderDisplay, OrderSide, TimeInForce, restated};
use crate::{
    FirmId, InstrumentId, Locate, MatchNumber, OrderReference, Parts, Price, Quantity, Record, Scale, Sequence,
    SessionId, Side, StreamNumber, letter_enum,
};

/// The destination, sequence number and time of an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The session whose stream receives the event, whether or not it is connected.
    pub session: SessionId,
    /// Number on the session's outbound stream of the trading day, from 1, without gaps.
    pub number: StreamNumber,
    /// ns since the trading day's midnight.
    pub time_ns: u64,
}

/// The client's id of an order or request, unique within its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UserRef {
    /// OUCH UserRefNum: chosen by the client, increasing within each `index`.
    pub number: u32,
    /// OUCH option 28 (UserRefIdx); 0 if the client does not use it.
    pub index: u8,
}

/// Returns whether one UserRefNum comes after another in a sequence that wraps around: it is less
/// than 2^31 ahead, modulo 2^32 (serial number arithmetic, RFC 1982).
pub const fn is_after(number: u32, other: u32) -> bool {
    number.wrapping_sub(other).cast_signed() > 0
}

/// The Order State field of Accepted and Replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum OrderState {
    /// The order is open; executions or cancels follow.
    Live = b'L',
    /// Accepted and cancelled at once. No other event follows for this order.
    Dead = b'D',
}

/// The order fields that Accepted and Replaced echo.
#[derive(Clone, Copy, Debug)]
pub struct OrderTerms<'a> {
    /// The order's id; in Replaced, that of the replacement.
    pub user_ref: UserRef,
    /// Buy, or the type of the sell.
    pub side: OrderSide,
    /// In the instrument's units, 1 to 2^31 - 1.
    pub quantity: Quantity,
    /// Padded right with spaces.
    pub symbol: [u8; 8],
    /// The limit price, or a market price ([`Price::is_market`]).
    pub price: Price,
    /// How long the order stays open.
    pub time_in_force: TimeInForce,
    /// Whether market data shows the order.
    pub display: OrderDisplay,
    /// Assigned by the venue; a replacement gets a new one.
    pub order_reference: OrderReference,
    /// Echoed unchanged; it does not affect matching.
    pub capacity: OrderCapacity,
    /// Never eligible: intermarket sweep orders are rejected.
    pub intermarket_sweep: IntermarketSweep,
    /// Continuous trading, or the one auction that the order is for.
    pub cross_type: CrossType,
    /// Whether further events about the order follow.
    pub state: OrderState,
    /// OUCH ClOrdID, echoed unchanged.
    pub client_order_id: [u8; 14],
    /// The options as accepted. The encoder echoes those with OUCH tags.
    pub options: Parts<'a>,
}

/// A new order passed all checks. Its executions, if any, follow.
#[derive(Clone, Copy, Debug)]
pub struct Accepted<'a> {
    /// The instrument that the symbol resolved to; not sent to the client.
    pub instrument: InstrumentId,
    /// The order as accepted.
    pub terms: OrderTerms<'a>,
}

/// An order was replaced and lost its time priority.
#[derive(Clone, Copy, Debug)]
pub struct Replaced<'a> {
    /// The original order's instrument; not sent to the client.
    pub instrument: InstrumentId,
    /// UserRefNum of the replaced order, which is no longer live.
    pub original: u32,
    /// The replacement; `quantity` is its open quantity.
    pub terms: OrderTerms<'a>,
}

/// A live order, restated at the client's request.
#[derive(Clone, Copy, Debug)]
pub struct OpenOrder<'a> {
    /// The order's instrument; not sent to the client.
    pub instrument: InstrumentId,
    /// `quantity` is the open quantity. The options are those that a replacement would inherit.
    pub terms: OrderTerms<'a>,
    /// The executed quantity, cumulative over the replace chain.
    pub executed: Quantity,
}

letter_enum! {
    /// Reasons of a Canceled message (OUCH 5.0). The value is the letter on the wire.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum CancelReason {
        /// Venue extension: what is left of a market buy's budget does not pay for one lot at the next offer.
        BudgetSpent = b'B',
        /// A regulatory restriction. Not sent by this venue.
        Regulatory = b'D',
        /// The trading day closed, or the order's auction ended without an uncrossing.
        Closed = b'E',
        /// A post-only order would have been repriced for Regulation NMS. Not sent by this venue.
        PostOnlyNms = b'F',
        /// A post-only order would have traded.
        PostOnlyContra = b'G',
        /// Cancelled because of a halt. Not sent by this venue, where orders survive a halt.
        Halted = b'H',
        /// The remainder of an IOC, market or auction-only order, or an order whose MinQty cannot be
        /// filled.
        ImmediateOrCancel = b'I',
        /// The remainder would have traded beyond a price collar.
        MarketCollar = b'K',
        /// Venue extension: the order needs more executions than the feature `work_max` allows.
        WorkLimit = b'L',
        /// Venue extension: executing the order would exceed a notional limit of its session or firm.
        NotionalLimit = b'N',
        /// Self-trade prevention; reported in [`SelfMatchCanceled`]. In a [`Canceled`], it has left an aggressor with
        /// less than the minimum notional.
        SelfMatch = b'Q',
        /// Cancelled by an operator, or because the instrument was retired.
        Supervisory = b'S',
        /// The order's expiry time has passed.
        Timeout = b'T',
        /// Requested by the client, or the result of an invalid replace.
        User = b'U',
        /// Venue extension: the feature that this order type depends on was reverted.
        Withdrawn = b'W',
        /// Nasdaq's opening price protection. Not sent by this venue.
        OpenProtection = b'X',
        /// Cancel-on-disconnect, market-maker protection, or no free price level for a triggered stop.
        System = b'Z',
    }
}

/// An order's open quantity was reduced. The order stays live if any is left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Canceled {
    /// The affected order.
    pub user_ref: UserRef,
    /// The quantity that this cancel removed, not the remainder.
    pub quantity: Quantity,
    /// Who or what caused the cancel.
    pub reason: CancelReason,
}

/// Self-trade prevention reduced an order (OUCH AIQ Canceled). No Canceled follows for that
/// quantity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SelfMatchCanceled {
    /// The affected order.
    pub user_ref: UserRef,
    /// The quantity that the order lost.
    pub decrement: Quantity,
    /// The quantity that would have traded.
    pub quantity_prevented: Quantity,
    /// The price of the prevented trade: that of the resting order.
    pub price: Price,
    /// `A` for the resting order, `R` for the aggressor.
    pub liquidity: u8,
    /// The mode: `N` cancel newest, `O` cancel oldest, `B` cancel both, `D` decrement.
    pub strategy: u8,
}

/// One side of a trade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Executed {
    /// The order that traded.
    pub user_ref: UserRef,
    /// The quantity of this execution, not the cumulative one.
    pub quantity: Quantity,
    /// The resting order's price, or the auction price.
    pub price: Price,
    /// `A` added, `R` removed liquidity; auctions and hidden orders have other letters.
    pub liquidity: u8,
    /// The trade's id, identical for both sides.
    pub match_number: MatchNumber,
}

/// An execution for a session whose protocol level includes the counterparty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExecutedWith {
    /// The fields that every protocol level receives.
    pub executed: Executed,
    /// The firm of the other order; spaces if that order is anonymous.
    pub counterparty: [u8; 4],
}

/// An operator broke a trade. Both sides receive it; the quantity does not return to the orders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Broken {
    /// The order that traded. It may no longer be live.
    pub user_ref: UserRef,
    /// The trade's id from [`Executed`].
    pub match_number: MatchNumber,
    /// `E` erroneous, `C` consent, `S` supervisory, `X` external.
    pub reason: u8,
    /// OUCH ClOrdID.
    pub client_order_id: [u8; 14],
    /// The trade's instrument. This field and those below are not sent on OUCH.
    pub instrument: InstrumentId,
    /// The firm for which the order traded.
    pub firm: FirmId,
    /// The order's side.
    pub side: Side,
    /// The trade's quantity.
    pub quantity: Quantity,
}

/// A request was rejected. Its UserRefNum is consumed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rejected {
    /// The rejected request.
    pub user_ref: UserRef,
    /// The first check that failed.
    pub reason: RejectReason,
    /// OUCH ClOrdID; spaces if the request has none.
    pub client_order_id: [u8; 14],
}

/// A stop order was triggered, or a post-only order was repriced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PriorityUpdate {
    /// The affected order.
    pub user_ref: UserRef,
    /// The price from now on.
    pub price: Price,
    /// As in [`OrderTerms::display`].
    pub display: OrderDisplay,
    /// The order's reference from now on.
    pub order_reference: OrderReference,
}

/// The response to Modify Order. The order keeps its priority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Modified {
    /// The modified order.
    pub user_ref: UserRef,
    /// The side from now on; only the type of a sell can change.
    pub side: OrderSide,
    /// The open quantity after the change.
    pub quantity: Quantity,
}

/// An iceberg order was replenished, or an order was carried into a new trading session. Each field
/// that is `Some` becomes an OUCH option.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restated {
    /// The restated order.
    pub user_ref: UserRef,
    /// `R`: refresh of the display.
    pub reason: u8,
    /// 0 for an order that displays nothing.
    pub display_quantity: Option<Quantity>,
    /// Set when the order is carried into a new trading session.
    pub display_price: Option<Price>,
    /// With `display_price`: the order's reference. Without: the new reference under which the market data feed shows
    /// a refreshed iceberg order.
    pub secondary_reference: Option<OrderReference>,
    /// The whole open quantity, if it is not the displayed one and a recovery may have lost messages about the order.
    pub open_quantity: Option<Quantity>,
}

impl Restated {
    /// States what an iceberg order displays, and its reference on the market data feed if it has drawn one.
    pub const fn display(user_ref: UserRef, quantity: Quantity, drawn: Option<OrderReference>) -> Self {
        Self {
            user_ref,
            reason: restated::REFRESH,
            display_quantity: Some(quantity),
            display_price: None,
            secondary_reference: drawn,
            open_quantity: None,
        }
    }
}

/// A Mass Cancel was accepted. One Canceled per matching order follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MassCancelResponse {
    /// The Mass Cancel request.
    pub user_ref: UserRef,
    /// The firm code, padded right with spaces.
    pub firm: [u8; 4],
    /// Spaces = all instruments.
    pub symbol: [u8; 8],
}

/// The response to Disable Order Entry (`G`) and Enable Order Entry (`K`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryResponse {
    /// The request.
    pub user_ref: UserRef,
    /// The firm code, padded right with spaces.
    pub firm: [u8; 4],
}

/// The response to Account Query. It follows the responses to all earlier requests of the session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccountQueryResponse {
    /// `number` is the next one that the client may use on channel `index`.
    pub next: UserRef,
    /// Set if the query asked for the open orders.
    pub restatement: Option<RestatementMark>,
    /// Set if the query asked for it: the end of the cancel-only window in ns since the Unix epoch, or 0 if there is
    /// none.
    pub cancel_only_until: Option<u64>,
    /// Set if the query asked for the balances, and did not get them.
    pub withheld_balances: Option<WithheldBalances>,
    /// The code of the firm that a broker session's query named, if that firm is defined.
    pub customer: Option<[u8; 4]>,
}

/// The option Balances of an Account Query Response. The value is the letter on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum WithheldBalances {
    /// A limit applies. The client may ask again later.
    Limited = b'L',
    /// A broker session named no defined firm.
    UnknownFirm = b'F',
}

letter_enum! {
    /// The option OpenOrders of an Account Query Response. The value is the letter on the wire.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum RestatementMark {
        /// One [`OpenOrder`] for each live order follows, possibly mixed with other messages.
        Begin = b'B',
        /// Every order that is live now was restated, accepted or replaced since `Begin`.
        End = b'E',
        /// Nothing is restated, because of a limit. The client may ask again later.
        Limited = b'L',
        /// Nothing is restated, because a broker session named a firm that is not defined, or the session may not list
        /// those of its firm.
        UnknownFirm = b'F',
    }
}

/// The units and limits in which a session trades an instrument. Sent at the client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TradingTerms {
    /// Padded right with spaces.
    pub symbol: [u8; 8],
    /// The units of the prices and quantities, here and in every other message.
    pub scale: Scale,
    /// The smallest price step. A tick table may require larger ones.
    pub tick_size: u32,
    /// Quantities are multiples of it.
    pub lot_size: Quantity,
    /// The lowest limit price.
    pub price_min: Price,
    /// The highest limit price.
    pub price_max: Price,
    /// The largest quantity of an order.
    pub quantity_max: Quantity,
    /// The session's orders are cancelled when its connection ends.
    pub cancel_on_disconnect: bool,
}

/// Whose stream this is, and how to date its messages. Sent at the client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionTerms {
    /// Unlike the user, it stays the same for the life of the stream.
    pub session: SessionId,
    /// The code of the session's firm, padded right with spaces. Blank for a broker session.
    pub firm: [u8; 4],
    /// The cluster's number in a venue of several.
    pub partition: u8,
    /// 0 until the first recovery with possible data loss.
    pub timeline: u32,
    /// The trading day, YYYYMMDD.
    pub date: u32,
    /// The origin of that day's timestamps, in ns since the Unix epoch.
    pub midnight: u64,
}

/// How far a session of the reader's firm has come, so that the reader can tell whether it has all of that session's
/// orders and fills. Sent at a read-only client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FirmSession {
    /// The id that its Session Terms have.
    pub session: SessionId,
    /// In upper case, padded right with spaces.
    pub user: [u8; 6],
    /// One of [`api_key`](crate::ouch::api_key).
    pub api_key: u8,
    /// Its definition permits it to enter orders.
    pub order_entry: bool,
    /// The number of its live orders.
    pub open_orders: u32,
    /// The last user reference number of its channel 0, plus 1.
    pub next_user_ref_num: u32,
    /// The sequence number of the next message on its stream.
    pub next_number: u64,
}

/// The event code of a System Event message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum SystemEventCode {
    /// The first message of a trading day. After a day roll it is in the middle of a stream.
    StartOfDay = b'S',
    /// The last message of a stream. A day roll does not send it.
    EndOfDay = b'E',
    /// Venue extension: the venue is in a cancel-only window. Sent when it starts, and after each login during it.
    CancelOnly = b'C',
    /// Venue extension: the cancel-only window has ended.
    CancelOnlyEnded = b'R',
}

/// A sequenced event on a session's outbound stream. Each becomes one OUCH message.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// `S` System Event.
    System(SystemEventCode),
    /// `A` Order Accepted.
    Accepted(&'a Accepted<'a>),
    /// `U` Order Replaced.
    Replaced(&'a Replaced<'a>),
    /// `C` Order Canceled.
    Canceled(&'a Canceled),
    /// `D` AIQ Canceled.
    SelfMatchCanceled(&'a SelfMatchCanceled),
    /// `E` Order Executed.
    Executed(&'a Executed),
    /// `E` Order Executed, with the option Counterparty.
    ExecutedWith(&'a ExecutedWith),
    /// `E` Order Executed in a funded instrument, with the fee as options.
    ExecutedWithFee(&'a ExecutedWithFee),
    /// `B` Broken Trade.
    Broken(&'a Broken),
    /// `J` Rejected.
    Rejected(&'a Rejected),
    /// `P` Cancel Pending. The state machine does not emit it.
    CancelPending(UserRef),
    /// `I` Cancel Reject. The state machine does not emit it.
    CancelReject(UserRef),
    /// `T` Order Priority Update.
    PriorityUpdate(&'a PriorityUpdate),
    /// `M` Order Modified.
    Modified(&'a Modified),
    /// `R` Order Restated.
    Restated(&'a Restated),
    /// `X` Mass Cancel Response.
    MassCancelResponse(&'a MassCancelResponse),
    /// `G` Disable Order Entry Response.
    DisableResponse(&'a EntryResponse),
    /// `K` Enable Order Entry Response.
    EnableResponse(&'a EntryResponse),
    /// `Q` Account Query Response.
    AccountQueryResponse(&'a AccountQueryResponse),
    /// `O` Open Order, a venue extension.
    OpenOrder(&'a OpenOrder<'a>),
    /// `N` Trading Terms, a venue extension.
    TradingTerms(&'a TradingTerms),
    /// `V` Session Terms, a venue extension.
    SessionTerms(&'a SessionTerms),
    /// Balance, a venue extension.
    Balance(&'a Balance),
    /// `W` Firm Session, a venue extension.
    FirmSession(&'a FirmSession),
}

impl<'a> Event<'a> {
    /// The event without the fields that only some protocol levels or instruments have.
    #[inline]
    pub fn plain(self) -> Self {
        match self {
            Self::ExecutedWith(e) => Self::Executed(&e.executed),
            Self::ExecutedWithFee(e) => Self::Executed(&e.executed),
            other => other,
        }
    }
}

/// Receives all output of the state machine, in order. Its methods must not fail or block.
pub trait EventSink {
    /// Called before a record's events. Events before the first record of a batch are caused by
    /// timers. Tools use this to attribute events to records; a node's sinks only store the
    /// sequence number.
    #[inline(always)]
    fn record(&mut self, _sequence: Sequence, _record: &Record<'_>) {}
    /// Called when a definition record has taken effect, after its events: never for a refused one, and for a staged
    /// one during the record that commits it. Tools that track firms, sessions or instruments use this.
    #[inline(always)]
    fn defined(&mut self, _record: &Record<'_>) {}
    /// Called when a new instrument gets its locate, before [`Self::defined`] and before any event about it.
    #[inline(always)]
    fn listed(&mut self, _instrument: InstrumentId, _locate: Locate) {}
    /// Returns whether the sink receives [`Self::final_position`], which costs a lookup for every firm of the venue.
    #[inline(always)]
    fn wants_final_positions(&self) -> bool {
        false
    }
    /// Called after [`Control::InstrumentSettled`] for each firm that is not flat, by firm id. `net` is in the
    /// instrument's quantity units; a negative value is a short position.
    #[inline(always)]
    fn final_position(&mut self, _instrument: InstrumentId, _firm: FirmId, _net: i128) {}
    /// Returns whether the sink receives [`Self::book`]. The result must not change. If it is a constant, and the
    /// sink's type is known, book events cost no instruction.
    #[inline(always)]
    fn wants_book(&self) -> bool {
        false
    }
    /// Receives a change of what the market may see, in order with the controls. A sink that wraps another must forward
    /// this and [`Self::wants_book`].
    #[inline(always)]
    fn book(&mut self, _locate: Locate, _event: &BookEvent) {}
    /// Receives the next event of a session's stream. Borrowed data is valid only during the call.
    fn deliver(&mut self, to: &Delivery, event: Event<'_>);
    /// Receives a control, in order with the events.
    fn control(&mut self, control: &Control);
    /// Called for each step of a long loop that may emit no event, so that a node can distinguish
    /// slow work from a hang.
    #[inline(always)]
    fn progress(&mut self) {}
    /// Called when a cancel has taken effect, but some of its Canceled events may follow after its record.
    #[inline(always)]
    fn cancel_pending(&mut self) {}
    /// Called when an order of `session` has searched for its minimum quantity with `visits` to orders or price levels
    /// that led to no execution, so that no event shows them.
    #[inline(always)]
    fn scanned_in_vain(&mut self, session: SessionId, visits: u32) {
        let _ = (session, visits);
    }
    /// Called when an order rule has refused a request, before the Rejected or Canceled that the client gets.
    #[inline(always)]
    fn rejected_by(&mut self, _rule: RejectingRule<'_>) {}
}

/// The order rule that has refused a request. No message to a client names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RejectingRule<'a> {
    /// Its place among the rules in force, 0 to 3.
    pub slot: usize,
    /// Its number, which differs for each version.
    pub number: u32,
    /// At most 32 ASCII characters; `order_rule` for the unnamed rule.
    pub name: &'a str,
}

/// Allows choosing the sink at run time.
impl EventSink for &mut dyn EventSink {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        (**self).record(sequence, record);
    }

    fn defined(&mut self, record: &Record<'_>) {
        (**self).defined(record);
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        (**self).listed(instrument, locate);
    }

    fn wants_final_positions(&self) -> bool {
        (**self).wants_final_positions()
    }

    fn final_position(&mut self, instrument: InstrumentId, firm: FirmId, net: i128) {
        (**self).final_position(instrument, firm, net);
    }

    fn wants_book(&self) -> bool {
        (**self).wants_book()
    }

    fn book(&mut self, locate: Locate, event: &BookEvent) {
        (**self).book(locate, event);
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

    fn cancel_pending(&mut self) {
        (**self).cancel_pending();
    }

    fn scanned_in_vain(&mut self, session: SessionId, visits: u32) {
        (**self).scanned_in_vain(session, visits);
    }

    fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        (**self).rejected_by(rule);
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
