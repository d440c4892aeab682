//! The seeds of the nightly parts.

use anyhow::Result;
use std::time::{SystemTime, UNIX_EPOCH};

/// A seed that no earlier run had: the time in milliseconds.
pub fn fresh_seed() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64)
}
