//! Human-readable record fields: decimal prices, percentages, durations and times of day.
//!
//! `fields` has the raw integers, for JSON and comparisons.

use super::fields::word;
use super::letters;
use lockstep_config::definition::InstrumentFields;
use lockstep_record::{Kind, PartTag, Price, Record, ReferenceData, Scale};
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{Decimal, clock_time, duration, escaped, short_price};
use serde_json::Value;

/// Formats `name=value` in human-readable notation. `scale` is that of the record's instrument, if it is known.
pub fn field(name: &str, value: &Value, scale: Option<Scale>) -> String {
    let text = scaled(name, value, scale).or_else(|| readable(name, value.as_u64()?));
    let text = text.or_else(|| match value.as_str()?.as_bytes() {
        &[letter] => letters::word(name, letter).map(str::to_owned),
        _ => None,
    });
    let text = text.unwrap_or_else(|| escaped(&word(value)).into_owned());
    // The value already has its unit.
    format!("{}={text}", name.strip_suffix("_ms").unwrap_or(name))
}

/// The prices and quantities among some fields, as a JSON object of decimal strings; null if the scale is unknown.
pub fn decimals<'a>(fields: impl Iterator<Item = (impl AsRef<str>, &'a Value)>, scale: Option<Scale>) -> Value {
    let decimals = fields.filter_map(|(name, value)| {
        // A record can have many tick bands.
        let name = Some(name.as_ref()).filter(|name| *name != "tick_band")?;
        Some((name.to_owned(), Value::from(scaled(name, value, scale)?)))
    });
    scale.map_or(Value::Null, |_| decimals.collect())
}

/// The scale that a record states itself: that of a definition, or the unit of the quantities in a limit.
pub fn own_scale(record: &Record<'_>) -> Option<Scale> {
    match record.header().kind {
        Kind::DEFINE_INSTRUMENT => ReferenceData::read(record.parts()).map(|data| data.scale),
        Kind::SET_LIMITS | Kind::SET_PROTECTION => {
            let part = record.parts().find(PartTag::QUANTITY_EXPONENT);
            let exponent = part.map_or(Some(0), |part| part.u8())?;
            Scale::from_bytes([Scale::DEFAULT.price_decimals(), exponent])
        }
        _ => None,
    }
}

/// A price or quantity whose scale is unknown, marked so that it is not taken for a decimal.
pub fn unscaled(units: i128) -> String {
    format!("{units}units")
}

/// Whether a request's price means "market". `scale` is that of its instrument, if it is known.
pub fn is_market(price: Price, scale: Option<Scale>) -> bool {
    scale.map_or(price == Price::MARKET, |scale| price.means_market(scale))
}

/// `None` unless the field is a price or a quantity of an instrument.
fn scaled(name: &str, value: &Value, scale: Option<Scale>) -> Option<String> {
    let price = |units: i128| match scale {
        Some(scale) => Decimal::price(units, scale).short().to_string(),
        None => unscaled(units),
    };
    if name == "tick_band" {
        let (from_price, tick_size) = value.as_str()?.split_once(':')?;
        let from_price = from_price.parse().ok()?;
        let tick_size = tick_size.parse().ok()?;
        return Some(format!("{}:{}", price(from_price), price(tick_size)));
    }
    let units = value.as_number()?.as_i128()?;
    let is_market = |units| i64::try_from(units).is_ok_and(|units| is_market(Price(units), scale));
    Some(match name {
        "price" if units == i128::from(Price::NONE.0) => "none".to_owned(),
        "price" | "display_price" if is_market(units) => "market".to_owned(),
        "price"
        | "display_price"
        | "stop_price"
        | "discretion_price"
        | "price_min"
        | "price_max"
        | "initial_reference_price"
        | "tick_size"
        | "peg_offset"
        | "trail_offset"
        | "discretion_peg_offset" => price(units),
        "reference_drift_max" => format!("{}%", Decimal::new(units, -2).trimmed()),
        "order_notional_min" | "reference_notional_min" => match scale {
            Some(scale) => Decimal::notional(units, scale).trimmed().to_string(),
            None => unscaled(units),
        },
        "quantity" | "open" | "executed" | "lot_size" | "min_quantity" | "max_floor" | "random_reserves"
        | "decrement" | "quantity_prevented" | "display_quantity" | "open_quantity" | "allocation_minimum"
        | "position" | "position_max" | "order_quantity_max" | "quantity_max" | "long_max" | "short_max"
        | "gross_max" => match scale {
            Some(scale) => Decimal::quantity(units, scale).trimmed().to_string(),
            None => unscaled(units),
        },
        _ => return None,
    })
}

fn readable(name: &str, number: u64) -> Option<String> {
    const MS: u64 = 1_000_000;
    Some(match name {
        "order_notional_max" | "open_notional_max" => short_price(number),
        "window" | "grace" => duration(number),
        "duration_ms" | "random_end_ms" => duration(number.checked_mul(MS)?),
        "pre_open_ms" | "opening_auction_ms" | "trading_ms" | "closing_auction_ms" | "closed_ms" => {
            match u32::try_from(number).ok()? {
                u32::MAX => "never".to_owned(),
                ms => clock_time(ms),
            }
        }
        "midnight" | "expire_date_time" | "expires_at" if number != 0 => Utc(number).to_string(),
        _ => InstrumentFields::format_part(name, number)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_prices_and_durations() {
        let cases = [
            ("price", Value::from(1_012_500), "price=101.25"),
            ("static_collar", Value::from(500), "static_collar=5%"),
            ("tick_band", Value::from("100000:500"), "tick_band=10.00:0.05"),
            ("window", Value::from(1_000_000_000), "window=1s"),
            ("random_end_ms", Value::from(500), "random_end=500ms"),
            ("trading_ms", Value::from(34_200_000), "trading=09:30"),
            ("closed_ms", Value::from(u32::MAX), "closed=never"),
            ("peg_offset", Value::from(-100), "peg_offset=-0.01"),
            ("quantity", Value::from(100), "quantity=100"),
            ("direction", Value::from("W"), "direction=withdrawal"),
            ("symbol", Value::from("AAPL"), "symbol=AAPL"),
            ("operator", Value::from("a\x1b[2J"), "operator=a\\x1b[2J"),
        ];
        for (name, value, wanted) in cases {
            assert_eq!(field(name, &value, Some(Scale::DEFAULT)), wanted);
        }
    }

    #[test]
    fn prices_and_quantities_follow_the_scale() {
        let coin = Scale::new(2, -5);
        let shib = Scale::new(8, 3);
        for (name, units, scale, wanted) in [
            ("price", 25_000_001, coin, "price=250000.01"),
            ("price", -525, coin, "price=-5.25"),
            ("price", 0x7FFF_FFFF, coin, "price=market"),
            ("price", 2_000_000_000, shib, "price=20.00"),
            ("quantity", 1, coin, "quantity=0.00001"),
            ("price", 1234, shib, "price=0.00001234"),
            ("quantity", 5_000_000, shib, "quantity=5000000000"),
            ("price", 1234, None, "price=1234units"),
        ] {
            assert_eq!(field(name, &Value::from(units), scale), wanted);
        }
    }
}
