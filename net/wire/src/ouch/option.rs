//! The tags of OUCH's optional fields: the meaning of each, and how a command record stores its value.

use core::ops::RangeInclusive;
use lockstep_record::{PartTag, Policy};

/// How an option's value is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Encoding {
    /// Text, also single letters: stored as sent.
    Text,
    /// Big-endian on the wire, little-endian in a record; signed values in two's complement.
    Integer,
    /// From one byte up to the option's width, without padding: stored as sent.
    Bytes,
}

/// An option's tag on the wire. [`PartTag`] documents the values of the options that clients send.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OptionTag(pub u8);

/// One row of the tag table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OptionSpec {
    /// 1 to 28 are defined by OUCH 5.0; 196 and above are venue extensions.
    pub tag: OptionTag,
    /// The name in the specification, or in `docs/reference/wire-protocol.md` for a venue extension.
    pub name: &'static str,
    /// Length of the value in bytes; for [`Encoding::Bytes`] the maximum.
    pub width: u8,
    /// Determines whether the bytes are swapped between wire and record.
    pub encoding: Encoding,
    /// Whether it is invalid in an order, and never echoed. Of these, a client may send only
    /// OpenOrders, Instrument, CancelOnlyUntil and Balances, in Account Query.
    pub venue_only: bool,
}

impl OptionSpec {
    /// Whether a value may have this length.
    #[inline]
    pub fn allows_width(&self, width: usize) -> bool {
        let width_max = usize::from(self.width);
        width == width_max || (self.encoding == Encoding::Bytes && (1..width_max).contains(&width))
    }
}

macro_rules! options {
    ($( $constant:ident = $tag:expr, $name:literal $width:literal $encoding:ident $sender:ident; )*) => {
        impl OptionTag {
            $(
                #[doc = concat!(
                    $name, ": ", stringify!($width), "-byte [`Encoding::",
                    stringify!($encoding), "`]. Sender: ", stringify!($sender), "."
                )]
                pub const $constant: Self = Self($tag);
            )*
        }

        /// The tag table: the options of OUCH 5.0, then the venue's own from 196 on.
        pub const OPTIONS: &[OptionSpec] = &[$(
            OptionSpec {
                tag: OptionTag::$constant,
                name: $name,
                width: $width,
                encoding: Encoding::$encoding,
                venue_only: options!(@ $sender),
            },
        )*];
    };
    (@ Venue) => { true };
    (@ Client) => { false };
}

/// An option that a client can send has the same number on the wire as its part has in a record.
const fn number(tag: PartTag) -> u8 {
    assert!(tag.0 <= u8::MAX as u16, "this part is no option");
    tag.0 as u8
}

// Only the options that never reach a record state their numbers here.
options! {
    SECONDARY_ORDER_REFERENCE = 1, "SecondaryOrdRefNum" 8 Integer Venue;
    FIRM = number(PartTag::FIRM), "Firm" 4 Text Client;
    MIN_QUANTITY = number(PartTag::MIN_QUANTITY), "MinQty" 4 Integer Client;
    CUSTOMER_TYPE = number(PartTag::CUSTOMER_TYPE), "CustomerType" 1 Text Client;
    MAX_FLOOR = number(PartTag::MAX_FLOOR), "MaxFloor" 4 Integer Client;
    PRICE_TYPE = number(PartTag::PRICE_TYPE), "PriceType" 1 Text Client;
    PEG_OFFSET = number(PartTag::PEG_OFFSET), "PegOffset" 4 Integer Client;
    DISCRETION_PRICE = number(PartTag::DISCRETION_PRICE), "DiscretionPrice" 8 Integer Client;
    DISCRETION_PRICE_TYPE = number(PartTag::DISCRETION_PRICE_TYPE), "DiscretionPriceType" 1 Text Client;
    DISCRETION_PEG_OFFSET = number(PartTag::DISCRETION_PEG_OFFSET), "DiscretionPegOffset" 4 Integer Client;
    POST_ONLY = number(PartTag::POST_ONLY), "PostOnly" 1 Text Client;
    RANDOM_RESERVES = number(PartTag::RANDOM_RESERVES), "RandomReserves" 4 Integer Client;
    ROUTE = number(PartTag::ROUTE), "Route" 4 Text Client;
    EXPIRE_TIME = number(PartTag::EXPIRE_TIME), "ExpireTime" 4 Integer Client;
    TRADE_NOW = number(PartTag::TRADE_NOW), "TradeNow" 1 Text Client;
    HANDLE_INST = number(PartTag::HANDLE_INST), "HandleInst" 1 Text Client;
    BBO_WEIGHT = 18, "BBO Weight" 1 Text Venue;
    DISPLAY_QUANTITY = 22, "Display Quantity" 4 Integer Venue;
    DISPLAY_PRICE = 23, "Display Price" 8 Integer Venue;
    GROUP_ID = number(PartTag::GROUP_ID), "GroupID" 2 Integer Client;
    SHARES_LOCATED = number(PartTag::SHARES_LOCATED), "SharesLocated" 1 Text Client;
    LOCATE_BROKER = number(PartTag::LOCATE_BROKER), "LocateBroker" 4 Text Client;
    SIDE = number(PartTag::SIDE), "Side" 1 Text Client;
    USER_REF_IDX = number(PartTag::USER_REF_IDX), "UserRefIdx" 1 Integer Client;
    KEEP_PRIORITY = number(PartTag::KEEP_PRIORITY), "KeepPriority" 1 Text Client;
    SCALE = number(PartTag::ORDER_SCALE), "Scale" 2 Text Client;
    LONG_CLIENT_ORDER_ID = number(PartTag::LONG_CLIENT_ORDER_ID), "LongClOrdID" 64 Bytes Client;
    STOP_PRICE = number(PartTag::STOP_PRICE), "StopPrice" 8 Integer Client;
    STOP_KIND = number(PartTag::STOP_KIND), "StopKind" 1 Text Client;
    TRAIL_OFFSET = number(PartTag::TRAIL_OFFSET), "TrailOffset" 4 Integer Client;
    SELF_TRADE_PREVENTION = number(PartTag::SELF_TRADE_PREVENTION), "SelfTradePrevention" 1 Text Client;
    EXPIRE_DATE_TIME = number(PartTag::EXPIRE_DATE_TIME), "ExpireDateTime" 8 Integer Client;
    ATTRIBUTED = number(PartTag::ATTRIBUTED), "Attributed" 1 Text Client;
    COUNTERPARTY = 206, "Counterparty" 4 Text Venue;
    OPEN_QUANTITY = 207, "OpenQty" 4 Integer Venue;
    OPEN_ORDERS = number(PartTag::OPEN_ORDERS), "OpenOrders" 1 Text Venue;
    INSTRUMENT = number(PartTag::INSTRUMENT), "Instrument" 32 Text Venue;
    CANCEL_ONLY_UNTIL = number(PartTag::CANCEL_ONLY_UNTIL), "CancelOnlyUntil" 8 Integer Venue;
    BALANCES = number(PartTag::BALANCES), "Balances" 1 Text Venue;
    FEE = 213, "Fee" 16 Integer Venue;
    FEE_ASSET = 214, "FeeAsset" 8 Text Venue;
    CASH_ORDER_QUANTITY = number(PartTag::CASH_ORDER_QUANTITY), "CashOrderQty" 16 Integer Client;
    SESSION_TERMS = number(PartTag::SESSION_TERMS), "SessionTerms" 1 Text Venue;
}

