//! The messages that occur only in snapshots: GLIMPSE's End of Snapshot, and this venue's reference data.
//!
//! Neither is ever on the ITCH stream, so [`Message::parse`](super::Message::parse) does not know them. Check the first
//! byte against `TYPE`.

use super::{Header, ItchError};
use crate::Field;
use crate::soup::{NUMBER_WIDTH, parse_number, write_number};
use crate::table::layout;
use lockstep_record::codes::collar_action;
use lockstep_record::ouch::flag;
use lockstep_record::{Funding, Price};

/// `G`: the last message of a snapshot (GLIMPSE 5.0).
///
/// ```text
/// `G` | 20 ASCII digits, padded left with spaces
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndOfSnapshot {
    /// The number of the first ITCH message that the snapshot does not include.
    pub next_number: u64,
}

impl EndOfSnapshot {
    /// First byte of the message.
    pub const TYPE: u8 = b'G';
    /// Bytes of the message.
    pub const LENGTH: usize = 1 + NUMBER_WIDTH;

    /// Writes the message into `out` and returns its length. Panics if `out` is too short.
    pub fn encode(&self, out: &mut [u8]) -> usize {
        let mut number = [0; NUMBER_WIDTH];
        write_number(self.next_number, &mut number);
        out[0] = Self::TYPE;
        out[1..Self::LENGTH].copy_from_slice(&number);
        Self::LENGTH
    }

    /// Parses one message, which must fill `bytes` exactly.
    pub fn parse(bytes: &[u8]) -> Result<Self, ItchError> {
        let wrong_length = check_type(bytes, Self::TYPE, Self::LENGTH)?;
        let number = bytes[1..].try_into().map_err(|_| wrong_length)?;
        let next_number = parse_number(number).map_err(ItchError::Number)?;
        Ok(Self { next_number })
    }
}

/// Checks the type byte. Returns the error to report if the length is wrong.
fn check_type(bytes: &[u8], message: u8, expected: usize) -> Result<ItchError, ItchError> {
    match bytes.first() {
        None => Err(ItchError::Empty),
        Some(&other) if other != message => Err(ItchError::UnknownType(other)),
        Some(_) => Ok(ItchError::Length { message, length: bytes.len(), expected }),
    }
}

/// The number of entries in [`TickBands`].
pub const TICK_BANDS: usize = 20;

/// A tick table: pairs of (lowest price, tick size), by price. Unused entries are zero and come last.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TickBands(pub [(u32, u32); TICK_BANDS]);

impl Field for TickBands {
    const WIDTH: usize = 8 * TICK_BANDS;

    fn read(bytes: &[u8]) -> Self {
        let word = |at: usize| u32::read(&bytes[at..at + 4]);
        Self(core::array::from_fn(|n| (word(8 * n), word(8 * n + 4))))
    }

    fn write(self, out: &mut [u8]) {
        for (n, (from_price, tick_size)) in self.0.into_iter().enumerate() {
            from_price.write(&mut out[8 * n..][..4]);
            tick_size.write(&mut out[8 * n + 4..][..4]);
        }
    }
}

/// The fields at the end of an [`InstrumentReference`] that only features set. They are omitted while all of them have
/// their default, so that a venue without those features sends the bytes of release 0.1.0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExtendedTerms {
    /// The fee rates of a funded instrument.
    pub funding: Option<Funding>,
    /// The price of a settled contract. It may be outside the range of limit prices, and between two ticks.
    pub settlement_price: Option<Price>,
    /// The largest net position of a firm, long or short; 0 = no limit.
    pub position_max: u64,
    /// The smallest price times quantity of an order; 0 = no limit.
    pub order_notional_min: u64,
}

/// ```text
/// funded `Y` or `N` | u32 maker fee | u32 taker fee | settled `Y` or `N` | i64 price | u64 position | u64 notional |
/// u32 `quote_fee_max`, which is omitted while it is 0
/// ```
impl Field for ExtendedTerms {
    const WIDTH: usize = 38;

