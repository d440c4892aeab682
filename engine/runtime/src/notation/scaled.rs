//! Exact decimal numbers: prices, quantities and notionals in their instrument's scale.
//!
//! No conversion uses floating point, prints an exponent or rounds.

use super::NotationError;
use lockstep_record::Scale;
use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// The most decimal places that are read. An `i128` has 38 digits.
const PLACES_MAX: usize = 30;

/// `units` × 10^`exponent`. It prints with all the places of its exponent, so that columns align: `101.2500`.
/// Comparisons are by value: `1.50` equals `1.5`.
#[derive(Clone, Copy, Default)]
pub struct Decimal {
    units: i128,
    exponent: i8,
}

impl Decimal {
    pub const ZERO: Self = Self::new(0, 0);

    pub const fn new(units: i128, exponent: i8) -> Self {
        Self { units, exponent }
    }

    /// The real value of a price, a tick size or a price offset.
    pub fn price(units: impl Into<i128>, scale: Scale) -> Self {
        Self::new(units.into(), scale.price_exponent())
    }

    /// The real value of a quantity, a lot size or a position.
    pub fn quantity(units: impl Into<i128>, scale: Scale) -> Self {
        Self::new(units.into(), scale.quantity_exponent())
    }

    /// The real value, in the quote currency, of a sum of prices times quantities.
    pub fn notional(units: impl Into<i128>, scale: Scale) -> Self {
        Self::new(units.into(), scale.notional_exponent())
    }

    /// The value in units of a price; see [`Self::to_units`].
    pub fn to_price<T: TryFrom<i128>>(self, scale: Scale) -> Result<T, NotationError> {
        self.to_units(scale.price_exponent())
    }

    /// The value in units of a quantity; see [`Self::to_units`].
    pub fn to_quantity<T: TryFrom<i128>>(self, scale: Scale) -> Result<T, NotationError> {
        self.to_units(scale.quantity_exponent())
    }

    /// The value in units of 10^`exponent`. Fails if that is not a whole number or does not fit into `T`.
    pub fn to_units<T: TryFrom<i128>>(self, exponent: i8) -> Result<T, NotationError> {
        let text = || self.to_string();
        let shift = i32::from(self.exponent) - i32::from(exponent);
        let factor = 10i128.checked_pow(shift.unsigned_abs());
        let units = match factor {
            _ if self.units == 0 => Some(0),
            _ if shift >= 0 => factor.and_then(|factor| self.units.checked_mul(factor)),
            Some(factor) if self.units % factor == 0 => Some(self.units / factor),
            _ if exponent < 0 => {
                let places = exponent.unsigned_abs().into();
                return Err(NotationError::TooManyPlaces(text(), places));
            }
            _ => return Err(NotationError::NotMultiple(text(), Self::new(1, exponent))),
        };
        match units.and_then(|units| T::try_from(units).ok()) {
            Some(units) => Ok(units),
            None if self.units < 0 && T::try_from(-1).is_err() => Err(NotationError::Negative(text())),
            None => Err(NotationError::TooLarge(text())),
        }
    }

    /// Reads a number that TOML or JSON has parsed as a float. Up to 15 digits, its shortest form is the text from
    /// which it was parsed; a longer shortest form is refused. Digits that the parser has already dropped cannot be
    /// detected here, so the readers of files and requests check their source text.
    pub fn from_float(number: f64) -> Result<Self, NotationError> {
        let text = number.to_string();
        let value: Self = text.parse()?;
        let is_exact = value.units.unsigned_abs() < 10u128.pow(15);
        is_exact.then_some(value).ok_or(NotationError::Inexact(text))
    }

    pub const fn is_zero(&self) -> bool {
        self.units == 0
    }

    /// The number of decimal places that it prints.
    pub fn places(self) -> u8 {
        self.exponent.min(0).unsigned_abs()
    }

    /// The same value without trailing zeros after the point: `101.2500` becomes `101.25`, and `5.00` becomes `5`.
    pub fn trimmed(self) -> Self {
        self.trimmed_to(0)
    }

    /// A price as people write it: without trailing zeros after the second decimal place.
    pub fn short(self) -> Self {
        self.trimmed_to(2)
    }

    fn trimmed_to(mut self, places: u8) -> Self {
        while self.places() > places && self.units % 10 == 0 {
            self = Self::new(self.units / 10, self.exponent + 1);
        }
        self
    }
}

impl From<u64> for Decimal {
    fn from(whole: u64) -> Self {
        Self::new(whole.into(), 0)
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.exponent < other.exponent {
            return other.cmp(self).reverse();
        }
        match self.to_units::<i128>(other.exponent) {
            Ok(units) => units.cmp(&other.units),
            // Its magnitude exceeds everything that has the other's exponent.
            Err(_) => self.units.cmp(&0),
        }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Decimal {}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.units < 0 { "-" } else { "" };
        let places = usize::from(self.places());
        let mut digits = format!("{:01$}", self.units.unsigned_abs(), places + 1);
        if places > 0 {
            digits.insert(digits.len() - places, '.');
        } else if self.units != 0 {
            digits.push_str(&"0".repeat(self.exponent.unsigned_abs().into()));
        }
        f.pad(&format!("{sign}{digits}"))
    }
}

