//! The keys of a struct in TOML and JSON, as serde derives them.

use serde::de::{self, DeserializeOwned, Deserializer, Visitor, value};

/// The keys that `T` accepts.
///
/// # Panics
/// Unless `T` is a struct without `serde(flatten)`: serde has no list of keys for any other type.
pub fn keys<T: DeserializeOwned>() -> Vec<&'static str> {
    let mut keys = None;
    // `KeyRecorder` has no data, so this always fails.
    let _ = T::deserialize(KeyRecorder(&mut keys));
    keys.expect("the type is a struct without flattened fields").to_vec()
}

struct KeyRecorder<'a>(&'a mut Option<&'static [&'static str]>);

impl<'de> Deserializer<'de> for KeyRecorder<'_> {
    type Error = value::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = Some(keys);
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("no data"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
