//! The `[notional]` section: the currency of notional limits, and the rates of other currencies.

use crate::definition::{record, trimmed};
use crate::error::DefinitionError;
use crate::values::real::units;
use lockstep_core::{RATE_DECIMALS, RATE_MAX, RATES_MAX, Rates};
use lockstep_record::command::SetRates;
use lockstep_record::{Currency, PartTag};
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const RATE_EXPONENT: i8 = -(RATE_DECIMALS as i8);

/// The currency of notional limits, and the rates of other quote currencies in it. While a notional limit exists, every
/// instrument's `quote_currency` must be this currency or have a rate. The section replaces all rates.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct NotionalConfig {
    /// The currency of `order_notional_max` and `open_notional_max`. An instrument without a `quote_currency` counts
    /// as quoted in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// What one unit of each other currency is worth, such as `{ BTC = "97000", USDT = "1" }`: at most 15 currencies,
    /// with at most 9 decimal places. `lockstep admin set-rate` changes one.
    pub rates: BTreeMap<String, Decimal>,
}

impl From<Rates> for NotionalConfig {
    fn from(rates: Rates) -> Self {
        let real = |rate: u64| Decimal::new(rate.into(), RATE_EXPONENT).trimmed();
        let entry = |(currency, rate): (Currency, u64)| (trimmed(&currency.padded()), real(rate));
        Self { currency: rates.currency().get().map(str::to_owned), rates: rates.iter().map(entry).collect() }
    }
}

impl NotionalConfig {
    /// The record that sets these rates. The error begins with the key.
    pub fn record(&self, operator: &str) -> Result<Vec<u8>, DefinitionError> {
        let own = self.currency.as_deref();
        let own = own.map(|text| currency("notional.currency", text)).transpose()?;
        if own.is_none() && !self.rates.is_empty() {
            return Err(DefinitionError::RatesWithoutCurrency);
        }
        if self.rates.len() > RATES_MAX {
            let count = self.rates.len();
            return Err(DefinitionError::TooManyRates { count, max: RATES_MAX });
        }
        let mut parts = Vec::new();
        for (text, rate) in &self.rates {
            let other = currency("notional.rates", text)?;
            let key = format!("notional.rates.{other}");
            if Some(other) == own {
                return Err(DefinitionError::RateOfOwnCurrency { key });
            }
            let [least, most] = [1, RATE_MAX].map(|units| Decimal::new(units.into(), RATE_EXPONENT).trimmed());
            if !(least..=most).contains(rate) {
                return Err(DefinitionError::RateOutOfRange {
                    key,
                    rate: rate.to_string(),
                    min: least.to_string(),
                    max: most.to_string(),
                });
            }
            let rate: u64 = units(&key, *rate, RATE_EXPONENT)?;
            parts.push((PartTag::RATE, [other.padded(), rate.to_le_bytes()].concat()));
        }
        let currency = own.unwrap_or_default().padded();
        Ok(record(&SetRates { currency }, &parts, operator))
    }
}

fn currency(key: &'static str, text: &str) -> Result<Currency, DefinitionError> {
    let invalid = || DefinitionError::NotCurrency { key, text: text.to_owned() };
    Currency::new(text.as_bytes()).ok_or_else(invalid)
}
