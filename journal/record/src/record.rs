//! The record header, the extension parts, and checked access to both.
//!
//! ```text
//! record header, 24 bytes, little-endian, 8-aligned
//!   0  u32  length          whole record: header + body + parts; multiple of 8
//!   4  u16  kind
//!   6  u8   version         of the body's schema
//!   7  u8   policy          how a reader handles an unknown kind
//!   8  u32  session         source session; 0 = operator or system
//!  12  u32  epoch           connection epoch of the source session
//!  16  u16  partition       0
//!  18  u16  gateway         which gateway wrote it; 0 = none
//!  20  u16  body_length     multiple of 8; the parts begin at 24 + body_length
//!  22  u16  reserved        0
//! part header, 8 bytes, then the value, then zeros to a multiple of 8
//!   0  u16  tag             1..=255 OUCH option tags; 256.. internal
//!   2  u8   policy
//!   3  u8   reserved        0
//!   4  u32  length          of the value, without padding
//! ```

use crate::{ConnectionEpoch, Partition, Quantity, SessionId};
use thiserror::Error;

/// Bytes before a record's body.
pub const RECORD_HEADER_LENGTH: usize = 24;
/// Bytes before a part's value.
pub const PART_HEADER_LENGTH: usize = 8;
/// Maximum record length in bytes. It determines the size of ring slots and the smallest batch that
/// a log buffer must hold.
pub const RECORD_LENGTH_MAX: usize = 4096;

const _: () = assert!(RECORD_LENGTH_MAX.is_multiple_of(8) && RECORD_LENGTH_MAX <= u16::MAX as usize);

/// How a reader must handle an unknown kind, version or part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Policy {
    /// Respond with a typed reject.
    Reject = 0,
    /// Skip it.
    Ignore = 1,
    /// Stop the node, because its state would diverge from its peers'.
    Halt = 2,
}

impl Policy {
    /// Decodes the stored byte; `None` if it is not a policy.
    pub const fn from_u8(value: u8) -> Option<Self> {
        match value {
            0 => Some(Self::Reject),
            1 => Some(Self::Ignore),
            2 => Some(Self::Halt),
            _ => None,
        }
    }
}

/// A record kind. Numbers are never reused. Each is declared with its body in [`crate::command`]:
/// 1 to 15 are the session life cycle, 16 to 63 client requests, and the rest operator records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Kind(pub u16);

impl Kind {
    /// Returns the offset of the UserRefNum in the body of a client's request. It is the same in
    /// later versions of a body, and 0 in new kinds, so an older release can still reject an
    /// unknown request by its UserRefNum.
    pub const fn user_ref_offset(self) -> Option<usize> {
        match self {
            Self::ENTER_ORDER => Some(16),
            Self::REPLACE_ORDER => Some(12),
            Self::ACCOUNT_QUERY => None,
            Self(16..=63) => Some(0),
            _ => None,
        }
    }
}

/// Tag of an extension part. 1..=255 are the OUCH option tags, including the venue's own; clients
/// cannot send tags from 256 on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartTag(pub u16);

