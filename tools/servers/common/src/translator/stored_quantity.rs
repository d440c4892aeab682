//! Serialises a [`Quantity`] exactly as a `u32`, for `#[serde(with = "stored_quantity")]`. `lockstep-record` does not
//! depend on serde, so the type cannot implement the traits itself.

use lockstep_record::Quantity;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub fn serialize<S: Serializer>(quantity: &Quantity, serializer: S) -> Result<S::Ok, S::Error> {
    quantity.0.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Quantity, D::Error> {
    u32::deserialize(deserializer).map(Quantity)
}

/// Serialises an `Option<Quantity>` exactly as an `Option<u32>`. The field also needs `#[serde(default)]`: without it,
/// a missing field is an error instead of `None`.
pub mod optional {
    use lockstep_record::Quantity;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(quantity: &Option<Quantity>, serializer: S) -> Result<S::Ok, S::Error> {
        quantity.map(|quantity| quantity.0).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Quantity>, D::Error> {
        Ok(Option::<u32>::deserialize(deserializer)?.map(Quantity))
    }
}
