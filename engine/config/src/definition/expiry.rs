//! The expiry time of a contract, as operators write it.

use crate::error::ValueError;
use lockstep_record::Timestamp;
use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

const EXPECTED: &str = "a quoted time with its UTC offset, such as \"2027-03-19T16:00:00Z\", or \"never\"";

/// An instant in RFC 3339, or `never` for `None`. The offset is required, so that no time zone is guessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry(pub Option<Timestamp>);

impl FromStr for Expiry {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text == "never" {
            return Ok(Self(None));
        }
        // A leap second would be read as the second before it.
        let instant = text.parse::<jiff::Timestamp>().ok().filter(|_| !text.contains(":60"));
        let ns = instant.and_then(|instant| u64::try_from(instant.as_nanosecond()).ok());
        let ns = ns.ok_or_else(|| ValueError::NotExpiry { text: text.to_owned(), expected: EXPECTED })?;
        Ok(Self(Some(Timestamp(ns))))
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Timestamp(ns)) = self.0 else {
            return f.write_str("never");
        };
        let instant = jiff::Timestamp::from_nanosecond(ns.into()).map_err(|_| fmt::Error)?;
        write!(f, "{instant}")
    }
}

impl Serialize for Expiry {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Expiry {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_str(ExpiryVisitor)
    }
}

struct ExpiryVisitor;

impl Visitor<'_> for ExpiryVisitor {
    type Value = Expiry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Expiry, E> {
        text.parse().map_err(E::custom)
    }
}

#[cfg(any(test, feature = "schema"))]
impl schemars::JsonSchema for Expiry {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "date and time".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "format": "date and time" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_offset() {
        let read = |text: &str| text.parse::<Expiry>().map(|it| it.to_string()).ok();
        let utc = Some("2027-03-19T16:00:00Z".to_owned());
        assert_eq!(read("2027-03-19T17:00:00+01:00"), utc);
        assert_eq!(read("never").as_deref(), Some("never"));
        for wrong in ["2027-03-19T16:00:00", "2027-03-19", "1805472000", "1969-01-01T00:00:00Z", "2600-01-01T00:00:00Z"]
        {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
