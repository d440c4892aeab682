//! Order references and match numbers in JSON. They are strings, because many parsers round integers above 2^53. Requests may
//! also give them as integers.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

#[derive(Deserialize)]
#[serde(untagged, expecting = "a 64-bit number in a string")]
enum Given {
    Text(String),
    Integer(u64),
}

impl Given {
    fn id<E: Error>(self) -> Result<u64, E> {
        match self {
            Self::Integer(id) => Ok(id),
            Self::Text(text) => text
                .parse()
                .map_err(|_| E::custom(format_args!("{text:?} is not a 64-bit number"))),
        }
    }
}

pub fn serialize<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(id)
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Given::deserialize(from)?.id()
}
