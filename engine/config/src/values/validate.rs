//! Checks of single values. Each error names the key, the value and the limit.

use super::units::{Bytes, Unit};
use crate::error::SettingError;
use std::collections::HashSet;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::RangeInclusive;

pub(crate) fn range<T: PartialOrd + Display + Copy>(
    key: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), SettingError> {
    let (min, max) = range.into_inner();
    if value < min || value > max {
        return Err(SettingError::OutOfRange {
            key: key.to_owned(),
            value: value.to_string(),
            min: min.to_string(),
            max: max.to_string(),
        });
    }
    Ok(())
}

pub(crate) fn nonzero(key: &str, value: u64) -> Result<(), SettingError> {
    if value == 0 {
        return Err(SettingError::Zero { key: key.to_owned() });
    }
    Ok(())
}

pub(crate) fn power_of_two(key: &str, bytes: u64, min: u64) -> Result<(), SettingError> {
    if !bytes.is_power_of_two() || bytes < min {
        let [bytes, min] = [bytes, min].map(Bytes::format);
        return Err(SettingError::NotPowerOfTwo { key: key.to_owned(), bytes, min });
    }
    Ok(())
}

/// Checks the length and the characters of a name. `allowed` describes `is_allowed`.
pub(crate) fn name(
    key: &str,
    value: &str,
    length_max: usize,
    allowed: &str,
    is_allowed: fn(&u8) -> bool,
) -> Result<(), SettingError> {
    if !(1..=length_max).contains(&value.len()) || !value.as_bytes().iter().all(is_allowed) {
        return Err(SettingError::InvalidName {
            key: key.to_owned(),
            value: value.to_owned(),
            length_max,
            allowed: allowed.to_owned(),
        });
    }
    Ok(())
}

pub(crate) fn unique<T: Eq + Hash + Debug>(key: &str, values: impl Iterator<Item = T>) -> Result<(), SettingError> {
    let mut seen = HashSet::new();
    for value in values {
        if let Some(value) = seen.replace(value) {
            return Err(SettingError::Duplicate { key: key.to_owned(), value: format!("{value:?}") });
        }
    }
    Ok(())
}