    fn read(bytes: &[u8]) -> Self {
        let funding = Funding {
            maker_fee: Field::read(&bytes[1..5]),
            taker_fee: Field::read(&bytes[5..9]),
            quote_fee_max: Field::read(&bytes[34..]),
        };
        Self {
            funding: (bytes[0] == flag::YES).then_some(funding),
            settlement_price: (bytes[9] == flag::YES).then(|| Field::read(&bytes[10..18])),
            position_max: Field::read(&bytes[18..26]),
            order_notional_min: Field::read(&bytes[26..34]),
        }
    }

    fn write(self, out: &mut [u8]) {
        let letter = |is_set| if is_set { flag::YES } else { flag::NO };
        let Funding { maker_fee, taker_fee, quote_fee_max } = self.funding.unwrap_or_default();
        out[0] = letter(self.funding.is_some());
        maker_fee.write(&mut out[1..5]);
        taker_fee.write(&mut out[5..9]);
        out[9] = letter(self.settlement_price.is_some());
        self.settlement_price.unwrap_or(Price(0)).write(&mut out[10..18]);
        self.position_max.write(&mut out[18..26]);
        self.order_notional_min.write(&mut out[26..34]);
        quote_fee_max.write(&mut out[34..]);
    }
}

/// An instrument's price collars at the time of the snapshot. Only a venue with the feature `corrections_0_3` sends
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Collars {
    /// What a breach does: `R` rejects the order, `V` starts a volatility auction, `P` reprices the order.
    pub action: u8,
    /// The centre of the static collar.
    pub reference_price: Option<i32>,
    /// The lowest price to which the static collar lets a sell trade, and the highest for a buy. With the feature
    /// `corrections_0_4` this is the price band, and the three fields of the dynamic collar are empty.
    pub static_band: Option<(i32, i32)>,
    /// The centre of the dynamic collar. Each later trade replaces it.
    pub dynamic_centre: Option<i32>,
    /// The width of the dynamic collar in 1/10,000 of its centre; 0 = none.
    pub dynamic_width: u32,
    /// The width of the dynamic collar in ticks; 0 = none. The narrower width applies.
    pub dynamic_ticks: u32,
}

/// ```text
/// action | i32 reference | i32 low | i32 high | i32 centre | u32 width | u32 ticks; no price = `i32::MIN`
/// ```
impl Field for Option<Collars> {
    const WIDTH: usize = 25;

    fn read(bytes: &[u8]) -> Self {
        let word = |n: usize| u32::read(&bytes[1 + 4 * n..][..4]);
        let price = |n| match word(n).cast_signed() {
            i32::MIN => None,
            price => Some(price),
        };
        if !matches!(bytes[0], collar_action::REJECT | collar_action::AUCTION | collar_action::REPRICE) {
            return None;
        }
        Some(Collars {
            action: bytes[0],
            reference_price: price(0),
            static_band: price(1).zip(price(2)),
            dynamic_centre: price(3),
            dynamic_width: word(4),
            dynamic_ticks: word(5),
        })
    }

    fn write(self, out: &mut [u8]) {
        let Some(collars) = self else {
            return out.fill(0);
        };
        out[0] = collars.action;
        let (low, high) = collars.static_band.unzip();
        let prices = [collars.reference_price, low, high, collars.dynamic_centre];
        let prices = prices.map(|price| price.unwrap_or(i32::MIN).cast_unsigned());
        for (n, word) in prices.into_iter().chain([collars.dynamic_width, collars.dynamic_ticks]).enumerate() {
            word.write(&mut out[1 + 4 * n..][..4]);
        }
    }
}

