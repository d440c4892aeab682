//! Chooses the instruments of a load test, and a price and a quantity for each.

use crate::admin::connection::NodeConnection;
use lockstep_admin_api::protocol::{Command, InstrumentDetail, InstrumentView, ShowInstrument};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::Decimal;
use serde::Serialize;

/// More would make the printed command hard to read.
const MARKETS_MAX: usize = 8;
/// An order is worth this many times the instrument's minimum. Without a minimum, it has this many lots.
const SIZE_FACTOR: f64 = 100.0;
/// An instrument without a reference price trades at this many ticks.
const DEFAULT_TICKS: f64 = 10_000.0;

#[derive(Serialize)]
pub struct Market {
    pub symbol: String,
    pub price: Decimal,
    pub quantity: Decimal,
    /// The currencies that its orders need. Empty unless it is funded.
    pub assets: Vec<String>,
}

/// Returns the first instruments that are trading.
pub fn choose(connection: &mut NodeConnection<'_>) -> Result<Vec<Market>, Fatal> {
    let instruments: Vec<InstrumentView> = connection.view(Command::ShowInstruments)?;
    // A comma separates the symbols on the command line.
    let usable = instruments.into_iter().filter(|it| it.state == "trading" && !it.retired && !it.symbol.contains(','));
    let mut markets = Vec::new();
    for InstrumentView { symbol, tick_size, lot_size, .. } in usable.take(MARKETS_MAX) {
        let detail: InstrumentDetail =
            connection.view(Command::ShowInstrument(ShowInstrument { symbol: symbol.clone() }))?;
        let fields = detail.definition.fields;
        let ticks = DEFAULT_TICKS.min(float(detail.price_max) / float(tick_size) / 2.0);
        let price = detail.reference_price.unwrap_or_else(|| times(tick_size, ticks)).trimmed();
        let notional_min = fields.order_notional_min.and_then(|it| it.0);
        let quantity = quantity(price, lot_size, notional_min, detail.quantity_max);
        let currencies = [fields.base_currency, fields.quote_currency].into_iter().flatten();
        let assets = currencies.filter(|_| fields.funded == Some(true)).collect();
        markets.push(Market { symbol, price, quantity, assets });
    }
    Ok(markets)
}

fn quantity(price: Decimal, lot_size: Decimal, notional_min: Option<Decimal>, quantity_max: Decimal) -> Decimal {
    let lots = notional_min.map_or(SIZE_FACTOR, |min| SIZE_FACTOR * float(min) / (float(price) * float(lot_size)));
    times(lot_size, lots.round().min(float(quantity_max) / float(lot_size)))
}

/// `step` times the whole part of `factor`, and at least `step`.
fn times(step: Decimal, factor: f64) -> Decimal {
    let exponent = -step.places().cast_signed();
    let units: i128 = step.to_units(exponent).expect("a decimal has as many places as it prints");
    Decimal::new(units.saturating_mul((factor as i128).max(1)), exponent).trimmed()
}

/// Only the number of ticks or lots is approximate. Prices and quantities stay exact multiples.
fn float(value: Decimal) -> f64 {
    value.to_string().parse().expect("a decimal is a number")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_worth_a_hundred_times_the_minimum_in_whole_lots() {
        for (price, lot_size, notional_min, quantity_max, expected) in [
            ("100000", "0.00001", "1", "1000", "0.001"),
            ("0.03", "0.0001", "0.00001", "10000", "0.0333"),
            ("0.000012", "1000", "1", "1000000000000", "8333000"),
            ("100", "1", "", "1000000", "100"),
            ("100", "10", "", "255", "250"),
            ("100000", "1", "1", "1000", "1"),
        ] {
            let [price, lot_size, quantity_max] = [price, lot_size, quantity_max].map(|it| it.parse().unwrap());
            assert_eq!(quantity(price, lot_size, notional_min.parse().ok(), quantity_max).to_string(), expected);
        }
    }
}
