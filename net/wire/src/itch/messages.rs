//! The tables of all ITCH messages, in the order of the specification.

use super::message::messages;
use super::{Header, ItchError};
use crate::table::layout;
use core::fmt;
use lockstep_record::{MatchNumber, OrderReference};

/// Length of the longest message.
pub const MESSAGE_LENGTH_MAX: usize = NetOrderImbalance::LENGTH;

const _: () = {
    let mut at = 0;
    while at < Message::MESSAGES.len() {
        assert!(Message::MESSAGES[at].1 <= MESSAGE_LENGTH_MAX);
        at += 1;
    }
};

messages! {
    /// `S`: a phase of the day begins or ends.
    SystemEvent / SystemEventView = b'S', 12 bytes {
        /// `O` `S` `Q`: messages, system hours, market hours begin. `M` `E` `C`: they end.
        11 code: u8,
    }

    /// `R`: an instrument's reference data.
    StockDirectory / StockDirectoryView = b'R', 39 bytes {
        11 stock: [u8; 8],
        19 market_category: u8,
        20 financial_status: u8,
        21 round_lot_size: u32,
        25 round_lots_only: u8,
        26 issue_classification: u8,
        27 issue_sub_type: [u8; 2],
        /// `P` live, `T` test.
        29 authenticity: u8,
        30 short_sale_threshold: u8,
        31 ipo_flag: u8,
        32 luld_tier: u8,
        33 etp_flag: u8,
        /// In this venue's feed: see [`scale_field`](super::scale_field).
        34 etp_leverage: u32,
        38 inverse: u8,
    }

    /// `H`: the trading state of an instrument.
    TradingAction / TradingActionView = b'H', 25 bytes {
        11 stock: [u8; 8],
        /// `H` halted, `P` paused, `Q` quotation only, `T` trading.
        19 state: u8,
        20 reserved: u8,
        21 reason: [u8; 4],
    }

    /// `Y`: whether a short sale price test is in force.
    RegSho / RegShoView = b'Y', 20 bytes {
        11 stock: [u8; 8],
        19 action: u8,
    }

    /// `L`: a market participant's position.
    ParticipantPosition / ParticipantPositionView = b'L', 26 bytes {
        11 participant: [u8; 4],
        15 stock: [u8; 8],
        23 is_primary: u8,
        24 mode: u8,
        25 state: u8,
    }

    /// `V`: levels of the market-wide circuit breaker, with eight decimals.
    BreakerLevels / BreakerLevelsView = b'V', 35 bytes {
        11 level_1: u64,
        19 level_2: u64,
        27 level_3: u64,
    }

    /// `W`: a level of the market-wide circuit breaker was breached.
    BreakerStatus / BreakerStatusView = b'W', 12 bytes {
        11 level: u8,
    }

    /// `K`: the quotation release time of an IPO.
    IpoQuoting / IpoQuotingView = b'K', 28 bytes {
        11 stock: [u8; 8],
        /// Seconds since midnight.
        19 release_time: u32,
        23 qualifier: u8,
        24 price: i32,
    }

    /// `J`: collars of the auction after a volatility pause.
    AuctionCollar / AuctionCollarView = b'J', 35 bytes {
        11 stock: [u8; 8],
        19 reference_price: i32,
        23 upper_price: i32,
        27 lower_price: i32,
        31 extension: u32,
    }

    /// `h`: an operational halt of one market.
    OperationalHalt / OperationalHaltView = b'h', 21 bytes {
        11 stock: [u8; 8],
        19 market: u8,
        20 action: u8,
    }

    /// `A`: a new displayed order.
    AddOrder / AddOrderView = b'A', 36 bytes {
        11 order_reference: OrderReference,
        /// `B` or `S`.
        19 side: u8,
        20 shares: u32,
        24 stock: [u8; 8],
        32 price: i32,
    }

    /// `F`: a new displayed order with its market participant.
    AddAttributedOrder / AddAttributedOrderView = b'F', 40 bytes {
        11 order_reference: OrderReference,
        19 side: u8,
        20 shares: u32,
        24 stock: [u8; 8],
        32 price: i32,
        36 attribution: [u8; 4],
    }

    /// `E`: a displayed order trades at its price.
    OrderExecuted / OrderExecutedView = b'E', 31 bytes {
        11 order_reference: OrderReference,
        19 shares: u32,
        23 match_number: MatchNumber,
    }

    /// `C`: a displayed order trades at another price.
    OrderExecutedWithPrice / OrderExecutedWithPriceView = b'C', 36 bytes {
        11 order_reference: OrderReference,
        19 shares: u32,
        23 match_number: MatchNumber,
        /// `N`: another message reports this volume; do not count it twice.
        31 printable: u8,
        32 price: i32,
    }

    /// `X`: an order is partially cancelled.
    OrderCancel / OrderCancelView = b'X', 23 bytes {
        11 order_reference: OrderReference,
        19 shares: u32,
    }

    /// `D`: an order is removed.
    OrderDelete / OrderDeleteView = b'D', 19 bytes {
        11 order_reference: OrderReference,
    }

    /// `U`: an order is replaced by another.
    OrderReplace / OrderReplaceView = b'U', 35 bytes {
        11 original_reference: OrderReference,
        19 order_reference: OrderReference,
        27 shares: u32,
        31 price: i32,
    }

    /// `P`: a trade of an order that is not displayed.
    Trade / TradeView = b'P', 44 bytes {
        /// Always 0 since 2014.
        11 order_reference: OrderReference,
        /// Always `B` since 2014, whatever the side was.
        19 side: u8,
        20 shares: u32,
        24 stock: [u8; 8],
        32 price: i32,
        36 match_number: MatchNumber,
    }

    /// `Q`: the total volume of an auction (cross).
    CrossTrade / CrossTradeView = b'Q', 40 bytes {
        11 shares: u64,
        19 stock: [u8; 8],
        27 price: i32,
        31 match_number: MatchNumber,
        /// `O` opening, `C` closing, `H` halted or new issue.
        39 cross_type: u8,
    }

    /// `B`: a trade is broken.
    BrokenTrade / BrokenTradeView = b'B', 19 bytes {
        11 match_number: MatchNumber,
    }

    /// `I`: the indicative price and imbalance of an auction (NOII).
    NetOrderImbalance / NetOrderImbalanceView = b'I', 50 bytes {
        11 paired_shares: u64,
        19 imbalance_shares: u64,
        /// `B`, `S`, `N`, or `O`: there are too few orders for a price.
        27 imbalance_direction: u8,
        28 stock: [u8; 8],
        36 far_price: i32,
        40 near_price: i32,
        44 reference_price: i32,
        48 cross_type: u8,
        /// Distance between the near price and the reference price, as a letter.
        49 price_variation: u8,
    }

    /// `N`: retail interest.
    RetailInterest / RetailInterestView = b'N', 20 bytes {
        11 stock: [u8; 8],
        19 interest: u8,
    }

    /// `O`: a direct listing's price discovery.
    DirectListing / DirectListingView = b'O', 48 bytes {
        11 stock: [u8; 8],
        19 eligibility: u8,
        20 price_min: i32,
        24 price_max: i32,
        28 near_price: i32,
        32 near_time: u64,
        40 lower_collar: u32,
        44 upper_collar: u32,
    }
}

impl TradingAction {
    /// The `reason` while the venue rejects all new orders; a venue extension.
    pub const CANCEL_ONLY: [u8; 4] = *b"CXL ";
}
