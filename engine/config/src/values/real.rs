//! Real prices and quantities in the file and in JSON. They are [`Decimal`]s, because their units depend on the
//! instrument.

use crate::error::ValueError;
use lockstep_record::{PartTag, Scale};
use lockstep_runtime::notation::{Decimal, NotationError};
use serde::de::{self, Deserializer, Unexpected, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// A price or an amount, or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrNone(pub Option<Decimal>);

impl FromStr for OrNone {
    type Err = NotationError;

    fn from_str(text: &str) -> Result<Self, NotationError> {
        let number = (text != "none").then(|| text.parse());
        number.transpose().map(Self)
    }
}

impl Serialize for OrNone {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(number) => number.serialize(to),
            None => to.serialize_str("none"),
        }
    }
}

impl<'de> Deserialize<'de> for OrNone {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(PriceVisitor)
    }
}

#[cfg(any(test, feature = "schema"))]
impl schemars::JsonSchema for OrNone {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        Decimal::schema_name()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        Decimal::json_schema(generator)
    }
}

/// Reads a price or an amount. A bare integer other than 0 is refused, because it could be meant in the units of OUCH.
pub fn price<'de, T: From<Decimal>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    let OrNone(price) = OrNone::deserialize(from)?;
    let none = || de::Error::invalid_value(Unexpected::Str("none"), &PriceVisitor);
    price.map(T::from).ok_or_else(none)
}

/// Reads a quantity, or `none`. Unlike a price, it may be a bare integer.
pub fn quantity_or_none<'de, D: Deserializer<'de>>(from: D) -> Result<Option<OrNone>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a decimal quantity such as \"2.5\", or \"none\"")]
    enum Quantity {
        Whole(u64),
        Other(OrNone),
    }
    Ok(Option::deserialize(from)?.map(|quantity| match quantity {
        Quantity::Whole(number) => OrNone(Some(Decimal::from(number))),
        Quantity::Other(value) => value,
    }))
}

struct PriceVisitor;

impl Visitor<'_> for PriceVisitor {
    type Value = OrNone;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a decimal price such as \"101.25\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<OrNone, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<OrNone, E> {
        let price = Decimal::from_float(number).map_err(E::custom)?;
        Ok(OrNone(Some(price)))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<OrNone, E> {
        match number {
            0 => Ok(OrNone(Some(Decimal::ZERO))),
            _ => Err(E::invalid_type(Unexpected::Signed(number), &self)),
        }
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<OrNone, E> {
        self.visit_i64(number.try_into().unwrap_or(i64::MAX))
    }
}

/// Converts the value of `key` to units of 10^`exponent`. The error names both.
pub fn units<T: TryFrom<i128>>(key: &str, value: Decimal, exponent: i8) -> Result<T, ValueError> {
    let units = value.to_units(exponent);
    units.map_err(|why| ValueError::Units { key: key.to_owned(), why })
}

/// The exponent in which a record states these quantities of no particular instrument: 0 if they allow it. Each has its
/// key and the most units that its field holds.
pub fn common_exponent(quantities: &[(&str, Decimal, u64)]) -> Result<i8, ValueError> {
    let fit = |exponent: i8| {
        quantities.iter().try_for_each(|&(key, value, most)| {
            if units::<u64>(key, value, exponent)? <= most {
                return Ok(());
            }
            let most = Decimal::new(most.into(), exponent);
            let unit = Decimal::new(1, exponent);
            Err(ValueError::QuantityTooLarge {
                key: key.to_owned(),
                value: value.to_string(),
                unit: unit.to_string(),
                max: most.to_string(),
            })
        })
    };
    let max = Scale::QUANTITY_EXPONENT_MAX;
    let places = quantities.iter().map(|(_, value, _)| value.trimmed().places());
    let first = -(places.max().unwrap_or(0).min(max) as i8);
    let found = (first..=max as i8).find(|exponent| fit(*exponent).is_ok());
    found.map_or_else(|| fit(first).map(|()| first), Ok)
}

/// The part that states the result of [`common_exponent`], unless that is the default.
pub fn exponent_part(exponent: i8) -> Vec<(PartTag, Vec<u8>)> {
    let part = (PartTag::QUANTITY_EXPONENT, vec![exponent.cast_unsigned()]);
    Vec::from_iter((exponent != 0).then_some(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_share_an_exponent_that_keeps_them_exact() {
        let exponent = |order: &str, long: &str| {
            let [order, long] = [order, long].map(|text| text.parse().unwrap());
            common_exponent(&[("order", order, u32::MAX.into()), ("long", long, u64::MAX)])
        };
        assert_eq!(exponent("500", "0"), Ok(0));
        assert_eq!(exponent("0.50", "21.125"), Ok(-3));
        assert_eq!(exponent("5000000000", "1000000000000"), Ok(1));
        for (order, long, why) in [
            ("5000000000", "0.5", "the maximum is 429496729.5"),
            ("0.0000000001", "0", "more than 9 decimal places"),
            ("1", "-1", "long: -1 is negative"),
        ] {
            let error = exponent(order, long).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
