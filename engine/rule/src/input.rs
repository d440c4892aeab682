//! What a rule can read of an order and its instrument.

use crate::Type;
use crate::bank::{Bank, NarrowBank, Register};
use crate::number::{Bound, Narrow, POWERS_OF_TEN};

/// An order or a trade, and the public prices of its instrument. Prices and the quantity are in the instrument's units;
/// the rule sees their real values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Inputs {
    /// One unit of a price is 10^-`price_decimals`. At most 12.
    pub price_decimals: u8,
    /// One unit of the quantity is 10^`quantity_exponent`. From -9 to 9.
    pub quantity_exponent: i8,
    /// The limit price; `None` for an order without a limit (`is_market`).
    pub price: Option<i64>,
    /// The quantity in the request.
    pub quantity: u32,
    /// The side is `B`.
    pub is_buy: bool,
    /// The side is `T` or `E`.
    pub is_short: bool,
    /// The time in force is IOC or FOK.
    pub is_ioc: bool,
    /// The order replaces another.
    pub is_replace: bool,
    /// Padded right with spaces.
    pub symbol: [u8; 8],
    /// The code of the order's firm, padded right with spaces.
    pub firm: [u8; 4],
    /// The batch's timestamp. After the year 2262 it reads as `i64::MAX`.
    pub time_ns: u64,
    /// The best displayed bid.
    pub bid: Option<i64>,
    /// The best displayed offer.
    pub ask: Option<i64>,
    /// The price of the last trade.
    pub last: Option<i64>,
    /// The reference price.
    pub reference: Option<i64>,
    /// The official close of the last day that had one.
    pub previous_close: Option<i64>,
    /// The order waits for its stop price.
    pub is_stop: bool,
    /// The side is `E`, a short sale that is marked exempt.
    pub is_exempt: bool,
    /// The instrument is in continuous trading. For a trade: it is not that of an auction.
    pub is_continuous: bool,
    /// The order can trade only in an auction.
    pub is_auction_only: bool,
}

/// The prices that can be absent.
pub(crate) const PRICES: [&str; 6] = ["price", "bid", "ask", "last", "reference", "previous_close"];

/// A set of [`PRICES`], one bit for each.
pub(crate) type PriceSet = u8;

/// A set of [`INPUTS`], one bit for each.
pub(crate) type InputSet = u32;

/// One of the first five [`PRICES`] and its `has_` flag.
const fn with_flags(price: u8) -> InputSet {
    (1 << price) | (1 << (5 + price))
}

/// The inputs `bid` and `ask`, with their `has_` flags.
pub(crate) const QUOTES: InputSet = with_flags(1) | with_flags(2);

/// Version 1 has this many of the first [`INPUTS`].
pub(crate) const INPUTS_OF_VERSION_1: usize = 19;

// The register of an input is its index in `INPUTS`.
const PRICE: Register = 0;
const IS_BUY: Register = 11;
pub(crate) const SYMBOL: Register = 15;
pub(crate) const FIRM: Register = 16;
const TIME: Register = 17;
const QUANTITY: Register = 18;
const PREVIOUS_CLOSE: Register = 19;
const HAS_PREVIOUS_CLOSE: Register = 20;
const IS_CONTINUOUS: Register = 23;

/// The inputs of a firm's `on day` statements.
pub(crate) const DAY_OF_FIRM: InputSet = 1 << TIME;
/// The inputs of an instrument's `on day` statements.
pub(crate) const DAY_OF_INSTRUMENT: InputSet =
    DAY_OF_FIRM | 1 << SYMBOL | 1 << PREVIOUS_CLOSE | 1 << HAS_PREVIOUS_CLOSE;
/// The inputs of an instrument's `on trade` statements: only what the market data show for every trade. They do not
/// show the sides or the firms of a trade with a hidden order.
pub(crate) const TRADE_OF_INSTRUMENT: InputSet = DAY_OF_INSTRUMENT | 1 << PRICE | 1 << QUANTITY | 1 << IS_CONTINUOUS;
/// The inputs of a firm's `on trade` statements, which add what the firm's own report of the trade shows.
pub(crate) const TRADE_OF_FIRM: InputSet = TRADE_OF_INSTRUMENT | 1 << FIRM | 1 << IS_BUY;

