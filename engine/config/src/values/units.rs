//! Values with a unit: `static_collar = "5%"`, `heartbeat = "1s"`, `segment_bytes = "64MiB"`.
//!
//! Each value is stored as an integer and written as text. A bare integer other than 0 is rejected, because it could be
//! meant in either form. Sizes are the exception: a bare integer is a number of bytes.

use crate::error::ValueError;
use bytesize::{ByteSize, GIB, KIB, MIB, TIB};
use lockstep_runtime::notation::{self, Decimal, NotationError};
use serde::de::{self, Deserializer, Unexpected, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

/// The text form of an integer.
///
/// Use it on an integer field as `#[serde(with = "Milliseconds")]` with this trait in scope, or as the parameter of
/// [`Value`].
pub trait Unit: Sized {
    /// The `format` in the JSON schema.
    const FORMAT: &'static str;
    /// Completes the error message "expected …".
    const EXPECTED: &'static str;
    /// Whether a bare integer is accepted as the stored value.
    const ACCEPTS_INTEGER: bool = false;

    fn parse(text: &str) -> Result<u64, ValueError>;
    fn format(value: u64) -> String;

    fn deserialize<'de, T: Stored, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        let raw = from.deserialize_any(UnitVisitor::<Self>(PhantomData))?;
        narrow::<Self, T>(raw).map_err(de::Error::custom)
    }

    fn serialize<T: Stored, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match value.raw() {
            Some(raw) => to.serialize_str(&Self::format(raw)),
            None => to.serialize_none(),
        }
    }
}

fn narrow<U: Unit, T: Stored>(raw: u64) -> Result<T, ValueError> {
    T::from_raw(raw).ok_or_else(|| ValueError::TooLarge { value: U::format(raw) })
}

/// An integer that carries its unit, so that TOML, JSON and the command line all parse it in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Value<U>(u32, PhantomData<U>);

impl<U> Value<U> {
    pub const fn get(&self) -> u32 {
        self.0
    }
}

impl<U> From<u32> for Value<U> {
    fn from(raw: u32) -> Self {
        Self(raw, PhantomData)
    }
}

impl<U: Unit> FromStr for Value<U> {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        narrow::<U, Self>(U::parse(text)?)
    }
}

impl<U: Unit> fmt::Display for Value<U> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&U::format(self.0.into()))
    }
}

impl<U: Unit> Serialize for Value<U> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de, U: Unit> Deserialize<'de> for Value<U> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        U::deserialize(from)
    }
}

#[cfg(any(test, feature = "schema"))]
impl<U: Unit> schemars::JsonSchema for Value<U> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        U::FORMAT.into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        if U::ACCEPTS_INTEGER {
            schemars::json_schema!({ "type": ["string", "integer"], "format": U::FORMAT })
        } else {
            schemars::json_schema!({ "type": "string", "format": U::FORMAT })
        }
    }
}

/// A notional limit, stored in 1/10,000 of the limit currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[cfg_attr(any(test, feature = "schema"), schemars(with = "Value<Price>"))]
pub struct Price;

impl Unit for Price {
    const FORMAT: &'static str = "price";
    const EXPECTED: &'static str = "a decimal price such as \"101.25\"";

    fn parse(text: &str) -> Result<u64, ValueError> {
        Ok(notation::parse_price(text)?)
    }

    fn format(value: u64) -> String {
        notation::short_price(value)
    }
}

/// A percentage, stored in basis points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[cfg_attr(any(test, feature = "schema"), schemars(with = "Value<Percent>"))]
pub struct Percent;

impl Unit for Percent {
    const FORMAT: &'static str = "percentage";
    const EXPECTED: &'static str = "a percentage such as \"5%\"";

    fn parse(text: &str) -> Result<u64, ValueError> {
        let basis_points = notation::parse_percent(text)?;
        Ok(basis_points.into())
    }

    fn format(value: u64) -> String {
        notation::percent(value as u32)
    }
}

/// A fee rate, written as a percentage and stored in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeeRate;

impl FeeRate {
    /// A millionth is 0.0001%.
    const EXPONENT: i8 = -4;
}

impl Unit for FeeRate {
    const FORMAT: &'static str = Percent::FORMAT;
    const EXPECTED: &'static str = "a percentage such as \"0.1%\"";

    fn parse(text: &str) -> Result<u64, ValueError> {
        let number = text.strip_suffix('%').ok_or_else(|| NotationError::NotPercent(text.to_owned()));
        let units = number.and_then(|number| number.trim_end().parse::<Decimal>()?.to_units(Self::EXPONENT));
        Ok(units?)
    }

    fn format(value: u64) -> String {
        format!("{}%", Decimal::new(value.into(), Self::EXPONENT).trimmed())
    }
}