impl PartTag {
    // OUCH 5.0 option tags. Integers are little-endian here and have the same width as on the wire.
    /// Four characters: the code of the firm that the order is entered for.
    pub const FIRM: Self = Self(2);
    /// u32: the minimum quantity of an IOC order. Equal to the order's quantity, it means FOK.
    pub const MIN_QUANTITY: Self = Self(3);
    /// A letter: `R` retail, `N` not retail.
    pub const CUSTOMER_TYPE: Self = Self(4);
    /// u32: the display quantity of an iceberg order.
    pub const MAX_FLOOR: Self = Self(5);
    /// A letter: `L` limit, `R` primary peg, `P` market peg, `M` or `m` midpoint peg.
    pub const PRICE_TYPE: Self = Self(6);
    /// i32: added to the peg's reference price.
    pub const PEG_OFFSET: Self = Self(7);
    /// i64. Discretion is not supported; only the default value is accepted.
    pub const DISCRETION_PRICE: Self = Self(9);
    /// A letter; see [`Self::DISCRETION_PRICE`].
    pub const DISCRETION_PRICE_TYPE: Self = Self(10);
    /// i32; see [`Self::DISCRETION_PRICE`].
    pub const DISCRETION_PEG_OFFSET: Self = Self(11);
    /// A letter: `P` post-only, `N` not.
    pub const POST_ONLY: Self = Self(12);
    /// u32: the maximum random deviation of an iceberg order's display quantity.
    pub const RANDOM_RESERVES: Self = Self(13);
    /// Four characters. Routing is not supported, so the order is rejected.
    pub const ROUTE: Self = Self(14);
    /// u32: the lifetime of a GTT order, in seconds from acceptance.
    pub const EXPIRE_TIME: Self = Self(15);
    /// A letter: `Y`, `N` or blank.
    pub const TRADE_NOW: Self = Self(16);
    /// A letter. Handling instructions are not supported; only the default value is accepted.
    pub const HANDLE_INST: Self = Self(17);
    /// u16: the client's order group, for mass cancels and market-maker protection.
    pub const GROUP_ID: Self = Self(24);
    /// A letter: `Y` if a short sale has a locate, else `N`.
    pub const SHARES_LOCATED: Self = Self(25);
    /// Four characters: the broker that provided the locate.
    pub const LOCATE_BROKER: Self = Self(26);
    /// A letter: the new side in Replace Order, or a filter in Mass Cancel.
    pub const SIDE: Self = Self(27);
    /// u8: the channel; each channel of a session has its own UserRefNums.
    pub const USER_REF_IDX: Self = Self(28);
    // The venue's own options that are ignored without the feature `corrections_0_4`.
    /// A letter in Replace Order: `Y` keeps the order's priority if only its quantity falls, `N` does not.
    pub const KEEP_PRIORITY: Self = Self(196);
    /// The [`Scale`](crate::Scale), in two bytes, in which the client means the order's prices and quantities.
    pub const ORDER_SCALE: Self = Self(197);
    /// A [`ClientOrderId`](crate::ClientOrderId), without padding.
    pub const LONG_CLIENT_ORDER_ID: Self = Self(198);
    // The venue's other options.
    /// i64: the trigger price of a stop order.
    pub const STOP_PRICE: Self = Self(200);
    /// A letter: `N` none, `S` stop, `T` trailing stop.
    pub const STOP_KIND: Self = Self(201);
    /// i32: the distance of a trailing stop's trigger from the best trade price.
    pub const TRAIL_OFFSET: Self = Self(202);
    /// A letter: `N` cancel newest, `O` cancel oldest, `B` cancel both, `D` decrement.
    pub const SELF_TRADE_PREVENTION: Self = Self(203);
    /// u64: the expiry of a GTD order, in ns since the Unix epoch.
    pub const EXPIRE_DATE_TIME: Self = Self(204);
    /// A letter: `Y` discloses the order's firm to its counterparties. Requires the feature
    /// `attribution`.
    pub const ATTRIBUTED: Self = Self(205);
    /// In Account Query only: `Y` requests a restatement of the session's open orders.
    pub const OPEN_ORDERS: Self = Self(208);
    /// In Account Query only: the symbol or name of an instrument whose trading terms are
    /// requested, padded right with spaces to 32 bytes.
    pub const INSTRUMENT: Self = Self(209);
    /// In Account Query only: a u64, whose value is ignored, requests the end of the cancel-only window.
    pub const CANCEL_ONLY_UNTIL: Self = Self(211);
    /// In Account Query only: `Y` requests the balances of the session's firm, or of the one in [`Self::FIRM`].
    /// Requires the feature `funds`.
    pub const BALANCES: Self = Self(212);
    /// u128 [`Amount`](crate::Amount) of the quote currency: the most that a market buy in a funded instrument may
    /// spend. Requires the feature `corrections_0_3`.
    pub const CASH_ORDER_QUANTITY: Self = Self(215);
    /// In an Account Query: `Y` requests the session's terms, now and whenever they change, and `N` ends that. Ignored
    /// without the feature `corrections_0_3`.
    pub const SESSION_TERMS: Self = Self(216);
    // Internal tags
    /// UTF-8 text that identifies the operator who gave the command.
    pub const OPERATOR: Self = Self(256);
    /// u32 id of a firm for which a session may enter orders in addition to its own; repeatable.
    pub const PERMITTED_FIRM: Self = Self(257);
    /// u32 self-trade group in a session's definition. Orders of sessions in one group do not trade with each other.
    pub const SELF_TRADE_GROUP: Self = Self(258);
    /// In a session's definition: the default `SELF_TRADE_PREVENTION` letter of its orders.
    pub const SELF_TRADE_MODE: Self = Self(259);
    /// In the definition of a drop copy session: whose orders it receives. `F` those of its own and its permitted
    /// firms, `V` those of the whole venue, `O` none. Absent = an order entry session.
    pub const DROP_COPY: Self = Self(366);
    /// u8 1 in the definition of a broker session, which trades for any firm. Requires the feature `corrections_0_4`.
    pub const BROKER: Self = Self(490);
    // Parts of an instrument's definition
    /// u32: maximum distance between a trade and the reference price, in 1/10,000 of that price; 0
    /// or absent = no limit.
    pub const STATIC_COLLAR: Self = Self(270);
    /// u32: maximum distance between a trade and the last trade price, in 1/10,000 of that price; 0
    /// or absent = no limit.
    pub const DYNAMIC_COLLAR: Self = Self(271);
    /// What happens to an order that would trade beyond a collar: `R` it is rejected (the default), `V` a volatility
    /// auction starts.
    pub const COLLAR_ACTION: Self = Self(272);
    /// u32: duration of the volatility auction that a collar causes, in ms.
    pub const AUCTION_DURATION: Self = Self(273);
    /// u32: maximum random extension of that auction, in ms.
    pub const AUCTION_RANDOM_END: Self = Self(274);
    /// u32: time between two indications during an auction, in ms; 0 or absent = only one, at the beginning.
    pub const INDICATION_INTERVAL: Self = Self(275);
    /// A tick table band in an instrument's definition: u32 lowest price, u32 tick size, both in
    /// price units. Repeatable, in ascending order of price.
    pub const TICK_BAND: Self = Self(280);
    /// u8 price decimals, i8 quantity exponent; absent = 4 and 0. See [`crate::Scale`].
    pub const SCALE: Self = Self(335);
    /// Text without padding: see [`crate::InstrumentName`].
    pub const INSTRUMENT_NAME: Self = Self(336);
    /// Text without padding: the [`crate::Currency`] that quantities count.
    pub const BASE_CURRENCY: Self = Self(337);
    /// Text without padding: the [`crate::Currency`] that prices count.
    pub const QUOTE_CURRENCY: Self = Self(338);
    /// Twelve characters: see [`crate::Isin`].
    pub const ISIN: Self = Self(339);
    /// u32: the largest quantity of an order, at most 2^31 - 1 units. Absent = 999,999 for the default scale, otherwise
    /// 2^31 - 1.
    pub const ORDER_QUANTITY_MAX: Self = Self(340);

