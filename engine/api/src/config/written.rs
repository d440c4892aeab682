//! Values as people write them in the configuration file: `tick_size = "0.01"`, `static_collar = "5%"`, `heartbeat =
//! "1s"`.
//!
//! The node stores them as integers. A bare integer in the file is refused: older files used 1/10,000 and milliseconds,
//! and such a value must not be misread by a factor of a thousand.

use lockstep_runtime::notation;
use serde::de::{self, Deserializer, Visitor};
use serde::ser::Serializer;
use std::fmt;
use std::marker::PhantomData;

/// One kind of value: how it is read and written, and the advice for a plain integer. Use it as
/// `#[serde(with = "written::Price")]`, with this trait in scope.
pub trait Notation {
    const EXPECTED: &'static str;
    fn read(text: &str) -> Result<u64, String>;
    fn show(value: u64) -> String;
    /// The new notation for an integer of the old notation.
    fn former(value: u64) -> String;

    fn deserialize<'de, T: Stored, D: Deserializer<'de>>(from: D) -> Result<T, D::Error>
    where
        Self: Sized,
    {
        let value = from.deserialize_any(Reader::<Self>(PhantomData))?;
        let too_large = || de::Error::custom(format!("{} is too large", Self::show(value)));
        T::from_value(value).ok_or_else(too_large)
    }

    fn serialize<T: Stored, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match value.value() {
            Some(value) => to.serialize_str(&Self::show(value)),
            None => to.serialize_none(),
        }
    }
}

/// A price, stored in 1/10,000 of the currency unit.
#[derive(Debug)]
pub struct Price;
/// A percentage, stored in 1/10,000.
#[derive(Debug)]
pub struct Percent;
/// A duration, stored in µs.
#[derive(Debug)]
pub struct Microseconds;
/// A duration, stored in ms.
#[derive(Debug)]
pub struct Milliseconds;
/// A duration, stored in s.
#[derive(Debug)]
pub struct Seconds;
/// A time of day, stored in ms after the venue's midnight.
#[derive(Debug)]
pub struct ClockTime;

impl Notation for Price {
    const EXPECTED: &'static str = "a price as a decimal, \"101.25\"";

    fn read(text: &str) -> Result<u64, String> {
        notation::parse_price(text).map_err(|e| e.to_string())
    }

    fn show(value: u64) -> String {
        notation::short_price(value)
    }

    fn former(value: u64) -> String {
        let decimal = Self::show(value);
        format!(
            "write a price with its decimal point: \"{value}.00\", or \"{decimal}\" if {value} was meant in 1/10,000"
        )
    }
}

impl Notation for Percent {
    const EXPECTED: &'static str = "a share in per cent, \"5%\"";

    fn read(text: &str) -> Result<u64, String> {
        let share = notation::parse_percent(text).map_err(|e| e.to_string())?;
        Ok(share.into())
    }

    fn show(value: u64) -> String {
        notation::percent(value as u32)
    }

    fn former(value: u64) -> String {
        let share = u32::try_from(value).map_or("5%".to_owned(), notation::percent);
        format!(
            "write a share in per cent: \"{value}%\", or \"{share}\" if {value} was meant in 1/10,000"
        )
    }
}

/// Reads a duration as a whole number of `unit_ns`.
fn read_duration(text: &str, unit_ns: u64, unit: &str) -> Result<u64, String> {
    let ns = notation::parse_duration(text).map_err(|e| e.to_string())?;
    if ns % unit_ns != 0 {
        return Err(format!("{text:?} is no whole number of {unit}"));
    }
    Ok(ns / unit_ns)
}

impl Notation for Microseconds {
    const EXPECTED: &'static str = "a duration with its unit, \"50us\" or \"1ms\"";

    fn read(text: &str) -> Result<u64, String> {
        read_duration(text, 1_000, "microseconds")
    }

    fn show(value: u64) -> String {
        notation::duration(value.saturating_mul(1_000))
    }

    fn former(value: u64) -> String {
        format!("write a duration with its unit: \"{value}us\" or \"{value}ms\"")
    }
}

impl Notation for Milliseconds {
    const EXPECTED: &'static str = "a duration with its unit, \"30s\" or \"500ms\"";

    fn read(text: &str) -> Result<u64, String> {
        read_duration(text, 1_000_000, "milliseconds")
    }

    fn show(value: u64) -> String {
        notation::duration(value.saturating_mul(1_000_000))
    }

    fn former(value: u64) -> String {
        format!("write a duration with its unit: \"{value}ms\" or \"{value}s\"")
    }
}

impl Notation for Seconds {
    const EXPECTED: &'static str = "a duration with its unit, \"30s\" or \"1h\"";

    fn read(text: &str) -> Result<u64, String> {
        read_duration(text, 1_000_000_000, "seconds")
    }

    fn show(value: u64) -> String {
        notation::duration(value.saturating_mul(1_000_000_000))
    }

