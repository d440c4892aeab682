//! Identifiers and units. All are integers: prices and quantities in the units of their instrument's scale, times in
//! ns.

macro_rules! newtype {
    ($($(#[$doc:meta])* $name:ident($inner:ty);)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        #[repr(transparent)]
        pub struct $name(pub $inner);

        impl core::fmt::Display for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}

newtype! {
    /// An OUCH port. 0 marks operator and system records.
    SessionId(u32);
    /// A participant firm (an account). 0 means none.
    FirmId(u32);
    /// An instrument; never reused. 0 means none.
    InstrumentId(u32);
    /// An instrument's slot in the tables of the state machine, and its ITCH stock locate: at most 65,535. Another
    /// instrument can get it on a later trading day. 0 means none.
    Locate(u32);
    /// Counts a session's logins. Records with an older epoch are ignored. 0: never logged in.
    ConnectionEpoch(u32);
    /// A shard of the order books. Currently always 0.
    Partition(u16);
    /// Number of a record in the log, from 1; never reset.
    Sequence(u64);
    /// Number of a batch in the log, from 1 (the Raft index); never reset.
    LogIndex(u64);
    /// A Raft term. 0 precedes the first election, and also means none.
    ///
    /// A term is a bare `u64` only at the boundary, where it is converted:
    ///
    /// - in a stored or sent layout: headers, the messages between processes, JSON views and metrics;
    /// - in an atomic, whose accessors convert it;
    /// - in `lockstep-journal`, which does not depend on this crate;
    /// - in the `raft` library, and in the log that `lockstep-raft` keeps for it;
    /// - in the reference models and input generators of tests and benchmarks.
    Term(u64);
    /// Nanoseconds since the Unix epoch, UTC.
    Timestamp(u64);
    /// The venue's id of an order; never reset or reused. See [`PARTITION_SHIFT`].
    OrderReference(u64);
    /// The id of a trade, reported to both sides; never reset or reused. See [`PARTITION_SHIFT`].
    MatchNumber(u64);
    /// A price in units of 10^-`price_decimals` of its instrument, as on the wire (two's complement). Zero and
    /// negative values are ordinary prices of an instrument that allows them.
    Price(i64);
    /// The quantity of one order or execution, in units of 10^`quantity_exponent` of its instrument.
    ///
    /// Lot sizes, display quantities, minimums and maximums in these units have this type too. A sum over many orders
    /// is a wider integer. A quantity is a bare `u32` only at the boundary, where it is converted:
    ///
    /// - in a table that defines a byte layout: wire messages, record bodies and foreign file formats;
    /// - in the values of features, and in an allocation rule's encoded parameters;
    /// - in `lockstep-rule`, which does not depend on this crate;
    /// - in the reference models and input generators of tests and benchmarks, which are independent of the engine.
    Quantity(u32);
    /// Number of a message on a session's outbound stream, from 1 each trading day.
    StreamNumber(u64);
}

impl Term {
    /// The term that follows this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The top 8 bits of an order reference and of a match number are the partition of its cluster.
pub const PARTITION_SHIFT: u32 = 56;
/// The highest partition. With it, ids still fit the signed 64-bit integers of Java, SQL and Parquet.
pub const PARTITION_MAX: u8 = 127;
/// The highest first order reference or match number of a timeline. It leaves 2^48 values within
/// the partition.
pub const FIRST_NUMBER_MAX: u64 = (1 << PARTITION_SHIFT) - (1 << 48);

impl SessionId {
    /// The source of operator and system records, which have no client session.
    pub const NONE: Self = Self(0);
}

impl Price {
    /// "No price" in a record's field. It is below every valid price.
    pub const NONE: Self = Self(i64::MIN);
    /// Means "market" on every instrument.
    pub const MARKET: Self = Self(0x7FFF_FFFF);
    /// OUCH's other market value, 200,000.0000. It means "market" only with four price decimals: with eight it reads
    /// 20.00000000, which is a plausible limit.
    const MARKET_FOUR_DECIMALS: Self = Self(2_000_000_000);

    /// The price that the venue reports for a market order that is waiting for an auction.
    pub const fn market(scale: crate::Scale) -> Self {
        if scale.price_decimals() == crate::Scale::DEFAULT.price_decimals() {
            Self::MARKET_FOUR_DECIMALS
        } else {
            Self::MARKET
        }
    }

    /// Returns whether the price of a request means "market" on an instrument with this scale. Any other price above
    /// the highest limit price is invalid: treating it as "market" would let a mistyped limit order trade through its
    /// limit.
    pub const fn means_market(self, scale: crate::Scale) -> bool {
        self.0 == Self::MARKET.0 || self.0 == Self::market(scale).0
    }

    /// Returns whether an *accepted* order with this price is a market order. Neither value is a valid limit in any
    /// scale. For a request, use [`Self::means_market`].
    #[inline(always)]
    pub const fn is_market(self) -> bool {
        self.0 == Self::MARKET.0 || self.0 == Self::MARKET_FOUR_DECIMALS.0
    }
}

/// The two sides of the book. `T` and `E` on the wire (short, short exempt) are sells.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Side {
    /// Bids; the highest price has priority.
    Buy = 0,
    /// Offers; the lowest price has priority.
    Sell = 1,
}

impl Side {
    /// The side that an order of this side trades against.
    pub const fn opposite(self) -> Self {
        match self {
            Self::Buy => Self::Sell,
            Self::Sell => Self::Buy,
        }
    }
}