    /// i8 from -9 to 9 in `SetLimits` and `SetProtection`: their quantities are real quantities in units of 10 to this
    /// power, whatever the scale of an instrument is. Absent = 0.
    pub const QUANTITY_EXPONENT: Self = Self(341);
    /// In `SetRates`: a currency, padded right with spaces to 8 bytes, and the u64 value of one unit of it in 10^-9 of
    /// the limit currency. Repeatable, in ascending order of currency.
    pub const RATE: Self = Self(342);
    /// u64: when a contract expires, in ns since the Unix epoch; absent = the instrument does not expire.
    pub const EXPIRES_AT: Self = Self(350);

    // Parts of a feature's activation, for operators and for tools that do not know the feature
    /// The feature's name: `a` to `z`, digits and `_`.
    pub const FEATURE_NAME: Self = Self(290);
    /// What the feature changes, as a line of text.
    pub const FEATURE_TEXT: Self = Self(291);
    /// The first release that has the feature.
    pub const FEATURE_RELEASE: Self = Self(292);

    /// u64: when a feature changes, in ns since the Unix epoch; 0 = when the next day opens. Absent
    /// = immediately.
    pub const FEATURE_AT: Self = Self(293);
    /// A guard on the new value; up to four: u64 window in ns, u32 threshold, u16 reject code or 0,
    /// u8 metric, u8 firms, u64 lifetime in ns, u8 1 if it only warns.
    pub const FEATURE_GUARD: Self = Self(294);
    /// u8 1 in an `ActivateFeature` of the current value: removes the guards of that value.
    pub const FEATURE_NO_GUARDS: Self = Self(310);
    /// u64 id of a node that is exempt from supporting the feature; repeatable. That node stops
    /// when the feature is activated.
    pub const FEATURE_EXEMPT_NODE: Self = Self(295);
    /// u8 1 in a `RevertFeature`: drops only a scheduled or unconfirmed change and keeps the
    /// current value.
    pub const FEATURE_PLAN: Self = Self(299);
    /// u8 1 in a `RevertFeature`: reverts only the last change, restoring the previous value.
    pub const FEATURE_LAST: Self = Self(300);
    /// The allowed letters of a feature with the value type `L`, and their names: `N none, O
    /// oldest`.
    pub const FEATURE_LETTERS: Self = Self(297);
    /// A feature's value as text, for the value type `T`. The body's value is then 0.
    pub const FEATURE_VALUE: Self = Self(298);

    /// Text in `SetMembers` of a forced promotion: the operator's statement of how the old site was
    /// fenced.
    pub const FENCING: Self = Self(296);

    /// The admin request that a `ClusterCommand` records, as text: `set_policy policy=replicated`.
    pub const COMMAND: Self = Self(311);

    /// u64 request id chosen by the sender of an operator's record. If it is not 0, the state
    /// machine reports the record's result under this id.
    pub const OPERATOR_REQUEST: Self = Self(320);
    /// u32 position, from 0, of a definition record among those that the next `CommitDefinition` applies. Until then
    /// the record has no effect. Position 0 discards any earlier staged records.
    pub const STAGED: Self = Self(322);
    /// Identifies the admin command to which an operator's record belongs: see [`crate::Idempotency`].
    pub const IDEMPOTENCY_KEY: Self = Self(321);

    /// i32 in an instrument's definition: its lowest price, zero or a negative multiple of the tick size. Absent: only
    /// positive prices are valid.
    pub const PRICE_MIN: Self = Self(330);
    /// u32: maximum distance between a trade and the reference price, in ticks; 0 or absent = no limit.
    pub const STATIC_COLLAR_TICKS: Self = Self(331);
    /// u32: maximum distance between a trade and the last trade price, in ticks; 0 or absent = no limit.
    pub const DYNAMIC_COLLAR_TICKS: Self = Self(332);