    fn former(value: u64) -> String {
        format!("write a duration with its unit: \"{value}s\"")
    }
}

impl Notation for ClockTime {
    const EXPECTED: &'static str = "a time of day, \"09:30\"";

    fn read(text: &str) -> Result<u64, String> {
        let ms = notation::parse_clock_time(text).map_err(|e| e.to_string())?;
        Ok(ms.into())
    }

    fn show(value: u64) -> String {
        notation::clock_time(value as u32)
    }

    fn former(value: u64) -> String {
        let time = u32::try_from(value).map_or("09:30".to_owned(), notation::clock_time);
        format!("write a time of day as \"{time}\"")
    }
}

struct Reader<N>(PhantomData<N>);

impl<N: Notation> Visitor<'_> for Reader<N> {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(N::EXPECTED)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        N::read(text).map_err(E::custom)
    }

    /// The shortest decimal for this number is the text in the file, up to 15 digits.
    fn visit_f64<E: de::Error>(self, number: f64) -> Result<u64, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        match u64::try_from(number) {
            // 0 means the same in every notation.
            Ok(0) => Ok(0),
            Ok(number) => Err(E::custom(N::former(number))),
            Err(_) => Err(E::custom(format!("{number} is below 0"))),
        }
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        self.visit_i64(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

/// The integer type that stores a value, or an `Option` of it.
pub trait Stored: Sized {
    /// `None`: the value does not fit.
    fn from_value(value: u64) -> Option<Self>;
    /// `None`: the key was left out.
    fn value(&self) -> Option<u64>;
}

impl Stored for u32 {
    fn from_value(value: u64) -> Option<Self> {
        value.try_into().ok()
    }

    fn value(&self) -> Option<u64> {
        Some((*self).into())
    }
}

impl Stored for u64 {
    fn from_value(value: u64) -> Option<Self> {
        Some(value)
    }

    fn value(&self) -> Option<u64> {
        Some(*self)
    }
}

impl<T: Stored> Stored for Option<T> {
    fn from_value(value: u64) -> Option<Self> {
        T::from_value(value).map(Some)
    }

    fn value(&self) -> Option<u64> {
        self.as_ref().and_then(T::value)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    fn parse(entry: &str) -> Result<Config, String> {
        let small = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
        Config::parse(&format!(
            "{small}[[instrument]]\nid = 1\nsymbol = \"A\"\n{entry}\n"
        ))
    }

    #[test]
    fn people_write_decimals_per_cent_durations_and_times() {
        let entry = "tick_size = 0.05\nstatic_collar = \"2.5%\"\ndynamic_collar = 0\nauction_duration = \"1m30s\"\n\
            tick_bands = [{ from_price = \"10.00\", tick_size = \"0.1\" }]\n\
            schedule = { trading = \"09:30\", closed = \"17:35:30\", random_end = \"30s\" }";
        let config = parse(entry).unwrap();
        let instrument = &config.instruments[0];
        assert_eq!(instrument.tick_size, Some(500));
        assert_eq!(
            (instrument.static_collar, instrument.dynamic_collar),
            (Some(250), Some(0))
        );
        assert_eq!(instrument.auction_duration_ms, Some(90_000));
        let band = instrument.tick_bands.as_ref().unwrap()[0];
        assert_eq!((band.from_price, band.tick_size), (100_000, 1_000));
        let schedule = instrument.schedule.unwrap();
        assert_eq!(
            (schedule.trading_ms, schedule.closed_ms),
            (Some(34_200_000), Some(63_330_000))
        );
        assert_eq!(schedule.random_end_ms, 30_000);
        assert_eq!(
            Config::parse(&config.effective()).unwrap(),
            config,
            "what is printed is a configuration"
        );
    }

    /// `tick_size = 100` used to mean one cent, but looks like a hundred. It is refused, and no meaning is assumed.
    #[test]
    fn former_and_wrong_values_are_refused_with_the_new_form() {
        let cases = [
            ("tick_size = 100", "\"100.00\", or \"0.01\""),
            ("tick_size = \"0.00001\"", "more than 4 decimal places"),
            ("tick_size = \"1 000\"", "write it as 101.25"),
            ("tick_size = -1", "below 0"),
            ("tick_size = \"999999.00\"", "too large"),
            ("static_collar = 500", "\"5%\""),
            ("static_collar = \"5\"", "write it as 5%"),
            ("auction_duration = 30", "\"30s\""),
            (
                "auction_duration = \"10us\"",
                "whole number of milliseconds",
            ),
            ("auction_duration_ms = 30000", "auction_duration = \"30s\""),
            (
                "schedule = { trading_ms = 34200000 }",
                "trading = \"09:00\"",
            ),
            ("schedule = { trading = 34200000 }", "\"09:30\""),
            ("schedule = { trading = \"9:30\" }", "write it as 09:30"),
        ];
        for (entry, now) in cases {
            let refused = parse(entry).unwrap_err();
            assert!(refused.contains(now), "{entry}: {refused}");
        }
    }
}
