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

/// `30s`, in ns.
pub fn duration(text: &str) -> Result<u64, String> {
    notation::parse_duration(text).map_err(|e| e.to_string())
}

/// `30s`, in ms.
pub fn milliseconds(text: &str) -> Result<u32, String> {
    let ns = duration(text)?;
    if ns % 1_000_000 != 0 {
        return Err(format!("{text} is no whole number of milliseconds"));
    }
    narrow(ns / 1_000_000, text)
}

/// `2026-12-18`, as the configuration has it, or `20261218`.
pub fn date(text: &str) -> Result<u32, String> {
    let wrong = || format!("{text} is no date; write it as 2026-12-18");
    let is_dashed = text.len() == 10 && text.bytes().filter(|b| *b == b'-').count() == 2;
    let digits = match is_dashed {
        true if text.get(4..5) == Some("-") && text.get(7..8) == Some("-") => text.replace('-', ""),
        _ => text.to_owned(),
    };
    let is_number = digits.len() == 8 && digits.bytes().all(|b| b.is_ascii_digit());
    let number = digits.parse().ok().filter(|_| is_number);
    let known = number.filter(|date| lockstep_api::day::date_of(*date).is_some());
    known.ok_or_else(wrong)
}

/// `09:30`, in ms after midnight.
pub fn time(text: &str) -> Result<u32, String> {
    notation::parse_clock_time(text).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: the configuration writes 2026-12-18, and `--date` refused this with "invalid digit found in string".
    #[test]
    fn a_date_is_written_as_in_the_configuration_or_without_dashes() {
        assert_eq!(date("2026-12-18"), Ok(20_261_218));
        assert_eq!(date("20261218"), Ok(20_261_218));
        for wrong in [
            "2026-02-30",
            "2026-1218",
            "202612-1-8",
            "tomorrow",
            "+2026121",
        ] {
            assert!(
                date(wrong).is_err_and(|e| e.contains("2026-12-18")),
                "{wrong}"
            );
        }
    }
}
