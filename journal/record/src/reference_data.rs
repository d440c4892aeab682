//! An instrument's scale, name, currencies and ISIN, and the parts of its definition that hold them.
//!
//! Prices and quantities are integers everywhere. The scale says what one unit of each is worth, as the order book
//! directory of Nasdaq's Genium INET does.

use crate::record::{PartTag, Parts};
use core::fmt;

/// The value of one unit of an instrument's prices and quantities.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Scale {
    price_decimals: u8,
    quantity_exponent: i8,
}

impl Scale {
    /// Four price decimals and whole quantities, which stock OUCH and ITCH clients assume.
    pub const DEFAULT: Self = Self { price_decimals: 4, quantity_exponent: 0 };
    /// The most decimal places of a price.
    pub const PRICE_DECIMALS_MAX: u8 = 12;
    /// The largest magnitude of a quantity exponent.
    pub const QUANTITY_EXPONENT_MAX: u8 = 9;

    /// `None` if a value exceeds its maximum.
    pub const fn new(price_decimals: u8, quantity_exponent: i8) -> Option<Self> {
        if price_decimals > Self::PRICE_DECIMALS_MAX || quantity_exponent.unsigned_abs() > Self::QUANTITY_EXPONENT_MAX {
            return None;
        }
        Some(Self { price_decimals, quantity_exponent })
    }

    /// One unit of a price is 10^-`price_decimals` of the quote currency, for a real quantity of 1.
    pub const fn price_decimals(self) -> u8 {
        self.price_decimals
    }

    /// One unit of a quantity is 10^`quantity_exponent`: -5 is 0.00001, 3 is 1,000.
    pub const fn quantity_exponent(self) -> i8 {
        self.quantity_exponent
    }

    /// One unit of a price is 10^`price_exponent`.
    pub const fn price_exponent(self) -> i8 {
        -(self.price_decimals as i8)
    }

    /// One unit of a price times one unit of a quantity is 10^`notional_exponent` of the quote currency.
    pub const fn notional_exponent(self) -> i8 {
        self.quantity_exponent + self.price_exponent()
    }

    /// The value of the part `SCALE`.
    pub const fn to_bytes(self) -> [u8; 2] {
        [self.price_decimals, self.quantity_exponent as u8]
    }

    /// The inverse of [`Self::to_bytes`]; `None` if a value exceeds its maximum.
    pub const fn from_bytes([price_decimals, quantity_exponent]: [u8; 2]) -> Option<Self> {
        Self::new(price_decimals, quantity_exponent as i8)
    }
}

impl Default for Scale {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Declares a text of limited length, padded right with spaces, with the function that validates it.
macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident[$length:literal] if $is_valid:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; $length]);

        impl $name {
            /// Not stated.
            pub const NONE: Self = Self([b' '; $length]);

            /// `None` if `text`, which has no padding, is empty, too long or not valid.
            pub fn new(text: &[u8]) -> Option<Self> {
                let is_valid: fn(&[u8]) -> bool = $is_valid;
                let mut padded = Self::NONE;
                padded.0.get_mut(..text.len())?.copy_from_slice(text);
                (!text.is_empty() && is_valid(text)).then_some(padded)
            }

            /// The inverse of [`Self::padded`]; `None` if the text is not valid.
            pub fn from_padded(padded: [u8; $length]) -> Option<Self> {
                let is_none = padded == Self::NONE.0;
                let read = || Self::new(padded.trim_ascii_end()).filter(|code| code.0 == padded);
                if is_none { Some(Self::NONE) } else { read() }
            }

            /// The text, padded right with spaces.
            pub const fn padded(self) -> [u8; $length] {
                self.0
            }

            /// The text without padding; empty for [`Self::NONE`].
            pub fn as_str(&self) -> &str {
                core::str::from_utf8(self.0.trim_ascii_end()).unwrap_or_default()
            }

            /// The text without padding; `None` for [`Self::NONE`].
            pub fn get(&self) -> Option<&str> {
                (*self != Self::NONE).then(|| self.as_str())
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::NONE
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.as_str().fmt(f)
            }
        }
    )*};
}

codes! {
    /// An instrument's name: up to 32 upper-case letters, digits and `-./_:+`, beginning with a letter or digit.
    InstrumentName[32] if |text| {
        is_alphanumeric(&text[0]) && text.iter().all(|c| is_alphanumeric(c) || b"-./_:+".contains(c))
    };
    /// A currency or other asset: up to 8 upper-case letters and digits, as in `EUR` or `USDT`.
    Currency[8] if |text| text.iter().all(is_alphanumeric);
    /// An International Securities Identification Number (ISO 6166) with a correct check digit.
    Isin[12] if is_isin;
}

fn is_alphanumeric(c: &u8) -> bool {
    c.is_ascii_uppercase() || c.is_ascii_digit()
}

