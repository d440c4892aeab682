//! Human-readable record fields: decimal prices, percentages, durations and times of day.
//!
//! `fields` has the raw integers, for JSON and comparisons.

use super::fields::word;
use lockstep_api::config::definition::InstrumentFields;
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{clock_time, duration, escaped, short_price};
use serde_json::Value;

/// Formats `name=value` in human-readable notation.
pub fn field(name: &str, value: &Value) -> String {
    let number = value.as_u64();
    let text = match (name, number) {
        ("tick_band", _) => value.as_str().and_then(tick_band),
        ("peg_offset" | "trail_offset" | "discretion_peg_offset", None) => {
            let below = value.as_i64().map(i64::unsigned_abs);
            below.map(|units| format!("-{}", short_price(units)))
        }
        (_, None) => None,
        (_, Some(number)) => readable(name, number),
    };
    let text = text.unwrap_or_else(|| escaped(&word(value)).into_owned());
    // The value already has its unit.
    format!("{}={text}", name.strip_suffix("_ms").unwrap_or(name))
}

fn readable(name: &str, number: u64) -> Option<String> {
    const MS: u64 = 1_000_000;
    Some(match name {
        "price"
        | "display_price"
        | "stop_price"
        | "discretion_price"
        | "tick_size"
        | "order_notional_max"
        | "open_notional_max"
        | "peg_offset"
        | "trail_offset"
        | "discretion_peg_offset" => short_price(number),
        "window" | "grace" => duration(number),
        "duration_ms" | "random_end_ms" => duration(number.checked_mul(MS)?),
        "pre_open_ms" | "opening_auction_ms" | "trading_ms" | "closing_auction_ms"
        | "closed_ms" => match u32::try_from(number).ok()? {
            u32::MAX => "never".to_owned(),
            ms => clock_time(ms),
        },
        "midnight" | "expire_date_time" if number != 0 => Utc(number).to_string(),
        _ => InstrumentFields::format_part(name, number)?,
    })
}

/// `100000:500` as `10.00:0.05`.
fn tick_band(text: &str) -> Option<String> {
    let (from_price, tick_size) = text.split_once(':')?;
    let price = |units: &str| units.parse().ok().map(short_price);
    Some(format!("{}:{}", price(from_price)?, price(tick_size)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_prices_and_durations() {
        let cases = [
            ("price", Value::from(1_012_500), "price=101.25"),
            ("static_collar", Value::from(500), "static_collar=5%"),
            (
                "tick_band",
                Value::from("100000:500"),
                "tick_band=10.00:0.05",
            ),
            ("window", Value::from(1_000_000_000), "window=1s"),
            ("random_end_ms", Value::from(500), "random_end=500ms"),
            ("trading_ms", Value::from(34_200_000), "trading=09:30"),
            ("closed_ms", Value::from(u32::MAX), "closed=never"),
            ("peg_offset", Value::from(-100), "peg_offset=-0.01"),
            ("quantity", Value::from(100), "quantity=100"),
            ("symbol", Value::from("AAPL"), "symbol=AAPL"),
            ("operator", Value::from("a\x1b[2J"), "operator=a\\x1b[2J"),
        ];
        for (name, value, wanted) in cases {
            assert_eq!(field(name, &value), wanted);
        }
    }
}
