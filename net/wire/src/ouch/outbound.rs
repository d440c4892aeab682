//! OUCH messages from the venue to the client.

use super::appendage::{Appendage, Block, LENGTH_FIELD};
use super::error::OuchError;
use super::message::{direction, messages};
use super::option::OptionTag;
use crate::Fee;
use crate::soup::FRAME_HEADER_LENGTH;
use crate::table::layout;
use core::fmt;
use lockstep_record::ouch::liquidity;
use lockstep_record::{Amount, MatchNumber, OrderReference, Price};

/// Whether a sequenced packet reports an execution, or a prevented self-trade, to its aggressor.
#[inline]
pub fn removes_liquidity(packet: &[u8]) -> bool {
    let liquidity_at = match packet.get(FRAME_HEADER_LENGTH) {
        Some(&Executed::TYPE) => 25,
        Some(&SelfMatchCanceled::TYPE) => 30,
        _ => return false,
    };
    packet.get(FRAME_HEADER_LENGTH + liquidity_at) == Some(&liquidity::REMOVED)
}

/// Whether a sequenced packet is of a type that one record can send to all sessions.
pub fn is_broadcast(packet: &[u8]) -> bool {
    matches!(packet.get(FRAME_HEADER_LENGTH), Some(&SystemEvent::TYPE | &SessionTerms::TYPE))
}

