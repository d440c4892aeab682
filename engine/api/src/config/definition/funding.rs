//! Converts between an instrument's funding and its fields, and checks that it can be funded.

use super::instrument::InstrumentDefinition;
use super::instrument_fields::InstrumentFields;
use crate::config::units::{FeeRate, Value};
use lockstep_record::{Amount, Currency, Funding};

impl InstrumentDefinition {
    /// Overrides the funding with the fields that are set. The error begins with the key.
    pub(super) fn set_funding(&mut self, fields: &InstrumentFields) -> Result<(), String> {
        let is_funded = fields.funded.unwrap_or(self.funding.is_some());
        let rate = |key: &str, given: Option<Value<FeeRate>>, current: u32| match given {
            None => Ok(current),
            Some(rate) if rate.get() > Funding::FEE_MAX => {
                Err(format!("{key} = {rate}: must be 0% to {}", Value::<FeeRate>::from(Funding::FEE_MAX)))
            }
            Some(rate) if rate.get() != 0 && !is_funded => {
                Err(format!("{key} = {rate}: only a funded instrument has fees; set funded = true, or remove the fee"))
            }
            Some(rate) => Ok(rate.get()),
        };
        let current = self.funding.unwrap_or_default();
        let funding = Funding {
            maker_fee: rate("maker_fee", fields.maker_fee, current.maker_fee)?,
            taker_fee: rate("taker_fee", fields.taker_fee, current.taker_fee)?,
        };
        self.funding = is_funded.then_some(funding);
        Ok(())
    }

    /// Checks a funded instrument as the state machine will.
    pub(super) fn check_funding(&self) -> Result<(), String> {
        if self.funding.is_none() {
            return Ok(());
        }
        let (base, quote) = (self.entry.data.base_currency, self.entry.data.quote_currency);
        let places = -i32::from(self.scale().notional_exponent());
        let why = if base == Currency::NONE || quote == Currency::NONE {
            "set base_currency and quote_currency, the assets that a trade exchanges".to_owned()
        } else if base == quote {
            format!("base_currency and quote_currency are both {base}, and must differ")
        } else if self.price_min.is_some() {
            "a funded instrument has only positive prices; remove price_min".to_owned()
        } else if self.expires_at.is_some() {
            "a contract cannot be funded, because there is no margin; remove expires_at or funded".to_owned()
        } else if places > Amount::DECIMALS.cast_signed() {
            format!(
                "price_decimals and quantity_decimals add up to {places}, but an amount has {} decimal places; lower one of them",
                Amount::DECIMALS
            )
        } else {
            return Ok(());
        };
        Err(format!("funded = true: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_core::FeatureLimits;

    const NEW: InstrumentDefinition = InstrumentDefinition::new(1, *b"A       ");
    const PAIR: &str = "base_currency = 'BTC'\nquote_currency = 'USD'\nfunded = true\ntaker_fee = '0.1%'";

    fn defined(base: &InstrumentDefinition, text: &str) -> Result<InstrumentDefinition, String> {
        let definition = base.with(&toml::from_str(text).map_err(|why| why.to_string())?)?;
        definition.check(FeatureLimits::NONE).map(|()| definition)
    }

    #[test]
    fn fees_are_exact_and_an_omitted_one_is_kept() {
        let pair = defined(&defined(&NEW, PAIR).unwrap(), "maker_fee = '0.0075%'").unwrap();
        assert_eq!(pair.funding, Some(Funding { maker_fee: 75, taker_fee: 1_000 }));
        let text = toml::to_string(&pair.fields()).unwrap();
        assert!(text.contains("funded = true\nmaker_fee = \"0.0075%\"\ntaker_fee = \"0.1%\"\n"), "{text}");
        assert_eq!(NEW.with(&pair.fields()), Ok(pair));
        assert_eq!(pair.with(&NEW.fields()), Ok(NEW));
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
