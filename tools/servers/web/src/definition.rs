//! An instrument's reference data as a Coinbase product, and the one spelling of its numbers.

use lockstep_client::feed::InstrumentBook;
use lockstep_record::Price;
use lockstep_record::codes::collar_action;
use lockstep_runtime::notation::Decimal;
use lockstep_runtime::notation::utc::Utc;
use lockstep_wire::itch::{Collars, ExtendedTerms, InstrumentReference, action_state};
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

    fn notional(self, units: u64) -> Decimal {
        Decimal::new(units.into(), self.price_exponent.saturating_add(self.quantity_exponent))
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

/// What a product's description takes from the market.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Status {
    /// The trading state in ITCH's Stock Trading Action.
    pub state: u8,
    pub is_cancel_only: bool,
    pub is_retired: bool,
    /// At the market's price.
    pub tick_size: u32,
    pub settlement_price: Option<Price>,
    pub collars: Option<Collars>,
}

impl Definition {
    /// The id always has the form BASE-QUOTE, with no other `-`, because Coinbase's clients take a market's currencies
    /// from it. The instrument's id is appended to the base while `is_taken`, and if a contract would look like a spot
    /// pair.
    pub fn new(reference: &InstrumentReference, is_taken: impl Fn(&str) -> bool) -> Self {
        let (mut base, quote) = pair(reference);
        let suffix = format!("_{}", reference.instrument);
        if reference.expires_at != 0 && text(&reference.base_currency).is_some_and(|it| escape(&it) == base) {
            base += &suffix;
        }
        while is_taken(&format!("{base}-{quote}")) {
            base += &suffix;
        }
        Self { id: format!("{base}-{quote}"), reference: *reference }
    }

    /// The tick size that applies to a limit order at this price.
    pub fn tick_size_at(&self, price: i64) -> u32 {
        let mut bands = self.reference.tick_bands.0.iter();
        let band = bands.rfind(|(from, tick)| *tick != 0 && u64::from(*from) <= price.unsigned_abs());
        band.map_or(self.reference.tick_size, |band| band.1)
    }

    /// Whether the instrument in the book has this symbol and scale. ITCH announces a change before the reference data
    /// does.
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

    /// The response of `/products/{id}`.
    pub fn json(&self, status: Status) -> Value {
        let reference = &self.reference;
        let units = self.units();
        let Status { state, is_cancel_only, is_retired, tick_size, settlement_price, collars } = status;
        let [base, quote] = self.currencies();
        let bands = reference.tick_bands.0.iter().take_while(|band| band.1 != 0);
        let bands: Vec<_> = bands.map(|&(from, tick)| [units.price(from), units.price(tick)]).collect();
        let ExtendedTerms { funding, position_max, order_notional_min, .. } = reference.extended;
        let rate = |millionths: u32| Decimal::new(millionths.into(), -6);
        json!({
            "id": self.id,
            "display_name": self.id,
            "base_currency": base,
            "quote_currency": quote,
            "base_increment": units.size(reference.lot_size),
            "quote_increment": units.price(tick_size),
            "status": if is_retired { "delisted" } else { "online" },
            "status_message": "",
            "trading_disabled": is_retired || !(is_cancel_only || matches!(state, action_state::TRADING | action_state::QUOTATION_ONLY)),
            "auction_mode": state == action_state::QUOTATION_ONLY,
            "margin_enabled": false,
            "post_only": false,
            "limit_only": false,
            "cancel_only": is_cancel_only,
            "symbol": text(&reference.stock),
            "instrument_id": reference.instrument,
            "base_max_size": units.size(reference.quantity_max),
            "price_min": units.price(reference.price_min),
            "price_max": units.price(reference.price_max),
            "tick_size": units.price(reference.tick_size),
            "tick_bands": bands,
            "expires_at": (reference.expires_at != 0).then_some(Time(reference.expires_at)),
            "settlement_price": settlement_price.map(|price| units.price(price.0)),
            "price_collar": collars.map(|collars| collar_json(collars, units)),
            "funded": funding.is_some(),
            "maker_fee_rate": funding.map(|it| rate(it.maker_fee)),
            "taker_fee_rate": funding.map(|it| rate(it.taker_fee)),
            "quote_fee_max": funding.filter(|it| it.quote_fee_max != 0).map(|it| rate(it.quote_fee_max)),
            "position_max": (position_max != 0).then(|| units.size(position_max)),
            "min_market_funds": (order_notional_min != 0).then(|| units.notional(order_notional_min)),
        })
    }
}

/// The centre of the dynamic collar is left out, because reference data is not fetched again after a trade.
fn collar_json(collars: Collars, units: Units) -> Value {
    let (low, high) = collars.static_band.unzip();
    let price = |price: Option<i32>| price.map(|price| units.price(price));
    let action = match collars.action {
        collar_action::AUCTION => "auction",
        collar_action::REPRICE => "reprice",
        _ => "reject",
    };
    json!({
        "action": action,
        "reference_price": price(collars.reference_price),
        "low": price(low),
        "high": price(high),
        "dynamic_rate": (collars.dynamic_width != 0).then(|| Decimal::new(collars.dynamic_width.into(), -4)),
        "dynamic_ticks": (collars.dynamic_ticks != 0).then_some(collars.dynamic_ticks),
    })
}

/// An entry of `/currencies`.
pub(crate) fn currency(code: &str) -> Value {
    json!({ "id": code, "name": code, "status": "online", "details": {} })
}

/// The two parts of an id, from the long name or else the symbol.
fn pair(reference: &InstrumentReference) -> (String, String) {
    let name = text(&reference.name).or_else(|| text(&reference.stock)).unwrap_or_default();
    let mut parts: Vec<_> = name.split(['-', '/']).map(escape).collect();
    let [base, quote] = [reference.base_currency, reference.quote_currency].map(|it| text(&it).map(|it| escape(&it)));
    match (&parts[..], base, quote) {
        ([first, second], _, None) => (first.clone(), second.clone()),
        ([only], Some(base), Some(quote)) if *only == format!("{base}{quote}") => (base, quote),
        (_, _, quote) => {
            let quote = quote.unwrap_or_else(|| NO_CURRENCY.to_owned());
            if parts.get(1) == Some(&quote) {
                parts.remove(1);
            }
            (parts.join("_"), quote)
        }
    }
}

/// Clients put an id into a URL's path as it is.
fn escape(part: &str) -> String {
    part.replace(|it: char| !it.is_ascii_alphanumeric() && it != '.', "_")
}

/// `None` if the field is blank.
fn text(padded: &[u8]) -> Option<String> {
    let trimmed = padded.trim_ascii_end();
    (!trimmed.is_empty()).then(|| String::from_utf8_lossy(trimmed).into_owned())
}