    /// Allocation in an instrument's definition: `F` price-time, `P` pro-rata, `T` price-time with a share for the
    /// first order.
    pub const ALLOCATION: Self = Self(260);
    /// u32 minimum pro-rata allocation, in an instrument's definition.
    pub const ALLOCATION_MINIMUM: Self = Self(261);
    /// u32 percentage (1 to 100) of the aggressor's quantity that is allocated to the first order
    /// at a price; in an instrument's definition.
    pub const TOP_SHARE: Self = Self(262);

    /// u64 seed for the random display quantities of iceberg orders; in `DayOpen` and `DayRoll`.
    pub const RANDOM_SEED: Self = Self(263);

    /// u8 1 in a `DayOpen`, `DayRoll` or `DayClose` that was due while the venue was down. An auction that
    /// would trade is not uncrossed, and its instrument is halted.
    pub const AFTER_OUTAGE: Self = Self(264);
    /// In `SetDayTimes` and `DayRoll`: times of day that have another origin, because the clocks change. The u32 begin
    /// and exclusive end in ms, then the u64 origin in ns since the Unix epoch. Requires the feature `corrections_0_3`.
    pub const CLOCK_CHANGE: Self = Self(460);

    /// In a session's definition: its argon2id password hash as a PHC string. Absent = the session cannot log in.
    /// **No tool may print this value.**
    pub const PASSWORD_HASH: Self = Self(265);
    /// u64 in a `Login`: sequence of the record that set the credential against which the password was verified.
    pub const CREDENTIAL_SEQUENCE: Self = Self(266);
    /// In a `Login` through a gateway process: see [`crate::GatewayLogin`].
    pub const GATEWAY_LOGIN: Self = Self(400);
    /// Without a value, in a client's request: a gateway process held it for too long. See [`crate::mark_stale`].
    pub const STALE: Self = Self(401);

    // Parts of the calendar
    /// The name of a time zone in the IANA database.
    pub const TIME_ZONE: Self = Self(267);
    /// Ascending u32 dates (YYYYMMDD) without a trading day.
    pub const HOLIDAYS: Self = Self(268);
    /// Early closes by ascending date, each a u32 date (YYYYMMDD) and a u32 time of day in ms.
    pub const HALF_DAYS: Self = Self(269);

    /// UTF-8 text in a `DefineRule`. Its policy must be [`Policy::Reject`], so that a binary without rules does not
    /// halt.
    pub const RULE_SOURCE: Self = Self(410);
    /// ASCII text in a `SetRuleFields`: one or more `FIELD=LITERAL`, separated by spaces. It has the same policy.
    pub const RULE_FIELDS: Self = Self(411);
    /// ASCII text in a `SetRuleFields`: the rule's name, for readers of the log. The state machine ignores it.
    pub const RULE_NAME: Self = Self(412);

    /// In an instrument's definition: see [`crate::Funding`]. Requires the feature `funds`. Its policy must be
    /// [`Policy::Reject`], so that a binary without the feature does not halt.
    pub const FUNDING: Self = Self(420);
    /// u32 beside [`Self::FUNDING`]: see [`crate::Funding::quote_fee_max`]. Requires the feature `corrections_0_3`, and
    /// has the same policy.
    pub const QUOTE_FEE_MAX: Self = Self(421);
    /// u8 in a `Transfer`: see [`crate::TransferTerms::series`]. Requires the feature `corrections_0_3`, and has the
    /// same policy.
    pub const TRANSFER_SERIES: Self = Self(422);
    /// u32 in a `Transfer`: see [`crate::TransferTerms::payee`]. Requires the feature `corrections_0_3`, and the policy
    /// [`Policy::Reject`].
    pub const TRANSFER_PAYEE: Self = Self(423);

    // Parts of an instrument's definition under the feature `instrument_limits`; 0 or absent = no limit
    /// u32: its highest price.
    pub const PRICE_MAX: Self = Self(430);
    /// u64: the largest net position of a firm in it, long or short.
    pub const POSITION_MAX: Self = Self(431);
    /// u64: the smallest price times quantity of an order.
    pub const ORDER_NOTIONAL_MIN: Self = Self(432);

    // Parts of an instrument's definition under the feature `corrections_0_4`, with the policy `Reject`
    /// i32: its reference price, if it has neither one nor a last trade.
    pub const INITIAL_REFERENCE_PRICE: Self = Self(470);
    /// u64: the smallest price times quantity that moves its reference price; 0 or absent = the default.
    pub const REFERENCE_NOTIONAL_MIN: Self = Self(471);
    /// u32: how far its reference price may move without an operator, in 1/10,000; 0 or absent = the default.
    pub const REFERENCE_DRIFT_MAX: Self = Self(472);

    /// u32 in `SetRiskBounds`, under the feature `corrections_0_4`: the most assets; absent = unchanged.
    pub const ASSETS_MAX: Self = Self(480);

    /// Highest tag that an OUCH client can send.
    pub const OUCH_MAX: u16 = 255;
}