/// What the checker knows about an input.
#[derive(Clone, Copy)]
pub(crate) enum Input {
    /// A price that can be absent.
    Price(PriceSet),
    /// True if that price is present.
    Present(PriceSet),
    /// True if that price is absent.
    Absent(PriceSet),
    Number(Bound),
    Other(Type),
}

/// The position is the input's register.
pub(crate) const INPUTS: [(&str, Input); 25] = [
    (PRICES[0], Input::Price(1)),
    (PRICES[1], Input::Price(1 << 1)),
    (PRICES[2], Input::Price(1 << 2)),
    (PRICES[3], Input::Price(1 << 3)),
    (PRICES[4], Input::Price(1 << 4)),
    ("has_price", Input::Present(1)),
    ("has_bid", Input::Present(1 << 1)),
    ("has_ask", Input::Present(1 << 2)),
    ("has_last", Input::Present(1 << 3)),
    ("has_reference", Input::Present(1 << 4)),
    ("is_market", Input::Absent(1)),
    ("is_buy", Input::Other(Type::Bool)),
    ("is_short", Input::Other(Type::Bool)),
    ("is_ioc", Input::Other(Type::Bool)),
    ("is_replace", Input::Other(Type::Bool)),
    ("symbol", Input::Other(Type::Text)),
    ("firm", Input::Other(Type::Text)),
    ("time", Input::Number(Bound::TIME)),
    ("quantity", Input::Number(Bound::QUANTITY)),
    (PRICES[5], Input::Price(1 << 5)),
    ("has_previous_close", Input::Present(1 << 5)),
    ("is_stop", Input::Other(Type::Bool)),
    ("is_exempt", Input::Other(Type::Bool)),
    ("is_continuous", Input::Other(Type::Bool)),
    ("is_auction_only", Input::Other(Type::Bool)),
];

impl Inputs {
    /// Writes at least the registers in `read`, in the order of [`INPUTS`]. Rules read few inputs, so skipping the
    /// others saves more than the tests cost.
    #[inline(always)]
    pub(crate) fn write(&self, bank: &mut NarrowBank, read: InputSet) {
        debug_assert!(u32::from(self.price_decimals) <= Bound::PRICE.places);
        debug_assert!(u32::from(self.quantity_exponent.unsigned_abs()) <= Bound::QUANTITY.places);
        for (index, price) in (0..).zip([&self.price, &self.bid, &self.ask, &self.last, &self.reference]) {
            if read & with_flags(index) != 0 {
                bank.set(index, Narrow { units: price.unwrap_or(0), places: self.price_decimals.into() });
                bank.set_bool(5 + index, price.is_some());
            }
        }
        bank.set_bool(10, self.price.is_none());
        if read & (0b1111 << 11) != 0 {
            for (register, flag) in (11..).zip([self.is_buy, self.is_short, self.is_ioc, self.is_replace]) {
                bank.set_bool(register, flag);
            }
        }
        if read & (0b111 << 15) != 0 {
            let [a, b, c, d] = self.firm;
            bank.set(SYMBOL, Narrow { units: i64::from_le_bytes(self.symbol), places: 0 });
            bank.set(FIRM, Narrow { units: i64::from_le_bytes([a, b, c, d, b' ', b' ', b' ', b' ']), places: 0 });
            bank.set(TIME, Narrow { units: self.time_ns.try_into().unwrap_or(i64::MAX), places: Bound::TIME.places });
        }
        if read >> INPUTS_OF_VERSION_1 != 0 {
            bank.set(
                PREVIOUS_CLOSE,
                Narrow { units: self.previous_close.unwrap_or(0), places: self.price_decimals.into() },
            );
            let flags =
                [self.previous_close.is_some(), self.is_stop, self.is_exempt, self.is_continuous, self.is_auction_only];
            for (register, flag) in (HAS_PREVIOUS_CLOSE..).zip(flags) {
                bank.set_bool(register, flag);
            }
        }
        let units = i64::from(self.quantity);
        let exponent = self.quantity_exponent.unsigned_abs();
        if self.quantity_exponent > 0 {
            bank.set(QUANTITY, Narrow { units: units * POWERS_OF_TEN[usize::from(exponent)], places: 0 });
        } else {
            bank.set(QUANTITY, Narrow { units, places: exponent.into() });
        }
    }
}
