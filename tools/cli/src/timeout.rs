//! The value parser of timeout options.

use lockstep_runtime::notation::parse_duration;
use std::time::Duration;

pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = Duration::from_nanos(parse_duration(text).map_err(|e| e.to_string())?);
    let is_some = !timeout.is_zero();
    is_some.then_some(timeout).ok_or_else(|| "the duration must be greater than zero".to_owned())
}