/// The sender of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Source {
    /// 0: an operator or the node itself.
    pub session: SessionId,
    /// The login that sent it. Requests from an earlier login are ignored once the session has a
    /// new one.
    pub epoch: ConnectionEpoch,
    /// The order entry agent that owns the connection and delivers the responses.
    pub gateway: Gateway,
}

/// Number of an order entry agent within its node; 0 = none wrote the record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Gateway(pub u16);

/// A decoded record header. The module documentation has the byte layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHeader {
    /// Length of the whole record in bytes, so that readers can skip records of unknown kinds.
    pub length: u32,
    /// Determines the type of the body.
    pub kind: Kind,
    /// Version of the body's layout, which can change without a new kind.
    pub version: u8,
    /// How a reader handles an unknown kind or version. The writer sets it, because an older reader
    /// cannot decide.
    pub policy: Policy,
    /// Set by the order entry agent, so a client cannot impersonate another session.
    pub source: Source,
    /// Always 0. Reserved for sharding instruments across clusters.
    pub partition: Partition,
    /// Length of the body in bytes, so that readers that know only an older, shorter body can find
    /// the parts.
    pub body_length: u16,
}

/// Why bytes are not a valid record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RecordError {
    /// The slice does not start at an address that is a multiple of 8.
    #[error("record bytes are not 8-aligned in memory")]
    Misaligned,
    /// The slice ends inside the record.
    #[error("truncated record: {available} bytes available, {needed} needed")]
    Short {
        /// The header length, or the record's length if the header is complete.
        needed: usize,
        /// The length of the slice.
        available: usize,
    },
    /// The length field is out of range or not a multiple of 8.
    #[error("record length {0} is not a multiple of 8 between 24 and 4096")]
    Length(u32),
    /// The body length is not a multiple of 8, or extends past the record.
    #[error("body length {0} does not fit the record")]
    BodyLength(u16),
    /// The header or a part has a byte that is not a [`Policy`].
    #[error("unknown policy byte {0}")]
    Policy(u8),
    /// A reserved field or a part's padding is not zero.
    #[error("reserved bytes are not zero")]
    Reserved,
    /// A part extends past the record.
    #[error("an extension part does not fit the record")]
    Part,
}

/// Size and format of one body type. Only the types in `command` implement it: they are flat, contain only integers,
/// and every bit pattern is valid. So a view with the right length and alignment is always sound.
pub trait Body: Sized {
    /// The little-endian stored form, which is read in place.
    type Archived: 'static;
    /// The kind written into the record header.
    const KIND: Kind;
    /// The layout version written into the record header.
    const VERSION: u8;
    /// How a reader that does not know `KIND` or `VERSION` handles the record.
    const POLICY: Policy;
    /// Length of the archive in bytes, a multiple of 8.
    const LENGTH: usize;

    /// Writes the archive into `out`, which must have exactly `LENGTH` bytes.
    fn write(&self, out: &mut [u8]);
    /// A view of the archive; `None` unless `bytes` has exactly its length and alignment.
    fn view(bytes: &[u8]) -> Option<&Self::Archived>;
    /// The native value of an archive.
    fn from_archived(archived: &Self::Archived) -> Self;
}

/// A complete record whose framing, but not its content, has been validated.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    bytes: &'a [u8],
    policy: Policy,
}

#[inline(always)]
fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

#[inline(always)]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

impl<'a> Record<'a> {
    /// Validates the record at the start of `bytes`, which must be 8-aligned. Returns it and the
    /// remaining bytes.
    ///
    /// This checks every byte of the header and of the part headers, so that the record can be applied, stored and sent
    /// without another check.
    #[inline]
    #[expect(clippy::disallowed_methods, reason = "checks only the alignment")]
    pub fn parse(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), RecordError> {
        if !bytes.as_ptr().addr().is_multiple_of(8) {
            return Err(RecordError::Misaligned);
        }
        if bytes.len() < RECORD_HEADER_LENGTH {
            return Err(RecordError::Short { needed: RECORD_HEADER_LENGTH, available: bytes.len() });
        }
        let length = u32_at(bytes, 0);
        let whole = length as usize;
        if !whole.is_multiple_of(8) || !(RECORD_HEADER_LENGTH..=RECORD_LENGTH_MAX).contains(&whole) {
            return Err(RecordError::Length(length));
        }
        if bytes.len() < whole {
            return Err(RecordError::Short { needed: whole, available: bytes.len() });
        }
        let body_length = u16_at(bytes, 20);
        let parts_at = RECORD_HEADER_LENGTH + usize::from(body_length);
        if !body_length.is_multiple_of(8) || parts_at > whole {
            return Err(RecordError::BodyLength(body_length));
        }
        if u16_at(bytes, 22) != 0 {
            return Err(RecordError::Reserved);
        }
        let policy = Policy::from_u8(bytes[7]).ok_or(RecordError::Policy(bytes[7]))?;
        let (bytes, rest) = bytes.split_at(whole);
        if parts_at != whole {
            Parts::check(&bytes[parts_at..])?;
        }
        Ok((Self { bytes, policy }, rest))
    }

