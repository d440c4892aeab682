//! An instrument's reference data as a Coinbase product, and the one spelling of its numbers.

use lockstep_client::feed::InstrumentBook;
use lockstep_runtime::notation::Decimal;
use lockstep_runtime::notation::utc::Utc;
use lockstep_wire::itch::InstrumentReference;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

/// ISO 4217's code for "no currency".
const NO_CURRENCY: &str = "XXX";

/// Converts an instrument's integers to decimals, which always have all the places of its scale.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Units {
    price_exponent: i8,
    quantity_exponent: i8,
}

impl Units {
    pub fn price(self, units: impl Into<i128>) -> Decimal {
        Decimal::new(units.into(), self.price_exponent)
    }

    pub fn size(self, units: impl Into<i128>) -> Decimal {
        Decimal::new(units.into(), self.quantity_exponent)
    }
}

/// ns since the Unix epoch. Serialises as RFC 3339 with microseconds, as Coinbase does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Time(pub u64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let text = Utc(self.0).to_string();
        to.collect_str(&format_args!("{}Z", &text[..text.len() - "789Z".len()]))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Definition {
    pub id: String,
    pub reference: InstrumentReference,
}

impl Definition {
    /// The id is the long name, or else the symbol. Coinbase's clients split an id at `-` and fail without one, so a
    /// name that has none gets the quote currency appended.
    pub fn new(reference: &InstrumentReference) -> Self {
        let name = text(&reference.name).or_else(|| text(&reference.stock));
        let mut id = name.unwrap_or_default();
        if !id.contains('-') {
            id.push('-');
            id += text(&reference.quote_currency).as_deref().unwrap_or(NO_CURRENCY);
        }
        Self { id, reference: *reference }
    }

    /// Whether the instrument in the book has this symbol and scale. ITCH announces a change before the reference data does.
    pub fn describes(&self, instrument: &InstrumentBook) -> bool {
        let units = Units {
            price_exponent: instrument.scale.price_exponent(),
            quantity_exponent: instrument.scale.quantity_exponent(),
        };
        instrument.symbol == self.reference.stock && units == self.units()
    }

    pub fn units(&self) -> Units {
        Units {
            price_exponent: 0i8.saturating_sub_unsigned(self.reference.price_decimals),
            quantity_exponent: self.reference.quantity_exponent,
        }
    }

    /// The base and the quote currency. One that is not stated is the first or second part of the id.
    pub fn currencies(&self) -> [String; 2] {
        let stated = [self.reference.base_currency, self.reference.quote_currency];
        let part = |at: usize| self.id.split('-').nth(at).unwrap_or_default().to_owned();
        [0, 1].map(|at| text(&stated[at]).unwrap_or_else(|| part(at)))
    }

    /// The response of `/products/{id}`. `state` is that of ITCH's Stock Trading Action.
    pub fn json(&self, state: u8) -> Value {
        let (reference, units) = (&self.reference, self.units());
        let is_retired = reference.retired == b'Y';
        let [base, quote] = self.currencies();
        let bands = reference.tick_bands.0.iter().take_while(|band| band.1 != 0);
        let bands: Vec<_> = bands.map(|&(from, tick)| [units.price(from), units.price(tick)]).collect();
        json!({
            "id": self.id,
            "display_name": self.id,
            "base_currency": base,
            "quote_currency": quote,
            "base_increment": units.size(reference.lot_size),
            "quote_increment": units.price(reference.tick_size),
            "status": if is_retired { "delisted" } else { "online" },
            "status_message": "",
            "trading_disabled": is_retired || !matches!(state, b'T' | b'Q'),
            "auction_mode": state == b'Q',
            "margin_enabled": false,
            "post_only": false,
            "limit_only": false,
            "cancel_only": false,
            "symbol": text(&reference.stock),
            "instrument_id": reference.instrument,
            "base_max_size": units.size(reference.quantity_max),
            "price_min": units.price(reference.price_min),
            "price_max": units.price(reference.price_max),
            "tick_bands": bands,
            "expires_at": (reference.expires_at != 0).then_some(Time(reference.expires_at)),
        })
    }
}

/// `None` if the field is blank.
fn text(padded: &[u8]) -> Option<String> {
    let trimmed = padded.trim_ascii_end();
    (!trimmed.is_empty()).then(|| String::from_utf8_lossy(trimmed).into_owned())
}
