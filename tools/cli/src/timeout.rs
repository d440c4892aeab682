//! The value parser of timeout options.

use lockstep_runtime::notation::parse_duration;
use std::time::Duration;

pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = Duration::from_nanos(parse_duration(text).map_err(|e| e.to_string())?);
    if timeout.is_zero() {
        return Err("the duration must be greater than zero".to_owned());
    }
    Ok(timeout)
}