    /// Decodes the header. It is not stored, because most callers need only a few of its fields.
    #[inline(always)]
    pub fn header(&self) -> RecordHeader {
        let bytes = &self.bytes[..RECORD_HEADER_LENGTH];
        RecordHeader {
            length: u32_at(bytes, 0),
            kind: Kind(u16_at(bytes, 4)),
            version: bytes[6],
            policy: self.policy,
            source: Source {
                session: SessionId(u32_at(bytes, 8)),
                epoch: ConnectionEpoch(u32_at(bytes, 12)),
                gateway: Gateway(u16_at(bytes, 18)),
            },
            partition: Partition(u16_at(bytes, 16)),
            body_length: u16_at(bytes, 20),
        }
    }

    /// The whole record, as stored.
    #[inline(always)]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The body, if this record has `B`'s kind, version and exact length.
    #[inline(always)]
    pub fn body<B: Body>(&self) -> Option<&'a B::Archived> {
        if self.header().kind != B::KIND || self.header().version != B::VERSION {
            return None;
        }
        let end = RECORD_HEADER_LENGTH + usize::from(self.header().body_length);
        B::view(&self.bytes[RECORD_HEADER_LENGTH..end])
    }

    /// The UserRefNum of a client's request, also if its kind or version is not known.
    pub fn user_ref_num(&self) -> Option<u32> {
        let at = self.header().kind.user_ref_offset()?;
        let fits = at + 4 <= usize::from(self.header().body_length);
        fits.then(|| u32_at(self.bytes, RECORD_HEADER_LENGTH + at))
    }

    /// Extension parts, in the order in which they were written.
    #[inline(always)]
    pub fn parts(&self) -> Parts<'a> {
        let at = RECORD_HEADER_LENGTH + usize::from(self.header().body_length);
        Parts { rest: &self.bytes[at..] }
    }
}

/// One extension part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Part<'a> {
    /// Determines the meaning and type of `value`.
    pub tag: PartTag,
    /// How a reader that does not know `tag` handles the record.
    pub policy: Policy,
    /// Without padding; integers are little-endian.
    pub value: &'a [u8],
}

impl Part<'_> {
    /// The value as an integer, if it is exactly one byte long.
    pub fn u8(&self) -> Option<u8> {
        <[u8; 1]>::try_from(self.value).ok().map(|v| v[0])
    }
    /// The value as a little-endian integer, if it is exactly 2 bytes long.
    pub fn u16(&self) -> Option<u16> {
        self.value.try_into().ok().map(u16::from_le_bytes)
    }
    /// The value as a little-endian integer, if it is exactly 4 bytes long.
    pub fn u32(&self) -> Option<u32> {
        self.value.try_into().ok().map(u32::from_le_bytes)
    }

    /// The value as a quantity, if it has four bytes.
    #[inline]
    pub fn quantity(&self) -> Option<Quantity> {
        self.u32().map(Quantity)
    }
    /// The value as a signed little-endian integer, if it is exactly 4 bytes long.
    pub fn i32(&self) -> Option<i32> {
        self.value.try_into().ok().map(i32::from_le_bytes)
    }
    /// The value as a little-endian integer, if it is exactly 8 bytes long.
    pub fn u64(&self) -> Option<u64> {
        self.value.try_into().ok().map(u64::from_le_bytes)
    }
    /// The value as a signed little-endian integer, if it is exactly 8 bytes long.
    pub fn i64(&self) -> Option<i64> {
        self.value.try_into().ok().map(i64::from_le_bytes)
    }
    /// The value as fixed-width text, if it is exactly `N` bytes long.
    pub fn alpha<const N: usize>(&self) -> Option<[u8; N]> {
        self.value.try_into().ok()
    }
}

impl<'a> Part<'a> {
    /// The value, if it has the length of a [`ClientOrderId`](crate::ClientOrderId).
    pub fn client_order_id(&self) -> Option<&'a [u8]> {
        (1..=crate::ClientOrderId::LENGTH_MAX).contains(&self.value.len()).then_some(self.value)
    }
}

/// An iterator over the parts of a validated record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Parts<'a> {
    rest: &'a [u8],
}

impl<'a> Parts<'a> {
    /// The empty list.
    pub const NONE: Self = Self { rest: &[] };

    /// Returns whether no parts remain.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Validates a sequence of parts written by [`write_part`].
    pub fn parse(bytes: &'a [u8]) -> Result<Self, RecordError> {
        Self::check(bytes)?;
        Ok(Self { rest: bytes })
    }

