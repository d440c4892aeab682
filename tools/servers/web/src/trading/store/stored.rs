//! The encoding of the tables' values.
//!
//! A value comes from the disk, and a valid checksum does not prove that this program wrote it. A number that no
//! history reaches is therefore reported as damage here, so that later arithmetic on it cannot overflow.

use crate::trading::history::{Checkpoint, Progress};
use crate::trading::rows::{Fill, Order};
use lockstep_record::PARTITION_SHIFT;
use redb::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Far more than the highest price times the largest quantity.
const VALUE_MAX: u128 = 1 << 120;

/// A value of a table.
pub trait Stored: Serialize + DeserializeOwned {
    /// Whether a history can have these numbers.
    fn is_in_range(&self) -> bool;
}

pub fn encode(value: &impl Stored) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(192);
    postcard::to_extend(value, &mut bytes).expect("a vector takes any value");
    bytes
}

/// Decodes the value at the start of `bytes`, and ignores the rest.
pub fn decode<T: Stored>(bytes: &[u8]) -> Result<T, Error> {
    match postcard::take_from_bytes::<T>(bytes) {
        Ok((value, _)) if value.is_in_range() => Ok(value),
        Ok(_) => Err(Error::Corrupted("a row has a number that is out of range".to_owned())),
        Err(error) => Err(Error::Corrupted(format!("a row cannot be decoded: {error}"))),
    }
}

impl Stored for Order {
    fn is_in_range(&self) -> bool {
        self.totals.is_none_or(|totals| totals.value.unsigned_abs() <= VALUE_MAX)
    }
}

impl Stored for Fill {
    fn is_in_range(&self) -> bool {
        self.trade_id < 1 << PARTITION_SHIFT
    }
}

impl Stored for Progress {
    fn is_in_range(&self) -> bool {
        self.are_counts_in_range()
    }
}

impl Stored for Checkpoint {
    fn is_in_range(&self) -> bool {
        self.progress.is_in_range() && self.live.iter().all(Order::is_in_range)
    }
}
