//! Converts between the integers of the venue and the text that people read and write.
//!
//! Prices are decimals (`101.25`), parts of a price are per cent (`5%`), durations have a unit (`30s`), times of day
//! are `09:30`. A value that does not fit the integer exactly is refused, never rounded. Tables, messages, command
//! lines and the configuration file all use these functions, so a value from the screen can be typed again. Scripts
//! get prices and quantities as decimal strings, and other values as integers (docs/reference/admin-protocol.md).

mod decimal;
mod duration;
mod escape;
mod feature;
mod scaled;
mod table;
mod time_of_day;
pub mod utc;

pub use decimal::{parse_percent, parse_price, percent, short_price};
pub use duration::{clock_time, duration, parse_clock_time, parse_duration};
pub use escape::{WITHHELD, escaped, without_hashes};
pub use feature::{feature_value, parse_feature_value};
pub use scaled::Decimal;
pub use table::Table;
use thiserror::Error;
pub use time_of_day::{TimeOfDay, TimeOfDayError};

/// Why a text cannot be parsed. Each message shows the expected form.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum NotationError {
    #[error("{0:?} is not a decimal number; write it as 101.25")]
    NotDecimal(String),
    #[error("{0:?} is neither on nor off")]
    NotFlag(String),
    #[error("{0:?} is not a whole number")]
    NotNumber(String),
    #[error("{0} has more than {1} decimal places")]
    TooManyPlaces(String, usize),
    #[error("{0} is not a multiple of {1}")]
    NotMultiple(String, Decimal),
    #[error("{0} has too many digits for a number without quotes; write it in quotes")]
    Inexact(String),
    #[error("{0} is negative")]
    Negative(String),
    #[error("{0} is too large")]
    TooLarge(String),
    #[error("{0:?} is not a percentage; write it as 5% or 0.25%")]
    NotPercent(String),
    #[error("{0:?} is not a duration; write it with its unit, as 30s, 500ms or 1m30s")]
    NotDuration(String),
    #[error("{0:?} is not a time of day; write it as 09:30, 09:30:15 or 09:30:15.250")]
    NotClockTime(String),
}
