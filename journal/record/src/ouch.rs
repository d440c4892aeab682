//! Names for the letters of OUCH 5.0 and its venue extensions.
//!
//! The constants are for raw bytes: a record has the byte that the client sent, valid or not. The enums are for the
//! fields of an order that has passed validation.
#![expect(missing_docs, reason = "each module or enum documents a field, and its items name the values")]

use crate::letter_enum;

letter_enum! {
    /// The side of an accepted order, with the type of a sell.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum OrderSide {
        Buy = b'B',
        Sell = b'S',
        SellShort = b'T',
        SellShortExempt = b'E',
    }
}

letter_enum! {
    /// The time in force of an accepted order. `Gtd` also stands for good till time.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum TimeInForce {
        Day = b'0',
        Gtc = b'1',
        Ioc = b'3',
        Gtd = b'6',
    }
}

letter_enum! {
    /// How an accepted order appears in market data.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum OrderDisplay {
        Visible = b'Y',
        Attributable = b'A',
        Hidden = b'N',
    }
}

letter_enum! {
    /// The capacity in which the firm has entered an accepted order.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum OrderCapacity {
        Agency = b'A',
        Principal = b'P',
        Riskless = b'R',
        Other = b'O',
    }
}

letter_enum! {
    /// Continuous trading, or the one auction that an accepted order is for. Volatility auctions are `Halt`.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum CrossType {
        Continuous = b'N',
        Opening = b'O',
        Closing = b'C',
        Halt = b'H',
    }
}

letter_enum! {
    /// InterMarket Sweep Eligibility of an accepted order. It has one value, because the venue rejects sweep orders.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum IntermarketSweep {
        NotEligible = b'N',
    }
}

/// An option of one letter that the client has left at its default.
pub const BLANK: u8 = b' ';

/// Side. ITCH has only `BUY` and `SELL`.
pub mod side {
    use super::OrderSide;

    pub const BUY: u8 = OrderSide::Buy as u8;
    pub const SELL: u8 = OrderSide::Sell as u8;
    pub const SELL_SHORT: u8 = OrderSide::SellShort as u8;
    pub const SELL_SHORT_EXEMPT: u8 = OrderSide::SellShortExempt as u8;
}

/// Time In Force. `GTD` also stands for good till time.
pub mod tif {
    use super::TimeInForce;

    pub const DAY: u8 = TimeInForce::Day as u8;
    pub const GTC: u8 = TimeInForce::Gtc as u8;
    pub const IOC: u8 = TimeInForce::Ioc as u8;
    pub const GTD: u8 = TimeInForce::Gtd as u8;
}

/// Display.
pub mod display {
    use super::OrderDisplay;

    pub const VISIBLE: u8 = OrderDisplay::Visible as u8;
    pub const ATTRIBUTABLE: u8 = OrderDisplay::Attributable as u8;
    pub const HIDDEN: u8 = OrderDisplay::Hidden as u8;
}

/// Capacity.
pub mod capacity {
    use super::OrderCapacity;

    pub const AGENCY: u8 = OrderCapacity::Agency as u8;
    pub const PRINCIPAL: u8 = OrderCapacity::Principal as u8;
    pub const RISKLESS: u8 = OrderCapacity::Riskless as u8;
    pub const OTHER: u8 = OrderCapacity::Other as u8;
}

/// Cross Type: continuous trading, or the one auction that an order is for. Volatility auctions are `HALT`.
pub mod cross {
    use super::CrossType;

    pub const CONTINUOUS: u8 = CrossType::Continuous as u8;
    pub const OPENING: u8 = CrossType::Opening as u8;
    pub const CLOSING: u8 = CrossType::Closing as u8;
    pub const HALT: u8 = CrossType::Halt as u8;
}

/// A field or option that is yes or no, such as InterMarket Sweep Eligibility or TradeNow. ITCH has the same letters.
pub mod flag {
    pub const YES: u8 = b'Y';
    pub const NO: u8 = b'N';
}

/// The options PriceType and DiscretionPriceType.
pub mod price_type {
    pub const LIMIT: u8 = b'L';
    pub const PRIMARY_PEG: u8 = b'R';
    pub const MARKET_PEG: u8 = b'P';
    pub const MIDPOINT_PEG: u8 = b'M';
    pub const MIDPOINT: u8 = b'm';
}

/// The option PostOnly.
pub mod post_only {
    pub const YES: u8 = b'P';
    pub const NO: u8 = b'N';
}

/// The option CustomerType. `PROFESSIONAL` requires the feature `professional_customers`.
pub mod customer {
    pub const RETAIL: u8 = b'R';
    pub const NOT_RETAIL: u8 = b'N';
    pub const PROFESSIONAL: u8 = b'P';
}

/// The modes of self-trade prevention.
pub mod self_trade {
    pub const CANCEL_NEWEST: u8 = b'N';
    pub const CANCEL_OLDEST: u8 = b'O';
    pub const CANCEL_BOTH: u8 = b'B';
    pub const DECREMENT: u8 = b'D';
}

/// The option StopKind.
pub mod stop_kind {
    pub const NONE: u8 = b'N';
    pub const FIXED: u8 = b'S';
    pub const TRAILING: u8 = b'T';
}

/// The reason of Broken Trade.
pub mod broken {
    pub const ERRONEOUS: u8 = b'E';
    pub const CONSENT: u8 = b'C';
    pub const SUPERVISORY: u8 = b'S';
    pub const EXTERNAL: u8 = b'X';
}

/// The reason of Order Restated.
pub mod restated {
    pub const REFRESH: u8 = b'R';
}

/// The side of an auction's imbalance, as in ITCH.
pub mod imbalance {
    pub const BUY: u8 = b'B';
    pub const SELL: u8 = b'S';
    pub const NONE: u8 = b'N';
    /// There are too few orders to calculate a price.
    pub const INSUFFICIENT_ORDERS: u8 = b'O';
}

/// The Liquidity Flag of an execution in continuous trading. In an auction, the field has the [`cross`] type.
pub mod liquidity {
    pub const ADDED: u8 = b'A';
    pub const ADDED_HIDDEN: u8 = b'J';
    pub const REMOVED: u8 = b'R';
}

/// The values of the option OpenOrders in an Account Query.
pub mod open_orders {
    /// Restates the session's own orders.
    pub const OWN: u8 = b'Y';
    /// Lists the sessions of its firm, each with its number of orders.
    pub const FIRM_SESSIONS: u8 = b'W';
}

/// Whether a Firm Session is a key of the trading API.
pub mod api_key {
    /// A key that can log in.
    pub const VALID: u8 = b'Y';
    /// A key that can log in again only after it has been replaced.
    pub const REVOKED: u8 = b'R';
    /// Any other session, or a key of release 0.3.0.
    pub const NONE: u8 = b'N';
    /// Such a session, after it was revoked like a key.
    pub const NONE_REVOKED: u8 = b'X';
}
