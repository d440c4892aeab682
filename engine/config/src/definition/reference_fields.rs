//! Converts between an instrument's reference data and its fields.

use super::instrument_fields::InstrumentFields;
use crate::error::InstrumentError;
use lockstep_record::{Currency, InstrumentName, Isin, ReferenceData, Scale};
use lockstep_runtime::notation::Decimal;

/// Removes a name, a currency or an ISIN. Their own letters are in upper case.
const NONE: &str = "none";

impl InstrumentFields {
    /// `current` with the fields that are set. The error begins with the key.
    pub(super) fn reference_data(&self, current: ReferenceData) -> Result<ReferenceData, InstrumentError> {
        let name = "1 to 32 upper-case letters, digits and -./_:+, beginning with a letter or digit";
        let currency = "1 to 8 upper-case letters or digits";
        let isin = "2 upper-case letters, 9 letters or digits, and the correct check digit (ISO 6166)";
        let base = self.base_currency.as_deref();
        let quote = self.quote_currency.as_deref();
        Ok(ReferenceData {
            scale: self.scale(current.scale)?,
            name: code("name", self.name.as_deref(), InstrumentName::new, name)?.unwrap_or(current.name),
            base_currency: code("base_currency", base, Currency::new, currency)?.unwrap_or(current.base_currency),
            quote_currency: code("quote_currency", quote, Currency::new, currency)?.unwrap_or(current.quote_currency),
            isin: code("isin", self.isin.as_deref(), Isin::new, isin)?.unwrap_or(current.isin),
        })
    }

    fn scale(&self, current: Scale) -> Result<Scale, InstrumentError> {
        let max = Scale::QUANTITY_EXPONENT_MAX;
        let exponent = match (self.quantity_decimals, self.quantity_unit) {
            (None, None) => current.quantity_exponent(),
            (Some(decimals), None) if decimals <= max => -(decimals as i8),
            (Some(decimals), None) => {
                return Err(InstrumentError::QuantityDecimals { decimals, max });
            }
            (None, Some(unit)) => {
                let found = (0..=max as i8).find(|exponent| Decimal::new(1, *exponent) == unit);
                found.ok_or(InstrumentError::QuantityUnit { unit })?
            }
            (Some(_), Some(_)) => {
                return Err(InstrumentError::QuantityUnitAndDecimals);
            }
        };
        let decimals = self.price_decimals.unwrap_or(current.price_decimals());
        let max = Scale::PRICE_DECIMALS_MAX;
        Scale::new(decimals, exponent).ok_or(InstrumentError::PriceDecimals { decimals, max })
    }

    /// Sets the fields of the reference data.
    pub(super) fn with_reference_data(self, data: &ReferenceData) -> Self {
        let text = |code: Option<&str>| Some(code.unwrap_or(NONE).to_owned());
        let exponent = data.scale.quantity_exponent();
        Self {
            name: text(data.name.get()),
            isin: text(data.isin.get()),
            base_currency: text(data.base_currency.get()),
            quote_currency: text(data.quote_currency.get()),
            price_decimals: Some(data.scale.price_decimals()),
            quantity_decimals: (exponent <= 0).then(|| exponent.unsigned_abs()),
            quantity_unit: (exponent > 0).then(|| Decimal::new(1, exponent)),
            ..self
        }
    }
}

/// Parses a field, if it is set. `allowed` describes what `parse` accepts.
fn code<T: Default>(
    key: &'static str,
    text: Option<&str>,
    parse: fn(&[u8]) -> Option<T>,
    allowed: &'static str,
) -> Result<Option<T>, InstrumentError> {
    let read = |text: &str| match text {
        NONE => Ok(T::default()),
        _ => parse(text.as_bytes()).ok_or_else(|| InstrumentError::InvalidCode {
            key,
            text: text.to_owned(),
            allowed,
            none: NONE,
        }),
    };
    text.map(read).transpose()
}