/// Two letters, nine letters or digits, and the Luhn digit of all of them, with `A` written as 10 and `Z` as 35.
fn is_isin(text: &[u8]) -> bool {
    let has_form = text.len() == 12
        && text[..2].iter().all(u8::is_ascii_uppercase)
        && text.iter().all(is_alphanumeric)
        && text[11].is_ascii_digit();
    let values = text.iter().filter_map(|&c| char::from(c).to_digit(36));
    let digits = values.rev().flat_map(|value| [Some(value % 10), (value > 9).then_some(value / 10)]).flatten();
    let weighted = digits.zip([1, 2].into_iter().cycle()).map(|(d, w)| d * w);
    has_form && weighted.map(|n| n % 10 + n / 10).sum::<u32>() % 10 == 0
}

/// What an instrument's definition says about the meaning of its numbers, and its names other than the symbol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReferenceData {
    /// The units of prices and quantities.
    pub scale: Scale,
    /// Unique among the names and symbols of a venue's instruments.
    pub name: InstrumentName,
    /// What a quantity counts.
    pub base_currency: Currency,
    /// What a price counts. If it is not stated, notional limits take it to be the venue's limit currency.
    pub quote_currency: Currency,
    /// Not unique: one security can be listed in several currencies.
    pub isin: Isin,
}

impl ReferenceData {
    /// The reference data of an instrument whose definition has no optional part.
    pub const DEFAULT: Self = Self {
        scale: Scale::DEFAULT,
        name: InstrumentName::NONE,
        base_currency: Currency::NONE,
        quote_currency: Currency::NONE,
        isin: Isin::NONE,
    };

    /// Reads the parts of a `DefineInstrument` record. `None` if one is not valid; the state machine refuses that
    /// record.
    pub fn read(parts: Parts<'_>) -> Option<Self> {
        let mut data = Self::DEFAULT;
        for part in parts {
            match part.tag {
                PartTag::SCALE => data.scale = Scale::from_bytes(part.alpha()?)?,
                PartTag::INSTRUMENT_NAME => data.name = InstrumentName::new(part.value)?,
                PartTag::BASE_CURRENCY => data.base_currency = Currency::new(part.value)?,
                PartTag::QUOTE_CURRENCY => data.quote_currency = Currency::new(part.value)?,
                PartTag::ISIN => data.isin = Isin::new(part.value)?,
                _ => {}
            }
        }
        Some(data)
    }

    /// Passes the tag and value of each part to `write`. A default value has no part.
    pub fn write(&self, mut write: impl FnMut(PartTag, &[u8])) {
        if self.scale != Scale::DEFAULT {
            write(PartTag::SCALE, &self.scale.to_bytes());
        }
        for (tag, text) in [
            (PartTag::INSTRUMENT_NAME, self.name.get()),
            (PartTag::BASE_CURRENCY, self.base_currency.get()),
            (PartTag::QUOTE_CURRENCY, self.quote_currency.get()),
            (PartTag::ISIN, self.isin.get()),
        ] {
            if let Some(text) = text {
                write(tag, text.as_bytes());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Policy, write_part};

    #[test]
    fn isin_needs_its_check_digit() {
        for valid in ["US0378331005", "DE000BAY0017", "AU0000XVGZA3"] {
            let mut text = <[u8; 12]>::try_from(valid.as_bytes()).unwrap();
            assert_eq!(Isin::new(&text).unwrap().as_str(), valid);
            text[11] ^= 1;
            assert_eq!(Isin::new(&text), None);
        }
        for invalid in ["", "US037833100", "us0378331005", "000000000000"] {
            assert_eq!(Isin::new(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn parts_round_trip_and_invalid_ones_are_refused() {
        let data = ReferenceData {
            scale: Scale::new(8, 3).unwrap(),
            name: InstrumentName::new(b"SHIB-USDT").unwrap(),
            base_currency: Currency::new(b"SHIB").unwrap(),
            quote_currency: Currency::new(b"USDT").unwrap(),
            isin: Isin::new(b"US0378331005").unwrap(),
        };
        let mut bytes = [0; 128];
        let mut length = 0;
        data.write(|tag, value| {
            length += write_part(&mut bytes[length..], tag, Policy::Halt, value);
        });
        let read = |bytes: &[u8]| ReferenceData::read(Parts::parse(bytes).unwrap());
        assert_eq!(read(&bytes[..length]), Some(data));
        assert_eq!(read(&[]), Some(ReferenceData::DEFAULT));
        for (tag, value) in [
            (PartTag::SCALE, &[13, 0][..]),
            (PartTag::SCALE, &[4, 128]),
            (PartTag::SCALE, &[4]),
            (PartTag::INSTRUMENT_NAME, b""),
            (PartTag::INSTRUMENT_NAME, b"A B"),
            (PartTag::INSTRUMENT_NAME, &[b'A'; 33]),
            (PartTag::QUOTE_CURRENCY, b"usd"),
        ] {
            let length = write_part(&mut bytes, tag, Policy::Halt, value);
            assert_eq!(read(&bytes[..length]), None, "{tag:?} {value:?}");
        }
    }
}
