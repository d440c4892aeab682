//! Identifiers in JSON. Order references and match numbers are strings, because many parsers round integers above
//! 2^53. Requests may also give them as integers.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

/// A firm or session, by numeric id or by name (firm code or user, case-insensitive).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "a 32-bit id or a name")]
pub enum IdOrName {
    Id(u32),
    Name(String),
}

/// Identifies a command across its retries, so that it takes effect once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey(#[serde(with = "self")] pub u64);

impl From<u32> for IdOrName {
    fn from(id: u32) -> Self {
        Self::Id(id)
    }
}

impl IdOrName {
    /// The command-line argument that is read as this name, even if it is a number.
    pub fn argument(name: &str) -> String {
        match name.parse() {
            Ok(Self::Id(_)) => format!("name:{name}"),
            _ => name.to_owned(),
        }
    }
}

impl FromStr for IdOrName {
    type Err = Infallible;

    /// A number without leading zeros is always an id. An id needs no lookup, which minimises the dependencies
    /// of an emergency command. After the prefix `name:`, a number is a name.
    fn from_str(text: &str) -> Result<Self, Infallible> {
        if let Some(name) = text.strip_prefix("name:") {
            return Ok(Self::Name(name.to_owned()));
        }
        let id = text.parse::<u32>().ok().filter(|id| id.to_string() == text);
        Ok(id.map_or_else(|| Self::Name(text.to_owned()), Self::Id))
    }
}

impl fmt::Display for IdOrName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Name(name) => write!(f, "{name:?}"),
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a 64-bit number in a string")]
enum RawId {
    Text(String),
    Integer(u64),
}

impl RawId {
    fn id<E: Error>(self) -> Result<u64, E> {
        match self {
            Self::Integer(id) => Ok(id),
            Self::Text(text) => text.parse().map_err(|_| E::custom(format_args!("{text:?} is not a 64-bit number"))),
        }
    }
}

pub fn serialize<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(id)
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    RawId::deserialize(from)?.id()
}