layout! {
    /// `r`: an instrument's reference data, a venue extension. Text is padded right with spaces, and is all spaces if
    /// it is not stated. Prices and quantities are in the instrument's units. Later releases may append fields.
    InstrumentReference / InstrumentReferenceView = b'r', 350, {
        /// Has the instrument's locate code of this day.
        1 header: Header,
        /// The id, which is never reused.
        11 instrument: u32,
        /// The symbol, as in ITCH and OUCH.
        15 stock: [u8; 8],
        /// The long name.
        23 name: [u8; 32],
        /// What a quantity counts.
        55 base_currency: [u8; 8],
        /// What a price counts.
        63 quote_currency: [u8; 8],
        71 isin: [u8; 12],
        /// One unit of a price is 10^-`price_decimals`.
        83 price_decimals: u8,
        /// One unit of a quantity is 10^`quantity_exponent`.
        84 quantity_exponent: i8,
        /// The price step below the first of `tick_bands`.
        85 tick_size: u32,
        /// Quantities are multiples of it.
        89 lot_size: u32,
        /// The lowest limit price.
        93 price_min: i32,
        /// The highest limit price.
        97 price_max: i32,
        /// The largest quantity of an order.
        101 quantity_max: u32,
        /// `T` trading, `H` halted, `C` closed, `P` pre-open; `O`, `V`, `L`: opening, volatility, closing auction.
        105 state: u8,
        /// `Y` if it was retired or has expired, else `N`.
        106 retired: u8,
        /// When a contract expires, in ns since the Unix epoch; 0 = never.
        107 expires_at: u64,
        /// The trading day, as YYYYMMDD.
        115 date: u32,
        /// The origin of that day's timestamps, in ns since the Unix epoch.
        119 midnight: u64,
        127 tick_bands: TickBands,
        287 extended: ExtendedTerms,
        325 collars: Option<Collars>,
    }
}

/// Zero-copy view of an [`InstrumentReference`].
#[derive(Clone, Copy, Debug)]
pub struct InstrumentReferenceView<'a> {
    fixed: &'a [u8; InstrumentReference::LENGTH],
}

impl InstrumentReference {
    /// Bytes of the fields that this release knows.
    pub const LENGTH: usize = Self::FIELDS_LENGTH;
    /// Bytes of a message without [`ExtendedTerms`].
    pub const LENGTH_MIN: usize = Self::LENGTH_WITHOUT_COLLARS - ExtendedTerms::WIDTH;
    const LENGTH_WITHOUT_COLLARS: usize = Self::LENGTH - Option::<Collars>::WIDTH;
    /// Bytes of a message with [`ExtendedTerms`] but no `quote_fee_max`, as in release 0.2.0.
    const LENGTH_WITHOUT_QUOTE_FEE: usize = 321;

    /// Writes the message into `out` and returns its length. Panics if `out` is too short.
    pub fn encode(&self, out: &mut [u8]) -> usize {
        let mut all = [0; Self::LENGTH];
        self.write_fields(&mut all);
        let length = if self.collars.is_some() {
            Self::LENGTH
        } else if self.extended == ExtendedTerms::default() {
            Self::LENGTH_MIN
        } else if self.extended.funding.is_none_or(|funding| funding.quote_fee_max == 0) {
            Self::LENGTH_WITHOUT_QUOTE_FEE
        } else {
            Self::LENGTH_WITHOUT_COLLARS
        };
        out[..length].copy_from_slice(&all[..length]);
        length
    }

    /// Parses one message. Bytes after the known fields are ignored.
    pub fn parse(bytes: &[u8]) -> Result<Self, ItchError> {
        let too_short = check_type(bytes, Self::TYPE, Self::LENGTH_MIN)?;
        let lengths = [Self::LENGTH, Self::LENGTH_WITHOUT_COLLARS, Self::LENGTH_WITHOUT_QUOTE_FEE, Self::LENGTH_MIN];
        let known = lengths.into_iter().find_map(|length| bytes.get(..length)).ok_or(too_short)?;
        let mut all = [0; Self::LENGTH];
        all[..known.len()].copy_from_slice(known);
        Ok(InstrumentReferenceView { fixed: &all }.values())
    }
}