    /// The parts as stored, including headers and padding.
    #[inline(always)]
    pub fn bytes(&self) -> &'a [u8] {
        self.rest
    }

    /// The first part with this tag.
    pub fn find(mut self, tag: PartTag) -> Option<Part<'a>> {
        // A definition is searched for dozens of tags, so the other parts are skipped without decoding them.
        while self.rest.len() >= PART_HEADER_LENGTH && PartTag(u16_at(self.rest, 0)) != tag {
            self.rest = &self.rest[Self::padded_length(self.rest)?..];
        }
        self.next()
    }

    /// Length of the part at the start of `rest`, including its padding, if it fits.
    fn padded_length(rest: &[u8]) -> Option<usize> {
        if rest.len() < PART_HEADER_LENGTH {
            return None;
        }
        let value = u32_at(rest, 4) as usize;
        if value > RECORD_LENGTH_MAX {
            return None;
        }
        let padded = PART_HEADER_LENGTH + value.next_multiple_of(8);
        (padded <= rest.len()).then_some(padded)
    }

    fn check(mut rest: &[u8]) -> Result<(), RecordError> {
        while !rest.is_empty() {
            let padded = Self::padded_length(rest).ok_or(RecordError::Part)?;
            let value_end = PART_HEADER_LENGTH + u32_at(rest, 4) as usize;
            if rest[3] != 0 || rest[value_end..padded].iter().any(|&b| b != 0) {
                return Err(RecordError::Reserved);
            }
            if Policy::from_u8(rest[2]).is_none() {
                return Err(RecordError::Policy(rest[2]));
            }
            rest = &rest[padded..];
        }
        Ok(())
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = Part<'a>;

    fn next(&mut self) -> Option<Part<'a>> {
        let padded = Self::padded_length(self.rest)?;
        let (part, rest) = self.rest.split_at(padded);
        self.rest = rest;
        Some(Part {
            tag: PartTag(u16_at(part, 0)),
            policy: Policy::from_u8(part[2])?,
            value: &part[PART_HEADER_LENGTH..PART_HEADER_LENGTH + u32_at(part, 4) as usize],
        })
    }
}

/// Writes one part at the start of `out` and returns its length in bytes, padding included.
///
/// Panics if `out` is shorter than that.
pub fn write_part(out: &mut [u8], tag: PartTag, policy: Policy, value: &[u8]) -> usize {
    let padded = PART_HEADER_LENGTH + value.len().next_multiple_of(8);
    let part = &mut out[..padded];
    part[0..2].copy_from_slice(&tag.0.to_le_bytes());
    part[2] = policy as u8;
    part[3] = 0;
    part[4..8].copy_from_slice(&(value.len() as u32).to_le_bytes());
    let (copy, padding) = part[PART_HEADER_LENGTH..].split_at_mut(value.len());
    copy.copy_from_slice(value);
    padding.fill(0);
    padded
}

/// Writes one record into a buffer, from front to back, without allocating.
///
/// Panics if the record does not fit into `out`. `RECORD_LENGTH_MAX` bytes are always enough, because the order entry
/// agent limits the options that a client can send.
#[derive(Debug)]
pub struct RecordWriter<'a> {
    out: &'a mut [u8],
    length: usize,
}

impl<'a> RecordWriter<'a> {
    /// Starts a record with `body`. `out` must be large enough for the header, the body and all
    /// parts.
    #[inline]
    pub fn new<B: Body>(out: &'a mut [u8], source: Source, body: &B) -> Self {
        let length = RECORD_HEADER_LENGTH + B::LENGTH;
        let head = &mut out[..length];
        head[0..4].copy_from_slice(&(length as u32).to_le_bytes());
        head[4..6].copy_from_slice(&B::KIND.0.to_le_bytes());
        head[6] = B::VERSION;
        head[7] = B::POLICY as u8;
        head[8..12].copy_from_slice(&source.session.0.to_le_bytes());
        head[12..16].copy_from_slice(&source.epoch.0.to_le_bytes());
        head[16..18].copy_from_slice(&[0, 0]);
        head[18..20].copy_from_slice(&source.gateway.0.to_le_bytes());
        head[20..22].copy_from_slice(&(B::LENGTH as u16).to_le_bytes());
        head[22..24].copy_from_slice(&[0, 0]);
        body.write(&mut head[RECORD_HEADER_LENGTH..]);
        Self { out, length }
    }

    /// Appends an extension part.
    pub fn part(&mut self, tag: PartTag, policy: Policy, value: &[u8]) -> &mut Self {
        self.length += write_part(&mut self.out[self.length..], tag, policy, value);
        self
    }

