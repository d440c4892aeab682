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
    ($( $tag:literal $constant:ident $name:literal $width:literal $encoding:ident $sender:ident; )*) => {
        impl OptionTag {
            $(
                #[doc = concat!(
                    "Tag ", stringify!($tag), ", ", $name, ": ", stringify!($width), "-byte [`Encoding::",
                    stringify!($encoding), "`]. Sender: ", stringify!($sender), "."
                )]
                pub const $constant: Self = Self($tag);
            )*
        }

        /// The tag table: the options of OUCH 5.0, then the venue's own from 196 on.
        pub const OPTIONS: &[OptionSpec] = &[$(
            OptionSpec {
                tag: OptionTag($tag),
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

options! {
    1 SECONDARY_ORDER_REFERENCE "SecondaryOrdRefNum" 8 Integer Venue;
    2 FIRM "Firm" 4 Text Client;
    3 MIN_QUANTITY "MinQty" 4 Integer Client;
    4 CUSTOMER_TYPE "CustomerType" 1 Text Client;
    5 MAX_FLOOR "MaxFloor" 4 Integer Client;
    6 PRICE_TYPE "PriceType" 1 Text Client;
    7 PEG_OFFSET "PegOffset" 4 Integer Client;
    9 DISCRETION_PRICE "DiscretionPrice" 8 Integer Client;
    10 DISCRETION_PRICE_TYPE "DiscretionPriceType" 1 Text Client;
    11 DISCRETION_PEG_OFFSET "DiscretionPegOffset" 4 Integer Client;
    12 POST_ONLY "PostOnly" 1 Text Client;
    13 RANDOM_RESERVES "RandomReserves" 4 Integer Client;
    14 ROUTE "Route" 4 Text Client;
    15 EXPIRE_TIME "ExpireTime" 4 Integer Client;
    16 TRADE_NOW "TradeNow" 1 Text Client;
    17 HANDLE_INST "HandleInst" 1 Text Client;
    18 BBO_WEIGHT "BBO Weight" 1 Text Venue;
    22 DISPLAY_QUANTITY "Display Quantity" 4 Integer Venue;
    23 DISPLAY_PRICE "Display Price" 8 Integer Venue;
    24 GROUP_ID "GroupID" 2 Integer Client;
    25 SHARES_LOCATED "SharesLocated" 1 Text Client;
    26 LOCATE_BROKER "LocateBroker" 4 Text Client;
    27 SIDE "Side" 1 Text Client;
    28 USER_REF_IDX "UserRefIdx" 1 Integer Client;
    196 KEEP_PRIORITY "KeepPriority" 1 Text Client;
    197 SCALE "Scale" 2 Text Client;
    198 LONG_CLIENT_ORDER_ID "LongClOrdID" 64 Bytes Client;
    200 STOP_PRICE "StopPrice" 8 Integer Client;
    201 STOP_KIND "StopKind" 1 Text Client;
    202 TRAIL_OFFSET "TrailOffset" 4 Integer Client;
    203 SELF_TRADE_PREVENTION "SelfTradePrevention" 1 Text Client;
    204 EXPIRE_DATE_TIME "ExpireDateTime" 8 Integer Client;
    205 ATTRIBUTED "Attributed" 1 Text Client;
    206 COUNTERPARTY "Counterparty" 4 Text Venue;
    207 OPEN_QUANTITY "OpenQty" 4 Integer Venue;
    208 OPEN_ORDERS "OpenOrders" 1 Text Venue;
    209 INSTRUMENT "Instrument" 32 Text Venue;
    211 CANCEL_ONLY_UNTIL "CancelOnlyUntil" 8 Integer Venue;
    212 BALANCES "Balances" 1 Text Venue;
    213 FEE "Fee" 16 Integer Venue;
    214 FEE_ASSET "FeeAsset" 8 Text Venue;
    215 CASH_ORDER_QUANTITY "CashOrderQty" 16 Integer Client;
    216 SESSION_TERMS "SessionTerms" 1 Text Venue;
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

    /// The record crate names the same tags. Both tables must agree.
    #[test]
    fn tags_agree_with_the_record_crate() {
        let pairs = [
            (OptionTag::FIRM, PartTag::FIRM),
            (OptionTag::MIN_QUANTITY, PartTag::MIN_QUANTITY),
            (OptionTag::CUSTOMER_TYPE, PartTag::CUSTOMER_TYPE),
            (OptionTag::MAX_FLOOR, PartTag::MAX_FLOOR),
            (OptionTag::PRICE_TYPE, PartTag::PRICE_TYPE),
            (OptionTag::PEG_OFFSET, PartTag::PEG_OFFSET),
            (OptionTag::DISCRETION_PRICE, PartTag::DISCRETION_PRICE),
            (OptionTag::DISCRETION_PRICE_TYPE, PartTag::DISCRETION_PRICE_TYPE),
            (OptionTag::DISCRETION_PEG_OFFSET, PartTag::DISCRETION_PEG_OFFSET),
            (OptionTag::POST_ONLY, PartTag::POST_ONLY),
            (OptionTag::RANDOM_RESERVES, PartTag::RANDOM_RESERVES),
            (OptionTag::ROUTE, PartTag::ROUTE),
            (OptionTag::EXPIRE_TIME, PartTag::EXPIRE_TIME),
            (OptionTag::TRADE_NOW, PartTag::TRADE_NOW),
            (OptionTag::HANDLE_INST, PartTag::HANDLE_INST),
            (OptionTag::GROUP_ID, PartTag::GROUP_ID),
            (OptionTag::SHARES_LOCATED, PartTag::SHARES_LOCATED),
            (OptionTag::LOCATE_BROKER, PartTag::LOCATE_BROKER),
            (OptionTag::SIDE, PartTag::SIDE),
            (OptionTag::USER_REF_IDX, PartTag::USER_REF_IDX),
            (OptionTag::KEEP_PRIORITY, PartTag::KEEP_PRIORITY),
            (OptionTag::SCALE, PartTag::ORDER_SCALE),
            (OptionTag::LONG_CLIENT_ORDER_ID, PartTag::LONG_CLIENT_ORDER_ID),
            (OptionTag::STOP_PRICE, PartTag::STOP_PRICE),
            (OptionTag::STOP_KIND, PartTag::STOP_KIND),
            (OptionTag::TRAIL_OFFSET, PartTag::TRAIL_OFFSET),
            (OptionTag::SELF_TRADE_PREVENTION, PartTag::SELF_TRADE_PREVENTION),
            (OptionTag::EXPIRE_DATE_TIME, PartTag::EXPIRE_DATE_TIME),
            (OptionTag::ATTRIBUTED, PartTag::ATTRIBUTED),
            (OptionTag::CASH_ORDER_QUANTITY, PartTag::CASH_ORDER_QUANTITY),
        ];
        let client = OPTIONS.iter().filter(|spec| !spec.venue_only).count();
        assert_eq!(pairs.len(), client);
        for (tag, part) in pairs {
            assert_eq!(PartTag::from(tag), part);
        }
    }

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
