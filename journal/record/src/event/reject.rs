//! Why a client's request was rejected. Codes below 0x100 are those of OUCH 5.0; the others are venue extensions.

macro_rules! reject_reasons {
    ($( $(#[$doc:meta])* $name:ident = $code:literal, $text:literal; )*) => {
        /// Reasons of a Rejected message. The value is the code on the wire. `docs/reference/matching.md`,
        /// "Order entry", lists the checks in order.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u16)]
        pub enum RejectReason {
            $( $(#[$doc])* $name = $code, )*
        }

        impl RejectReason {
            /// Every reason, in ascending order of code.
            pub const ALL: &[Self] = &[$( Self::$name ),*];

            /// The reason with this code on the wire. `None` if this release does not know it.
            pub const fn from_code(code: u16) -> Option<Self> {
                match code {
                    $( $code => Some(Self::$name), )*
                    _ => None,
                }
            }

            /// A short explanation for people. Unlike the code, it may change in any release.
            pub const fn text(self) -> &'static str {
                match self {
                    $( Self::$name => $text, )*
                }
            }
        }
    };
}

reject_reasons! {
    /// No day is open, or the instrument is closed or retired.
    DestinationClosed = 0x02, "the instrument is closed or has expired";
    /// Display is not `Y`, `A` or `N`.
    InvalidDisplay = 0x03, "invalid display";
    /// The iceberg options MaxFloor or RandomReserves do not fit the order.
    InvalidMaxFloor = 0x04, "invalid max floor";
    /// PriceType is not `L`, `R`, `P`, `M` or `m`.
    InvalidPegType = 0x05, "invalid peg type";
    /// Only from an order rule: `reject fat_finger`.
    FatFinger = 0x06, "fat finger, by the venue's order rule";
    /// The instrument is halted.
    Halted = 0x07, "halted";
    /// The order is an intermarket sweep order (ISO).
    IsoNotAllowed = 0x08, "intermarket sweep orders are not allowed";
    /// Side is not `B`, `S`, `T` or `E`.
    InvalidSide = 0x09, "invalid side";
    /// An operator removed the request from the log ([`SkipRecord`](crate::command::SkipRecord)).
    ProcessingError = 0x0A, "processing error";
    /// Not sent by this venue.
    CancelPending = 0x0B, "cancel pending";
    /// The session may not trade for the firm.
    FirmNotAuthorized = 0x0C, "firm not authorized";
    /// MinQty without IOC, above the quantity, or not a multiple of the lot size.
    InvalidMinQuantity = 0x0D, "invalid min quantity";
    /// Not sent by this venue.
    NoClosingReferencePrice = 0x0E, "no closing reference price";
    /// In place of every [detailed](Self::is_detailed) reason, unless the feature `reject_reasons` is active.
    Other = 0x0F, "order entry is disabled, a field is invalid, or a capacity is reached; the feature reject_reasons reports which";
    /// Not sent by this venue.
    CancelNotAllowed = 0x10, "cancel not allowed";
    /// The peg options do not fit the order or the trading state.
    PeggingNotAllowed = 0x11, "pegging not allowed";
    /// Not sent by this venue.
    CrossedMarket = 0x12, "crossed market";
    /// The quantity is 0, too large, or not a multiple of the lot size.
    InvalidQuantity = 0x13, "invalid quantity";
    /// The cross type does not fit the order or the trading state.
    InvalidCrossOrder = 0x14, "invalid cross order";
    /// Not sent by this venue.
    ReplaceNotAllowed = 0x15, "replace not allowed";
    /// The order has the option Route.
    RoutingNotAllowed = 0x16, "routing not allowed";
    /// No instrument has the symbol.
    InvalidSymbol = 0x17, "invalid symbol";
    /// Not sent by this venue.
    RetailNotAllowed = 0x1A, "retail not allowed";
    /// Not sent by this venue.
    InvalidMidpointPostOnlyPrice = 0x1B, "invalid midpoint post only price";
    /// The price is off tick, out of range or beyond a collar, or the stop options are inconsistent.
    InvalidPrice = 0x1D, "the price is off the tick table or beyond a collar";
    /// The order would exceed a position limit of the firm.
    SharesExceedThreshold = 0x1E, "it would exceed a position limit";
    /// The order would exceed the open notional limit.
    ExceedsMaxNotional = 0x1F, "it would exceed the open notional limit";
    /// The order would exceed the limit on open orders.
    RiskAggregateExposure = 0x20, "it would exceed the limit on open orders";
    /// Only from an order rule: `reject restricted`.
    RiskRestrictedStock = 0x22, "restricted, by the venue's order rule";
    /// Only from an order rule: `reject short_sale`.
    RiskShortSellRestricted = 0x23, "short sale not allowed, by the venue's order rule";
    /// Not sent by this venue.
    RiskFatFinger = 0x26, "risk fat finger";
    /// Not sent by this venue.
    RiskLocateRequired = 0x27, "risk locate required";
    /// Only from an order rule: `reject message_rate`.
    RiskSymbolMessageRate = 0x28, "message rate exceeded, by the venue's order rule";
    /// The session exceeded its throttle.
    RiskPortMessageRate = 0x29, "the session exceeded its throttle";
    /// Only from an order rule: `reject market_order`.
    RiskMarketOrderNotAllowed = 0x2C, "market order not allowed, by the venue's order rule";
    /// The order exceeds the order notional limit.
    RiskSingleOrderNotional = 0x30, "it exceeds the order notional limit";
    /// The order exceeds the order quantity limit.
    RiskMaxQuantity = 0x31, "it exceeds the order quantity limit";
    /// Venue extension: the UserRefNums have wrapped around, and a live order still has this one.
    UserRefInUse = 0x100, "a live order still has this UserRefNum";
    /// Venue extension: a gateway held the request for too long, as during a failover.
    Stale = 0x101, "the gateway held it for too long, as during a failover";
    /// Venue extension: the venue is in a cancel-only window.
    CancelOnly = 0x102, "the venue is in a cancel-only window";
    /// The request has a kind or version that this release does not know.
    UnknownRequest = 0x103, "unknown request";
    /// An option is unknown, has the wrong width, is repeated, or is not for this request.
    InvalidOption = 0x104, "an option is unknown, malformed or repeated";
    /// An option has an invalid value, or one that the venue does not support.
    UnsupportedOption = 0x105, "an option's value is not supported";
    /// Time In Force is not `0`, `1`, `3` or `6`.
    InvalidTimeInForce = 0x106, "invalid time in force";
    /// The expiry is missing, given twice, out of range or past, or the Time In Force is not `6`.
    InvalidExpiry = 0x107, "the expiry has passed or does not fit the time in force";
    /// Capacity is not `A`, `P`, `R` or `O`.
    InvalidCapacity = 0x108, "invalid order capacity";
    /// The order is IOC, and the instrument is in pre-open or in an auction.
    IocNotAllowed = 0x109, "IOC orders are not accepted before the open or in an auction";
    /// The order is post-only, and also IOC or auction-only.
    InvalidPostOnly = 0x10A, "a post-only order cannot be IOC or auction-only";
    /// The session is defined without order entry.
    NoOrderEntry = 0x10B, "the session is defined without order entry";
    /// Order entry is disabled for the venue, by an operator or after possible data loss.
    VenueDisabled = 0x10C, "order entry is disabled for the venue";
    /// The venue is cancel-only until it has more free disk space.
    LowDiskSpace = 0x10D, "the venue is cancel-only because its disk is nearly full";
    /// An operator disabled order entry for the firm.
    FirmDisabled = 0x10E, "an operator disabled order entry for the firm";
    /// An operator disabled order entry for the session.
    SessionDisabled = 0x10F, "an operator disabled order entry for the session";
    /// The client sent Disable Order Entry for the firm.
    DisabledByClient = 0x110, "the client disabled order entry; send Enable Order Entry";
    /// A market-maker protection of the session has tripped.
    ProtectionTripped = 0x111, "a market-maker protection has tripped; send Enable Order Entry";
    /// The venue's capacity for open orders, price levels, or iceberg, stop and pegged orders is reached. An order
    /// outside the price band can use only nine tenths of each.
    BookFull = 0x112, "the venue's capacity for orders or price levels is reached; its last tenth is for prices within the band";
    /// The firm has no position in the instrument yet, and `positions_max` is reached.
    PositionsFull = 0x113, "the venue's capacity for positions is reached";
    /// The session or the venue has too many mass cancels in progress.
    TooManyMassCancels = 0x114, "too many mass cancels are in progress";
    /// The instrument is funded, and the order could cost more than the firm has available.
    InsufficientFunds = 0x115, "the firm's available balance does not cover the order";
    /// The instrument is funded, and the order is a buy without a limit price.
    LimitRequired = 0x116, "the funded instrument takes no market buy of this type or at this time; use a limit order";
    /// The limit price or the stop price is above the `price_max` in the instrument's definition.
    PriceAboveMax = 0x119, "the price is above the instrument's highest price";
    /// Price times quantity is below the instrument's `order_notional_min`, for the order or for a slice of an iceberg.
    NotionalBelowMin = 0x11A, "price times quantity, or times an iceberg's displayed quantity, is below the instrument's minimum";
    /// The order would exceed the instrument's `position_max`.
    InstrumentPositionLimit = 0x11B, "it would exceed the instrument's position limit";
    /// The instrument is funded and collared, and has no reference price yet.
    NoReferencePrice = 0x11C, "the instrument takes no orders until an operator sets its reference price";
    /// The option Scale differs from the instrument's scale.
    ScaleMismatch = 0x11D, "the instrument's decimals are not those that the order states; look up its terms again";
}

impl RejectReason {
    /// Returns whether clients receive this reason only while the feature `reject_reasons` is active, and
    /// [`Other`](Self::Other) without it.
    pub const fn is_detailed(self) -> bool {
        let code = self as u16;
        code >= Self::UnknownRequest as u16 && code <= Self::TooManyMassCancels as u16
    }
}
