//! Converts between an instrument's funding and its fields, and checks that it can be funded.

use super::instrument::InstrumentDefinition;
use super::instrument_fields::InstrumentFields;
use crate::error::InstrumentError;
use crate::values::units::{FeeRate, Value};
use lockstep_record::{Amount, Currency, Funding};

impl InstrumentDefinition {
    /// Overrides the funding with the fields that are set. The error begins with the key.
    pub(super) fn set_funding(&mut self, fields: &InstrumentFields) -> Result<(), InstrumentError> {
        let is_funded = fields.funded.unwrap_or(self.funding.is_some());
        let rate = |key: &'static str, given: Option<Value<FeeRate>>, current: u32| match given {
            None => Ok(current),
            Some(rate) if rate.get() > Funding::FEE_MAX => Err(InstrumentError::FeeTooHigh {
                key,
                rate: rate.to_string(),
                max: Value::<FeeRate>::from(Funding::FEE_MAX).to_string(),
            }),
            Some(rate) if rate.get() != 0 && !is_funded => {
                Err(InstrumentError::FeeWithoutFunding { key, rate: rate.to_string() })
            }
            Some(rate) => Ok(rate.get()),
        };
        let current = self.funding.unwrap_or_default();
        let funding = Funding {
            maker_fee: rate("maker_fee", fields.maker_fee, current.maker_fee)?,
            taker_fee: rate("taker_fee", fields.taker_fee, current.taker_fee)?,
            quote_fee_max: rate("quote_fee_max", fields.quote_fee_max, current.quote_fee_max)?,
        };
        self.funding = is_funded.then_some(funding);
        Ok(())
    }

    /// Returns whether the instrument is unfunded, is not a contract, and has no `price_min`. On a venue with
    /// funds, that is probably an oversight, unless the operator has said so.
    pub fn is_unfunded_spot(&self) -> bool {
        self.funding.is_none() && self.expires_at.is_none() && self.price_min.is_none()
    }

    /// Returns whether the instrument [is unfunded](Self::is_unfunded_spot), although it has both currencies.
    pub fn is_unfunded_pair(&self) -> bool {
        let data = &self.entry.data;
        self.is_unfunded_spot() && data.base_currency != Currency::NONE && data.quote_currency != Currency::NONE
    }

    /// `None` unless a buyer pays its fee in the quote currency.
    pub(super) fn quote_fee_max(&self) -> Option<u32> {
        self.funding.map(|it| it.quote_fee_max).filter(|rate| *rate != 0)
    }

    /// Checks a funded instrument as the state machine will.
    pub(super) fn check_funding(&self) -> Result<(), InstrumentError> {
        let Some(funding) = self.funding else {
            return Ok(());
        };
        let base = self.entry.data.base_currency;
        let quote = self.entry.data.quote_currency;
        let places = -i32::from(self.scale().notional_exponent());
        if base == Currency::NONE || quote == Currency::NONE {
            return Err(InstrumentError::FundedWithoutCurrencies);
        }
        if base == quote {
            return Err(InstrumentError::FundedSameCurrency { base });
        }
        if self.price_min.is_some() {
            return Err(InstrumentError::FundedPriceMin);
        }
        if self.expires_at.is_some() {
            return Err(InstrumentError::FundedContract);
        }
        if places > Amount::DECIMALS.cast_signed() {
            return Err(InstrumentError::FundedDecimals { places, max: Amount::DECIMALS });
        }
        check_quote_fee(funding, places)
    }
}

/// If buyers pay fees in the quote currency, checks that no fee exceeds `quote_fee_max`, and that the scale allows such
/// fees. `places` is the number of decimal places of price times quantity.
fn check_quote_fee(
    Funding { maker_fee, taker_fee, quote_fee_max }: Funding,
    places: i32,
) -> Result<(), InstrumentError> {
    if quote_fee_max == 0 {
        return Ok(());
    }
    let percent = Value::<FeeRate>::from;
    let (key, highest) = if maker_fee > taker_fee { ("maker_fee", maker_fee) } else { ("taker_fee", taker_fee) };
    let places_max = Funding::QUOTE_FEE_DECIMALS_MAX.cast_signed();
    let max = percent(quote_fee_max).to_string();
    if highest > quote_fee_max {
        return Err(InstrumentError::FeeAboveQuoteFeeMax { max, key, fee: percent(highest).to_string() });
    }
    if places > places_max {
        return Err(InstrumentError::QuoteFeeDecimals { max, places, places_max });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_core::FeatureLimits;

    const NEW: InstrumentDefinition = InstrumentDefinition::new(1, *b"A       ");
    const PAIR: &str = "base_currency = 'BTC'\nquote_currency = 'USD'\nfunded = true\ntaker_fee = '0.1%'";

    fn defined(base: &InstrumentDefinition, text: &str) -> Result<InstrumentDefinition, String> {
        let fields = toml::from_str(text).map_err(|why| why.to_string())?;
        let definition = base.with(&fields).map_err(|why| why.to_string())?;
        definition.check(FeatureLimits::NONE).map(|()| definition).map_err(|why| why.to_string())
    }

    #[test]
    fn fees_are_exact_and_an_omitted_one_is_kept() {
        let pair = defined(&defined(&NEW, PAIR).unwrap(), "maker_fee = '0.0075%'").unwrap();
        assert_eq!(pair.funding, Some(Funding { maker_fee: 75, taker_fee: 1_000, quote_fee_max: 0 }));
        let text = toml::to_string(&pair.fields()).unwrap();
        assert!(text.contains("funded = true\nmaker_fee = \"0.0075%\"\ntaker_fee = \"0.1%\"\n"), "{text}");
        assert_eq!(NEW.with(&pair.fields()), Ok(pair));
        assert_eq!(pair.with(&NEW.fields()), Ok(NEW));
        let in_quote = defined(&pair, "quote_fee_max = '0.1%'").unwrap();
        assert_eq!(in_quote.required_features().len(), pair.required_features().len() + 1);
        assert_eq!((pair.with(&in_quote.fields()), in_quote.with(&pair.fields())), (Ok(in_quote), Ok(pair)));
    }

    #[test]
    fn errors_name_the_key_the_limit_and_the_remedy() {
        let pair = defined(&NEW, PAIR).unwrap();
        for (text, why) in [
            ("maker_fee = '0.00005%'", "0.00005 has more than 4 decimal places"),
            ("maker_fee = '-0.01%'", "-0.01 is negative"),
            ("maker_fee = '0.001'", "is not a percentage"),
            ("maker_fee = 10", "a percentage such as \"0.1%\""),
            ("taker_fee = '10.0001%'", "taker_fee = 10.0001%: must be 0% to 10%"),
            ("funded = false\ntaker_fee = '1%'", "taker_fee = 1%: only a funded instrument has fees"),
            ("quote_fee_max = '0.05%'", "quote_fee_max = 0.05%: taker_fee is 0.1%; lower it"),
            ("quote_fee_max = '1%'\nprice_decimals = 8\nquantity_decimals = 5", "add up to 13, but fees in the quote"),
            ("base_currency = 'none'", "set base_currency and quote_currency"),
            ("base_currency = 'USD'", "are both USD"),
            ("price_min = 0", "remove price_min"),
            ("expires_at = '2099-01-01T00:00:00Z'", "a contract cannot be funded"),
            ("price_decimals = 12\nquantity_decimals = 7", "add up to 19, but an amount has 18 decimal places"),
        ] {
            let error = defined(&pair, text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
