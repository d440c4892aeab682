//! Moves the random flow to instruments with other scales and currencies, and to quantities near 2^31.

use super::flow::Step;
use super::*;

/// The units of one stream.
#[derive(Clone, Copy, Debug)]
pub struct Scaling {
    /// Price decimals and quantity exponent of the instruments with odd and even ids. The former are quoted in USD, the
    /// latter in EUR.
    scales: [(u8, i8); 2],
    /// Multiplies the quantities of all requests.
    factor: u32,
}

/// Their real values are near those of the default flow, so that its limits and features still have an effect.
pub const SCALINGS: [Scaling; 4] = [
    Scaling { scales: [(4, 0), (3, -1)], factor: 1 },
    Scaling { scales: [(5, 1), (4, 0)], factor: 1 },
    // The flow's largest quantities are just above and below 2^31.
    Scaling { scales: [(4, -6), (3, -7)], factor: 3_600_000 },
    Scaling { scales: [(4, -7), (4, -8)], factor: 35_791_390 },
];

pub fn with_scale(definition: Command, (price_decimals, quantity_exponent): (u8, i8)) -> Command {
    definition.option(PartTag::SCALE, [price_decimals, quantity_exponent as u8])
}

/// Rates are in 10^-9.
pub fn set_rates(currency: &str, rates: &[(&str, u64)]) -> Command {
    let padded = |code: &str| <[u8; 8]>::try_from(format!("{code:8}").as_bytes()).unwrap();
    let currency = padded(currency);
    rates.iter().fold(operator(SetRates { currency }), |command, (other, rate)| {
        command.option(PartTag::RATE, [padded(other), rate.to_le_bytes()].concat())
    })
}

impl Scaling {
    /// The command for a venue with these units. A definition that has a scale stays.
    pub fn apply(&self, command: &Command) -> Command {
        let mut command = command.clone();
        let times = |quantity: &mut u32| *quantity = quantity.saturating_mul(self.factor);
        let tags = [PartTag::MIN_QUANTITY, PartTag::MAX_FLOOR, PartTag::RANDOM_RESERVES];
        for (tag, _, value) in &mut command.parts {
            if tags.contains(&PartTag(*tag))
                && let Ok(mut quantity) = value[..].try_into().map(u32::from_le_bytes)
            {
                times(&mut quantity);
                *value = quantity.to_le_bytes().to_vec();
            }
        }
        let has_scale = command.parts.iter().any(|part| part.0 == PartTag::SCALE.0);
        match &mut command.request {
            Request::EnterOrder(EnterOrder { quantity, .. })
            | Request::ReplaceOrder(ReplaceOrder { quantity, .. })
            | Request::CancelOrder(CancelOrder { quantity, .. })
            | Request::ModifyOrder(ModifyOrder { quantity, .. }) => times(quantity),
            Request::DefineInstrument(body) if !has_scale => {
                let at = usize::from(body.instrument.is_multiple_of(2));
                return with_scale(command, self.scales[at]).option(PartTag::QUOTE_CURRENCY, ["USD", "EUR"][at]);
            }
            _ => {}
        }
        command
    }
}

impl Step {
    /// A command about limits, rates or scales, which a scaled stream sends in addition to its steps.
    pub fn about_units(&self) -> Command {
        let rate = 300_000_000 + u64::from(self.variation_value) / 2;
        let exponent = [[0, 0, 1, -1, -1, -2, -9, 10][usize::from(self.side)] as u8];
        match self.quantity % 20 {
            0..=3 => set_rates("USD", &[("EUR", rate)]),
            4 => set_rates("USD", &[("CHF", 1), ("EUR", rate)]),
            5 => set_rates("EUR", &[("USD", rate)]),
            6 => set_rates("USD", &[("EUR", 0), ("USD", 1), ("CHF", 1)][usize::from(self.side % 4)..]),
            7 => {
                let symbol = [b"AAAA    ", b"CCCC    "][usize::from(self.side % 2)];
                let definition = define_instrument(1 + 2 * u32::from(self.side % 2), symbol, 100, 1);
                let currency = ["USD", "JPY"][usize::from(self.price % 2)];
                with_scale(definition, ([2, 4, 13][usize::from(self.price % 3)], -2))
                    .option(PartTag::QUOTE_CURRENCY, currency)
            }
            8 => define_instrument(1, b"AAAA    ", 100, 1)
                .option(PartTag::ORDER_QUANTITY_MAX, (self.variation_value >> self.price).to_le_bytes()),
            9..=10 => self.protection(u32::from(self.session) + 1).option(PartTag::QUANTITY_EXPONENT, exponent),
            11..=12 => self.limits().option(PartTag::QUANTITY_EXPONENT, exponent),
            _ => self.limits(),
        }
    }
}