impl fmt::Debug for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Reads an optional `-`, digits, and an optional point with further digits. It keeps the places as written.
impl FromStr for Decimal {
    type Err = NotationError;

    fn from_str(text: &str) -> Result<Self, NotationError> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !unsigned.splitn(2, '.').all(is_number) {
            return Err(NotationError::NotDecimal(text.to_owned()));
        }
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if fraction.len() > PLACES_MAX {
            return Err(NotationError::TooManyPlaces(text.to_owned(), PLACES_MAX));
        }
        // There are only digits, so a number that does not parse is too large.
        let units = format!("{whole}{fraction}").parse();
        let units = units.map_err(|_| NotationError::TooLarge(text.to_owned()))?;
        Ok(Self::new(units, -(fraction.len() as i8)))
    }
}

/// A string, because many parsers would round a number.
impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// Accepts a string, an integer, or what [`Decimal::from_float`] accepts.
impl<'de> Deserialize<'de> for Decimal {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(DecimalVisitor)
    }
}

struct DecimalVisitor;

impl Visitor<'_> for DecimalVisitor {
    type Value = Decimal;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a decimal number such as \"0.25\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Decimal, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Decimal, E> {
        Decimal::from_float(number).map_err(E::custom)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Decimal, E> {
        Ok(Decimal::new(number.into(), 0))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Decimal, E> {
        Ok(number.into())
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Decimal {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "decimal".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "format": "decimal" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decimal(text: &str) -> Decimal {
        text.parse().unwrap()
    }

    #[test]
    fn prints_real_decimals() {
        let btc = Scale::new(2, -5).unwrap();
        let shib = Scale::new(8, 3).unwrap();
        for (value, text) in [
            (Decimal::price(25_000_001, btc), "250000.01"),
            (Decimal::quantity(1, btc), "0.00001"),
            (Decimal::quantity(50_000_000, btc).trimmed(), "500"),
            (Decimal::notional(25_000_001, btc), "2.5000001"),
            (Decimal::price(1234, shib), "0.00001234"),
            (Decimal::quantity(5_000_000, shib), "5000000000"),
            (Decimal::quantity(0, shib), "0"),
            (Decimal::price(-100, Scale::DEFAULT), "-0.0100"),
            (Decimal::price(-100, Scale::DEFAULT).short(), "-0.01"),
            (Decimal::price(0, Scale::DEFAULT).short(), "0.00"),
        ] {
            assert_eq!(value.to_string(), text);
        }
    }

    #[test]
    fn refuses_what_it_would_have_to_round() {
        let error = |text: &str, exponent| {
            let units = text.parse().and_then(|d: Decimal| d.to_units::<u32>(exponent));
            units.unwrap_err().to_string()
        };
        assert_eq!(error("0.001", -2), "0.001 has more than 2 decimal places");
        assert_eq!(error("1500", 3), "1500 is not a multiple of 1000");
        assert_eq!(error("0.5", 0), "0.5 is not a multiple of 1");
        assert_eq!(error("-1", 0), "-1 is negative");
        assert_eq!(error("4294967296", 0), "4294967296 is too large");
        assert!(error(&"9".repeat(38), -12).ends_with("is too large"));
        for text in ["", "-", "1.", ".5", "+1", "--1", "1e3", "1,000", "1.2.3"] {
            assert!(error(text, 0).contains("not a decimal"), "{text}");
        }
    }

    #[test]
    fn a_float_is_accepted_only_if_it_is_exact() {
        let read = |json| serde_json::from_str::<Decimal>(json).map(|it| it.to_string());
        assert_eq!(read("0.00001234").unwrap(), "0.00001234");
        assert_eq!(read("\"1234567890.123456789\"").unwrap(), "1234567890.123456789");
        let error = read("1234567890.123456789").unwrap_err().to_string();
        assert!(error.contains("write it in quotes"), "{error}");
    }

    #[test]
    fn compares_by_value() {
        assert_eq!(decimal("1.50"), decimal("1.5"));
        assert!(decimal("-0.01") < Decimal::ZERO && decimal("0.9") < decimal("1"));
        assert!(Decimal::new(i128::MAX, 9) > Decimal::new(i128::MAX, -9));
        assert!(Decimal::new(-2, -30) > Decimal::new(i128::MIN, 9));
    }

    proptest! {
        #[test]
        fn what_is_shown_can_be_typed_again(units: i64, exponent in -21i8..=9) {
            let value = Decimal::new(units.into(), exponent);
            for shown in [value, value.short(), value.trimmed()] {
                prop_assert_eq!(decimal(&shown.to_string()).to_units(exponent), Ok(units));
            }
        }
    }
}