/// From this tag on, a reader must not ignore unknown tags.
const VENUE_TAG_MIN: u8 = 200;
/// The venue's options that a release or a log without their feature ignores, so that a client can always send them.
const IGNORABLE_TAGS: RangeInclusive<u8> = OptionTag::KEEP_PRIORITY.0..=OptionTag::LONG_CLIENT_ORDER_ID.0;

/// The most bytes of an option with [`Encoding::Integer`].
pub(super) const INTEGER_WIDTH_MAX: usize = size_of::<u128>();

/// Index into `OPTIONS` for each tag, or `UNKNOWN`.
static INDEX: [u8; 256] = {
    let mut index = [UNKNOWN; 256];
    let mut at = 0;
    while at < OPTIONS.len() {
        let tag = OPTIONS[at].tag.0 as usize;
        assert!(index[tag] == UNKNOWN, "duplicate tag");
        assert!(!matches!(OPTIONS[at].encoding, Encoding::Integer) || OPTIONS[at].width as usize <= INTEGER_WIDTH_MAX);
        index[tag] = at as u8;
        at += 1;
    }
    index
};
const UNKNOWN: u8 = u8::MAX;
const _: () = assert!(OPTIONS.len() < UNKNOWN as usize);

impl OptionTag {
    /// Index of the tag's row in [`OPTIONS`]; `None` if the tag is unassigned.
    #[inline]
    pub(super) fn row(self) -> Option<usize> {
        let row = INDEX[usize::from(self.0)];
        (row != UNKNOWN).then_some(usize::from(row))
    }

    /// The tag's row in the tag table; `None` if the tag is unassigned.
    #[inline]
    pub fn spec(self) -> Option<&'static OptionSpec> {
        self.row().map(|row| &OPTIONS[row])
    }

    /// How a state machine that does not know the tag must handle it. Unassigned tags below 200 are
    /// ignored, as OUCH specifies, and so are 196 to 198. All others are rejected, because they may change the meaning
    /// of the order. Tag 0 is never valid and is rejected.
    #[inline]
    pub fn policy(self) -> Policy {
        let is_required = self.spec().is_some() && !IGNORABLE_TAGS.contains(&self.0);
        if is_required || self.0 == 0 || self.0 >= VENUE_TAG_MIN { Policy::Reject } else { Policy::Ignore }
    }

    /// Returns whether a value of this width is an integer. Its byte order then differs between wire and record.
    #[inline]
    pub(super) fn is_integer(self, width: usize) -> bool {
        self.spec().is_some_and(|spec| spec.encoding == Encoding::Integer && usize::from(spec.width) == width)
    }
}

impl From<OptionTag> for PartTag {
    fn from(tag: OptionTag) -> Self {
        Self(u16::from(tag.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_is_reject_for_the_tags_of_ouch_and_from_200_up() {
        for tag in 0..=255u8 {
            let known = tag <= 28 && OPTIONS.iter().any(|spec| spec.tag.0 == tag);
            let expected = if known || tag == 0 || tag >= 200 { Policy::Reject } else { Policy::Ignore };
            assert_eq!(OptionTag(tag).policy(), expected, "tag {tag}");
        }
        for unassigned in [8, 19, 20, 21, 29, 199] {
            assert_eq!(OptionTag(unassigned).policy(), Policy::Ignore);
        }
    }

    #[test]
    fn lookup_finds_each_row_and_nothing_else() {
        let found = (0..=255u8).filter_map(|tag| OptionTag(tag).spec()).count();
        assert_eq!(found, OPTIONS.len());
        assert!(OPTIONS.iter().all(|spec| spec.tag.spec() == Some(spec)));
    }
}
