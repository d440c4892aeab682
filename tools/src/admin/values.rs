//! Turns prices, percentages, durations and times of day on the command line into the integers of the protocol.

use lockstep_runtime::notation;

fn narrow<T: TryFrom<u64>>(value: u64, text: &str) -> Result<T, String> {
    T::try_from(value).map_err(|_| format!("{text} is too large"))
}

/// `101.25`, in 1/10,000.
pub fn price(text: &str) -> Result<u64, String> {
    notation::parse_price(text).map_err(|e| e.to_string())
}

/// Reads a price that must fit into 32 bits.
pub fn small_price(text: &str) -> Result<u32, String> {
    narrow(price(text)?, text)
}

/// `5%`, in 1/10,000.
pub fn share(text: &str) -> Result<u32, String> {
    notation::parse_percent(text).map_err(|e| e.to_string())
}