    /// Completes the record and returns its length in bytes.
    #[inline]
    pub fn finish(&mut self) -> usize {
        assert!(self.length <= RECORD_LENGTH_MAX);
        self.out[0..4].copy_from_slice(&(self.length as u32).to_le_bytes());
        self.length
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{CancelOrder, EnterOrder, Login};
    use alloc::vec::Vec;

    #[repr(align(8))]
    struct Aligned([u8; RECORD_LENGTH_MAX]);

    fn order() -> EnterOrder {
        EnterOrder {
            price: 0x0102_0304_0506_0708,
            symbol: *b"AMZN    ",
            user_ref_num: 7,
            quantity: 100,
            side: b'B',
            time_in_force: b'0',
            display: b'Y',
            capacity: b'A',
            intermarket_sweep: b'N',
            cross_type: b'N',
            client_order_id: *b"0123456789ABCD",
            _reserved: [0; 4],
        }
    }

    fn source() -> Source {
        Source { session: SessionId(3), epoch: ConnectionEpoch(9), gateway: Gateway(1) }
    }

    /// The archive has the bytes that docs/reference/journal-format.md shows, and which rkyv itself would write.
    #[test]
    fn body_matches_documented_layout() {
        let mut buffer = Aligned([0xEE; RECORD_LENGTH_MAX]);
        let length = RecordWriter::new(&mut buffer.0, source(), &order()).finish();
        assert_eq!(length, 72);
        let body = &buffer.0[24..72];
        assert_eq!(body[0..8], 0x0102_0304_0506_0708u64.to_le_bytes());
        assert_eq!(&body[8..16], b"AMZN    ");
        assert_eq!(body[16..20], 7u32.to_le_bytes());
        assert_eq!(body[20..24], 100u32.to_le_bytes());
        assert_eq!(&body[24..30], b"B0YANN");
        assert_eq!(&body[30..44], b"0123456789ABCD");
        let by_rkyv = rkyv::to_bytes::<rkyv::rancor::Failure>(&order()).unwrap();
        assert_eq!(body, by_rkyv.as_slice());
    }

    #[test]
    fn record_round_trips() {
        let mut buffer = Aligned([0xEE; RECORD_LENGTH_MAX]);
        let length = RecordWriter::new(&mut buffer.0, source(), &order())
            .part(PartTag::USER_REF_IDX, Policy::Reject, &[4])
            .part(PartTag(77), Policy::Ignore, b"123456789")
            .finish();
        assert_eq!(length, 72 + 16 + 24);
        let (record, rest) = Record::parse(&buffer.0[..length]).unwrap();
        assert!(rest.is_empty());
        assert_eq!(record.header().source, source());
        let archived = record.body::<EnterOrder>().unwrap();
        assert_eq!(EnterOrder::from_archived(archived), order());
        assert!(record.body::<CancelOrder>().is_none());
        let parts: Vec<_> = record.parts().collect();
        assert_eq!(parts.len(), 2);
        assert_eq!(parts[0].u8(), Some(4));
        assert_eq!(parts[1].value, b"123456789");
        assert_eq!(record.parts().find(PartTag(77)).unwrap().policy, Policy::Ignore);
        let again = Parts::parse(record.parts().bytes()).unwrap();
        assert!(again.eq(record.parts()));
        assert_eq!(Parts::parse(&record.parts().bytes()[1..]).map(|_| ()), Err(RecordError::Part));
    }

    /// A body of another length has another schema. rkyv's root is at the end of the slice, so a padded body would pass
    /// the check and give wrong values.
    #[test]
    fn body_of_wrong_length_is_not_viewed() {
        let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
        let length = RecordWriter::new(&mut buffer.0, source(), &order()).finish() + 8;
        buffer.0[0..4].copy_from_slice(&(length as u32).to_le_bytes());
        buffer.0[20..22].copy_from_slice(&56u16.to_le_bytes());
        let (record, _) = Record::parse(&buffer.0[..length]).unwrap();
        assert!(record.body::<EnterOrder>().is_none());
    }

    #[test]
    fn rejects_malformed_headers() {
        let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
        let login = Login {
            connection: 1,
            requested_number: 1,
            peer_address: [0; 16],
            peer_port: 9,
            user: *b"ALICE ",
            requested_session: [b' '; 10],
            _reserved: [0; 14],
        };
        let length =
            RecordWriter::new(&mut buffer.0, source(), &login).part(PartTag::FIRM, Policy::Reject, b"ACME").finish();
        let parse = |at: usize, value: u8| {
            let mut copy = Aligned(buffer.0);
            copy.0[at] = value;
            Record::parse(&copy.0[..length]).map(|_| ())
        };
        assert_eq!(parse(0, 1), Err(RecordError::Length(1)));
        assert_eq!(parse(0, 16), Err(RecordError::Length(16)));
        assert_eq!(parse(1, 1), Err(RecordError::Short { needed: length + 256, available: length }));
        assert_eq!(parse(7, 3), Err(RecordError::Policy(3)));
        assert_eq!(parse(20, 0xF8), Err(RecordError::BodyLength(0xF8)));
        assert_eq!(parse(22, 1), Err(RecordError::Reserved));
        assert_eq!(parse(24 + 64 + 4, 0xFF), Err(RecordError::Part));
        assert_eq!(parse(24 + 64 + 12, 1), Err(RecordError::Reserved));
        assert_eq!(Record::parse(&buffer.0[1..length]).map(|_| ()), Err(RecordError::Misaligned));
    }

    proptest::proptest! {
        /// Arbitrary bytes yield a typed result, never a panic. A parsed record consumes exactly
        /// its length.
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..256)) {
            let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
            buffer.0[..bytes.len()].copy_from_slice(&bytes);
            if let Ok((record, rest)) = Record::parse(&buffer.0[..bytes.len()]) {
                assert_eq!(record.bytes().len() + rest.len(), bytes.len());
                let _ = record.parts().count();
                let _ = record.body::<EnterOrder>();
            }
        }
    }
}
