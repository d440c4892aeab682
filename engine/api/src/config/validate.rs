//! Checks of single values. Each error names the key, the value and the limit.

use super::units::{Bytes, Unit};
use std::collections::HashSet;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::RangeInclusive;

pub(super) fn range<T: PartialOrd + Display + Copy>(
    key: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), String> {
    let (min, max) = range.into_inner();
    if value < min || value > max {
        return Err(format!("{key} = {value}: must be {min} to {max}"));
    }
    Ok(())
}

pub(super) fn nonzero(key: &str, value: u64) -> Result<(), String> {
    if value == 0 {
        return Err(format!("{key} must be above 0"));
    }
    Ok(())
}

pub(super) fn power_of_two(key: &str, bytes: u64, min: u64) -> Result<(), String> {
    if !bytes.is_power_of_two() || bytes < min {
        let [bytes, min] = [bytes, min].map(Bytes::format);
        return Err(format!("{key} = {bytes}: must be a power of two and at least {min}"));
    }
    Ok(())
}

/// Checks the length and the characters of a name. `allowed` describes `is_allowed`.
pub(super) fn name(
    key: &str,
    value: &str,
    length_max: usize,
    allowed: &str,
    is_allowed: fn(&u8) -> bool,
) -> Result<(), String> {
    if !(1..=length_max).contains(&value.len()) || !value.as_bytes().iter().all(is_allowed) {
        return Err(format!("{key} = {value:?}: must be 1 to {length_max} {allowed}"));
    }
    Ok(())
}

pub(super) fn unique<T: Eq + Hash + Debug>(key: &str, values: impl Iterator<Item = T>) -> Result<(), String> {
    let mut seen = HashSet::new();
    for value in values {
        if let Some(value) = seen.replace(value) {
            return Err(format!("{key} {value:?} is defined twice"));
        }
    }
    Ok(())
}