/// A duration, stored in multiples of `NS` nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[cfg_attr(any(test, feature = "schema"), schemars(with = "Value<Duration<NS>>"))]
pub struct Duration<const NS: u64>;

pub type Nanoseconds = Duration<1>;
pub type Microseconds = Duration<1_000>;
pub type Milliseconds = Duration<1_000_000>;
pub type Seconds = Duration<1_000_000_000>;

impl<const NS: u64> Unit for Duration<NS> {
    // In JSON Schema, the format `duration` means ISO 8601.
    const FORMAT: &'static str = "duration-with-unit";
    const EXPECTED: &'static str = "a duration with a unit, such as \"30s\" or \"500ms\"";

    fn parse(text: &str) -> Result<u64, ValueError> {
        let ns = notation::parse_duration(text)?;
        if !ns.is_multiple_of(NS) {
            return Err(ValueError::NotMultiple { text: text.to_owned(), unit: Self::format(1) });
        }
        Ok(ns / NS)
    }

    fn format(value: u64) -> String {
        notation::duration(value.saturating_mul(NS))
    }
}

/// A time of day, stored in milliseconds after midnight in the venue's time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[cfg_attr(any(test, feature = "schema"), schemars(with = "Value<ClockTime>"))]
pub struct ClockTime;

impl Unit for ClockTime {
    const FORMAT: &'static str = "time-of-day";
    const EXPECTED: &'static str = "a time of day such as \"09:30\"";

    fn parse(text: &str) -> Result<u64, ValueError> {
        let ms = notation::parse_clock_time(text)?;
        Ok(ms.into())
    }

    fn format(value: u64) -> String {
        notation::clock_time(value as u32)
    }
}

/// A size, stored in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[cfg_attr(any(test, feature = "schema"), schemars(with = "Value<Bytes>"))]
pub struct Bytes;

impl Unit for Bytes {
    const FORMAT: &'static str = "size";
    const EXPECTED: &'static str = "a size such as \"64MiB\", or a number of bytes";
    const ACCEPTS_INTEGER: bool = true;

    fn parse(text: &str) -> Result<u64, ValueError> {
        let size = text.parse::<ByteSize>();
        let size = size.map_err(|_| ValueError::NotSize { text: text.to_owned() })?;
        // `ByteSize` saturates.
        if size.as_u64() == u64::MAX && text != Self::format(u64::MAX) {
            return Err(ValueError::SizeTooLarge { text: text.to_owned() });
        }
        Ok(size.as_u64())
    }

    /// Uses the largest unit that divides the size. `ByteSize` would round, and the text must parse to the same value.
    fn format(value: u64) -> String {
        let units = [(TIB, "TiB"), (GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")];
        let divides = |(size, _): &(u64, &str)| value != 0 && value.is_multiple_of(*size);
        let (size, name) = units.into_iter().find(divides).unwrap_or((1, "B"));
        format!("{}{name}", value / size)
    }
}

struct UnitVisitor<U>(PhantomData<U>);

impl<U: Unit> Visitor<'_> for UnitVisitor<U> {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(U::EXPECTED)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        U::parse(text).map_err(E::custom)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<u64, E> {
        let exact = Decimal::from_float(number).map_err(E::custom)?;
        self.visit_str(&exact.to_string())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::custom(format!("{number} is negative"))),
        }
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        // 0 is the same in every unit.
        if number != 0 && !U::ACCEPTS_INTEGER {
            return Err(E::invalid_type(Unexpected::Unsigned(number), &self));
        }
        Ok(number)
    }
}

/// A type that is stored as an unsigned integer, or an `Option` of one.
pub trait Stored: Sized {
    /// `None` if `raw` is not a value of this type.
    fn from_raw(raw: u64) -> Option<Self>;
    /// `None` for an absent option.
    fn raw(&self) -> Option<u64>;
}

impl Stored for u32 {
    fn from_raw(raw: u64) -> Option<Self> {
        raw.try_into().ok()
    }

    fn raw(&self) -> Option<u64> {
        Some((*self).into())
    }
}

impl Stored for u64 {
    fn from_raw(raw: u64) -> Option<Self> {
        Some(raw)
    }

    fn raw(&self) -> Option<u64> {
        Some(*self)
    }
}

impl<U> Stored for Value<U> {
    fn from_raw(raw: u64) -> Option<Self> {
        u32::from_raw(raw).map(Self::from)
    }

    fn raw(&self) -> Option<u64> {
        self.0.raw()
    }
}

impl<T: Stored> Stored for Option<T> {
    fn from_raw(raw: u64) -> Option<Self> {
        T::from_raw(raw).map(Some)
    }

    fn raw(&self) -> Option<u64> {
        self.as_ref().and_then(T::raw)
    }
}
