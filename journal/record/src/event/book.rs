//! Book events: the changes of what the market may see, in the order in which they happen.
//!
//! They must never show a hidden order or a reserve. They are not part of the digest, and only a sink that asks for
//! them receives them ([`EventSink::wants_book`](super::EventSink::wants_book)).

use crate::{Locate, MatchNumber, OrderReference, Price, Quantity, Scale, Side};

/// An order as the market sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DisplayedOrder {
    /// The order's own reference, or the one that an iceberg order drew at its last refresh.
    pub reference: OrderReference,
    /// Buy or sell; short sales are not marked.
    pub side: Side,
    /// The limit price.
    pub price: Price,
    /// The displayed quantity; never 0.
    pub quantity: Quantity,
}

/// What a subscriber needs in order to read an instrument's messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listing {
    /// Padded right with spaces.
    pub symbol: [u8; 8],
    /// Quantities are multiples of it.
    pub lot_size: Quantity,
    /// The units of prices and quantities.
    pub scale: Scale,
    /// True if prices can be negative.
    pub is_signed: bool,
}

/// A public event of one instrument, which the [`Locate`] passed with it identifies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BookEvent {
    /// The instrument is new, its reference data may have changed, or a day has begun.
    Listed(Listing),
    /// The trading state from now on, as the letter of `SetInstrumentState`. It may repeat the current state.
    State(u8),
    /// An order joins the back of its price level.
    Added(DisplayedOrder),
    /// A displayed order trades at its price. It is gone when it displays nothing.
    Executed {
        /// The resting order.
        reference: OrderReference,
        /// At most the displayed quantity.
        quantity: Quantity,
        /// The trade.
        match_number: MatchNumber,
    },
    /// The displayed quantity that an order loses in an auction. Each order has at most one per auction.
    AuctionExecuted {
        /// The order.
        reference: OrderReference,
        /// At most the displayed quantity.
        quantity: Quantity,
        /// The auction price.
        price: Price,
        /// The auction's first trade.
        match_number: MatchNumber,
    },
    /// An order displays less, but not nothing, and keeps its priority.
    Reduced {
        /// The order.
        reference: OrderReference,
        /// The quantity removed.
        quantity: Quantity,
    },
    /// An order is removed.
    Deleted(OrderReference),
    /// An order is removed by a replace. The replacement is [`Self::Added`] only if and when it is displayed.
    Replaced {
        /// The removed order.
        original: OrderReference,
        /// The reference of the replacement.
        replacement: OrderReference,
    },
    /// A resting order that is not displayed trades.
    HiddenTrade {
        /// The traded quantity.
        quantity: Quantity,
        /// The trade's price.
        price: Price,
        /// The trade.
        match_number: MatchNumber,
    },
    /// An auction has uncrossed. Its [`Self::AuctionExecuted`] events precede this one.
    Uncrossed {
        /// The total volume, displayed or not.
        quantity: u64,
        /// The auction price.
        price: Price,
        /// The first of the auction's consecutive match numbers.
        match_number: MatchNumber,
        /// `O` opening, `C` closing, `H` after a halt or a volatility auction.
        cross_type: u8,
    },
    /// As [`Control::Indication`](super::Control::Indication).
    Indication {
        /// Has no meaning if `quantity` is 0.
        price: Price,
        /// The paired quantity.
        quantity: u64,
        /// The unmatched quantity at this price or better.
        imbalance: u64,
        /// `B` buy, `S` sell, `N` no imbalance.
        imbalance_side: u8,
        /// As in [`Self::Uncrossed`].
        cross_type: u8,
    },
    /// An operator broke a trade.
    Broken(MatchNumber),
    /// A new trading session has reported its directory, its carried orders and its trading states. The locate is
    /// [`BookEvent::VENUE`].
    Opened,
}

impl BookEvent {
    /// The locate of an event that concerns no single instrument.
    pub const VENUE: Locate = Locate(0);
}
