//! Converts an order's decimals into an instrument's units, or refuses them. Nothing is rounded.

use lockstep_record::ouch::flag;
use lockstep_record::{Price, Scale};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::{Decimal, escaped};
use lockstep_wire::ouch::outbound::TradingTerms;

/// An instrument's terms, as the venue sent them.
pub struct Terms {
    message: TradingTerms,
    scale: Scale,
}

impl Terms {
    /// `None` if the scale is not valid.
    pub fn new(message: TradingTerms) -> Option<Self> {
        let scale = Scale::from_bytes(message.scale)?;
        Some(Self { message, scale })
    }

    pub fn symbol(&self) -> [u8; 8] {
        self.message.symbol
    }

    pub fn scale(&self) -> Scale {
        self.scale
    }

    /// The symbol as text that is safe for a terminal.
    pub fn symbol_text(&self) -> String {
        escaped(String::from_utf8_lossy(&self.message.symbol).trim_end()).into_owned()
    }

    pub fn cancels_on_disconnect(&self) -> bool {
        self.message.cancel_on_disconnect == flag::YES
    }

    pub fn price(&self, price: Price) -> Decimal {
        Decimal::price(price.0, self.scale).short()
    }

    pub fn quantity(&self, units: u32) -> Decimal {
        Decimal::quantity(units, self.scale).trimmed()
    }

    /// A limit price. It is never one of the values that mean a market order.
    pub fn price_units(&self, price: Decimal) -> Result<Price, Fatal> {
        let TradingTerms { tick_size, price_min, price_max, .. } = self.message;
        let units = price.to_price(self.scale).ok().map(Price).filter(|units| {
            (price_min..=price_max).contains(units)
                && units.0.checked_rem(tick_size.into()) == Some(0)
                && !units.means_market(self.scale)
        });
        let limits = [Price(tick_size.into()), price_min, price_max].map(|it| self.price(it));
        units.ok_or_else(|| self.invalid("price", price, limits))
    }

    pub fn quantity_units(&self, quantity: Decimal) -> Result<u32, Fatal> {
        let TradingTerms { lot_size, quantity_max, .. } = self.message;
        let units = quantity.to_quantity::<u32>(self.scale).ok();
        let units = units.filter(|units| (1..=quantity_max).contains(units) && units.is_multiple_of(lot_size));
        let limits = [lot_size, lot_size, quantity_max].map(|it| self.quantity(it));
        units.ok_or_else(|| self.invalid("quantity", quantity, limits))
    }

    fn invalid(&self, field: &str, value: Decimal, [step, min, max]: [Decimal; 3]) -> Fatal {
        let symbol = self.symbol_text();
        let message =
            format!("{field} {value} is not valid for {symbol}: use a multiple of {step} from {min} to {max}");
        Fatal::new(ExitCode::Usage, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_converted_exactly_or_refused() {
        // No venue sends this maximum, which is above the values of a market order.
        let terms = Terms::new(TradingTerms {
            timestamp: 0,
            symbol: *b"POWER   ",
            scale: Scale::new(4, -1).unwrap().to_bytes(),
            tick_size: 500,
            lot_size: 2,
            price_min: Price(-50_000),
            price_max: Price(1 << 40),
            quantity_max: 100,
            cancel_on_disconnect: b'N',
        });
        let terms = terms.unwrap();
        let price = |text: &str| terms.price_units(text.parse().unwrap()).ok().map(|it| it.0);
        assert_eq!(["-5", "0", "0.050"].map(price), [-50_000, 0, 500].map(Some));
        for refused in ["-5.05", "0.01", "0.05001", "200000", "99999999999999999999"] {
            assert_eq!(price(refused), None, "{refused}");
        }
        let quantity = |text: &str| terms.quantity_units(text.parse().unwrap());
        assert_eq!(quantity("10").unwrap(), 100);
        for refused in ["0", "-0.2", "0.1", "0.25", "10.2"] {
            let expected = format!("quantity {refused} is not valid for POWER: use a multiple of 0.2 from 0.2 to 10");
            assert_eq!(quantity(refused).unwrap_err().message, expected);
        }
    }
}