messages! {
    /// `S`: the trading day or a cancel-only window begins or ends.
    SystemEvent / SystemEventView = b'S', 10 bytes, Never appendage {
        /// ns since midnight, as in every message of the venue.
        1 timestamp: u64,
        /// `S` start of day, `E` end of day. Venue extensions: `C` a cancel-only window is in force, `R` it has ended.
        9 code: u8,
    }

    /// `A`: an order was accepted.
    Accepted / AcceptedView = b'A', 64 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 side: u8,
        14 quantity: u32,
        18 symbol: [u8; 8],
        26 price: Price,
        34 time_in_force: u8,
        35 display: u8,
        36 order_reference: OrderReference,
        44 capacity: u8,
        45 intermarket_sweep: u8,
        46 cross_type: u8,
        /// `L` live, `D` dead: no other message about this order follows.
        47 state: u8,
        48 client_order_id: [u8; 14],
    }

    /// `U`: an order has replaced another.
    Replaced / ReplacedView = b'U', 68 bytes, Always appendage {
        1 timestamp: u64,
        9 original_user_ref_num: u32,
        13 user_ref_num: u32,
        17 side: u8,
        /// The open quantity of the replacement.
        18 quantity: u32,
        22 symbol: [u8; 8],
        30 price: Price,
        38 time_in_force: u8,
        39 display: u8,
        40 order_reference: OrderReference,
        48 capacity: u8,
        49 intermarket_sweep: u8,
        50 cross_type: u8,
        51 state: u8,
        52 client_order_id: [u8; 14],
    }

    /// `C`: the open quantity was reduced. The order may still be live.
    Canceled / CanceledView = b'C', 18 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        /// The quantity removed, not the remainder.
        13 quantity: u32,
        /// A [`CancelReason`](lockstep_record::event::CancelReason) letter.
        17 reason: u8,
    }

    /// `D`: AIQ Canceled; self-trade prevention reduced the order.
    SelfMatchCanceled / SelfMatchCanceledView = b'D', 32 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        /// The quantity that the order lost.
        13 decrement: u32,
        /// Always `Q`.
        17 reason: u8,
        /// The quantity that would have traded.
        18 quantity_prevented: u32,
        22 price: Price,
        30 liquidity: u8,
        /// The self-trade prevention mode: `N`, `O`, `B` or `D`.
        31 strategy: u8,
    }

    /// `E`: an execution.
    Executed / ExecutedView = b'E', 36 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        /// The quantity of this execution, not the cumulative one.
        13 quantity: u32,
        17 price: Price,
        25 liquidity: u8,
        26 match_number: MatchNumber,
    }

    /// `B`: a trade was broken.
    BrokenTrade / BrokenTradeView = b'B', 36 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 match_number: MatchNumber,
        /// `E` erroneous, `C` consent, `S` supervisory, `X` external.
        21 reason: u8,
        22 client_order_id: [u8; 14],
    }

    /// `J`: a request was rejected. Its UserRefNum is consumed.
    Rejected / RejectedView = b'J', 29 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        /// A [`RejectReason`](lockstep_record::event::RejectReason) code.
        13 reason: u16,
        15 client_order_id: [u8; 14],
    }

    /// `P`: a cancel is deferred until after a cross. This venue does not send it.
    CancelPending / CancelPendingView = b'P', 13 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
    }

    /// `I`: a cancel arrived too late for a cross. This venue does not send it.
    CancelReject / CancelRejectView = b'I', 13 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
    }

    /// `T`: an order has a new price, display or reference.
    PriorityUpdate / PriorityUpdateView = b'T', 30 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 price: Price,
        21 display: u8,
        22 order_reference: OrderReference,
    }

    /// `M`: an order has a new side or quantity.
    Modified / ModifiedView = b'M', 18 bytes, Optional appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 side: u8,
        /// The open quantity after the change.
        14 quantity: u32,
    }

    /// `R`: an iceberg order was replenished, or an order was carried into a new trading session.
    /// The values are options.
    Restated / RestatedView = b'R', 16 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 reason: u8,
    }

    /// `X`: a mass cancel was accepted.
    MassCancelResponse / MassCancelResponseView = b'X', 27 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 firm: [u8; 4],
        17 symbol: [u8; 8],
    }

    /// `G`: order entry is disabled.
    DisableResponse / DisableResponseView = b'G', 19 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 firm: [u8; 4],
    }

    /// `K`: order entry is enabled.
    EnableResponse / EnableResponseView = b'K', 19 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 firm: [u8; 4],
    }

    /// `Q`: the next UserRefNum that the client may use.
    AccountQueryResponse / AccountQueryResponseView = b'Q', 13 bytes, Optional appendage {
        1 timestamp: u64,
        9 next_user_ref_num: u32,
    }

    /// `O`: a live order. A venue extension, sent only after an Account Query with OpenOrders.
    OpenOrder / OpenOrderView = b'O', 66 bytes, Always appendage {
        1 timestamp: u64,
        9 user_ref_num: u32,
        13 side: u8,
        /// The open quantity.
        14 quantity: u32,
        18 symbol: [u8; 8],
        26 price: Price,
        34 time_in_force: u8,
        35 display: u8,
        36 order_reference: OrderReference,
        44 capacity: u8,
        45 cross_type: u8,
        /// Cumulative over the replace chain.
        46 executed: u32,
        50 client_order_id: [u8; 14],
    }

    /// `N`: an instrument's units and limits. A venue extension, sent only after an Account Query
    /// with Instrument.
    TradingTerms / TradingTermsView = b'N', 50 bytes, Always appendage {
        1 timestamp: u64,
        9 symbol: [u8; 8],
        /// Price decimals and the signed quantity exponent: [`Scale`](lockstep_record::Scale).
        17 scale: [u8; 2],
        19 tick_size: u32,
        23 lot_size: u32,
        27 price_min: Price,
        35 price_max: Price,
        43 quantity_max: u32,
        /// `Y` or `N`.
        47 cancel_on_disconnect: u8,
    }

    /// `V`: whose stream this is, and how to date its messages. A venue extension, sent only after an Account Query
    /// with SessionTerms.
    SessionTerms / SessionTermsView = b'V', 36 bytes, Always appendage {
        1 timestamp: u64,
        9 session_id: u32,
        13 firm: [u8; 4],
        17 partition: u8,
        18 timeline: u32,
        /// The trading day, YYYYMMDD.
        22 date: u32,
        /// The origin of that day's timestamps, in ns since the Unix epoch.
        26 midnight: u64,
    }

    /// `L`: what a firm has of one asset. A venue extension, sent only after an Account Query with Balances.
    Balance / BalanceView = b'L', 55 bytes, Always appendage {
        1 timestamp: u64,
        9 firm: [u8; 4],
        13 asset: [u8; 8],
        /// Includes `held`.
        21 total: Amount,
        /// What the firm's live orders hold.
        37 held: Amount,
    }

    /// `W`: how far a session of the same firm has come. A venue extension, sent only after an Account Query with
    /// OpenOrders = `W`.
    FirmSession / FirmSessionView = b'W', 39 bytes, Always appendage {
        1 timestamp: u64,
        9 session_id: u32,
        13 user: [u8; 6],
        /// `Y` a key of the trading API, `R` a revoked one, `N` any other session, `X` such a session that was revoked.
        19 api_key: u8,
        /// `Y` if its definition permits it to enter orders, and else `N`.
        20 order_entry: u8,
        21 open_orders: u32,
        /// The last UserRefNum of its channel 0, plus 1.
        25 next_user_ref_num: u32,
        /// The sequence number of the next message on its stream.
        29 next_number: u64,
    }
}

impl ExecutedView<'_> {
    /// The options Fee and FeeAsset. `None` unless the instrument is funded.
    #[inline]
    pub fn fee(&self) -> Option<Fee> {
        let options = self.appendage();
        Some(Fee { amount: options.value(OptionTag::FEE)?, asset: options.value(OptionTag::FEE_ASSET)? })
    }
}

direction! {
    /// A message from the venue. Its type is known and its length is valid.
    Outbound:
    SystemEvent / SystemEventView
    Accepted / AcceptedView
    Replaced / ReplacedView
    Canceled / CanceledView
    SelfMatchCanceled / SelfMatchCanceledView
    Executed / ExecutedView
    BrokenTrade / BrokenTradeView
    Rejected / RejectedView
    CancelPending / CancelPendingView
    CancelReject / CancelRejectView
    PriorityUpdate / PriorityUpdateView
    Modified / ModifiedView
    Restated / RestatedView
    MassCancelResponse / MassCancelResponseView
    DisableResponse / DisableResponseView
    EnableResponse / EnableResponseView
    AccountQueryResponse / AccountQueryResponseView
    OpenOrder / OpenOrderView
    TradingTerms / TradingTermsView
    SessionTerms / SessionTermsView
    Balance / BalanceView
    FirmSession / FirmSessionView
}
