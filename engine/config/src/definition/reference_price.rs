//! The keys that say how an instrument's reference price begins and moves: their conversion from and to fields and
//! parts, and their errors.

use super::features::Requirement;
use super::instrument::{InstrumentDefinition, price_units};
use super::instrument_fields::{CollarAction, InstrumentFields};
use super::instrument_limits::limit;
use crate::error::InstrumentError;
use crate::values::real::OrNone;
use crate::values::units::Stored;
use lockstep_core::inspect::{OptionalPrice, ReferenceParameters};
use lockstep_record::PartTag;
use lockstep_runtime::notation::Decimal;

impl InstrumentDefinition {
    /// Overrides the keys that are set. If the scale changes, an omitted one keeps its real value.
    pub(super) fn set_reference(&mut self, fields: &InstrumentFields, before: &Self) -> Result<(), InstrumentError> {
        let scale = self.scale();
        let kept = before.reference_fields(InstrumentFields::default());
        let first_price = match fields.initial_reference_price.or(kept.initial_reference_price).and_then(|it| it.0) {
            Some(price) => {
                let units = price_units::<i32>("initial_reference_price", price, scale.price_exponent())?;
                // `i32::MIN` would be read as "none". The next value stands in for it, and fails the range check.
                OptionalPrice::some(units.max(-i32::MAX).into())
            }
            None => OptionalPrice::NONE,
        };
        let notional_min = fields.reference_notional_min.or(kept.reference_notional_min);
        let drift_max = fields.reference_drift_max.or(kept.reference_drift_max).raw().unwrap_or(0);
        self.reference = ReferenceParameters {
            first_price,
            notional_min: limit("reference_notional_min", notional_min, scale.notional_exponent())?,
            drift_max: u32::try_from(drift_max).unwrap_or(u32::MAX),
        };
        Ok(())
    }

    /// Adds the keys to `fields`.
    pub(super) fn reference_fields(&self, fields: InstrumentFields) -> InstrumentFields {
        let ReferenceParameters { first_price, notional_min, drift_max } = self.reference;
        InstrumentFields {
            initial_reference_price: Some(OrNone(first_price.get().map(|price| self.price(price)))),
            reference_notional_min: Some(OrNone((notional_min != 0).then(|| self.notional(notional_min)))),
            reference_drift_max: Stored::from_raw(drift_max.into()),
            ..fields
        }
    }

    /// The key, the tag and the value of each reference parameter that is set.
    fn used_reference_keys(&self) -> impl Iterator<Item = (&'static str, PartTag, Vec<u8>)> {
        let ReferenceParameters { first_price, notional_min, drift_max } = self.reference;
        let mut used = Vec::new();
        if let Some(price) = first_price.get() {
            let value = (price as i32).to_le_bytes().to_vec();
            used.push(("initial_reference_price", PartTag::INITIAL_REFERENCE_PRICE, value));
        }
        if notional_min != 0 {
            used.push(("reference_notional_min", PartTag::REFERENCE_NOTIONAL_MIN, notional_min.to_le_bytes().to_vec()));
        }
        if drift_max != 0 {
            used.push(("reference_drift_max", PartTag::REFERENCE_DRIFT_MAX, drift_max.to_le_bytes().to_vec()));
        }
        used.into_iter()
    }

    pub(super) fn reference_parts(&self) -> impl Iterator<Item = (PartTag, Vec<u8>)> {
        self.used_reference_keys().map(|(_, tag, value)| (tag, value))
    }

    /// The features that the price band's settings require, once for each key that needs them.
    pub(super) fn band_requirements(&self) -> Vec<Requirement> {
        let reprices = self.parameters.collar_action == CollarAction::Reprice as u8;
        let keys = self.used_reference_keys().map(|(key, ..)| key);
        keys.chain(reprices.then_some("collar_action = \"reprice\"")).flat_map(Requirement::corrections_0_4).collect()
    }

    /// Checks the keys as the state machine will, and that the first price is one at which an order could trade.
    pub(super) fn check_reference(&self) -> Result<(), InstrumentError> {
        if !self.reference.is_legal() {
            let value = Decimal::new(self.reference.drift_max.into(), -2).trimmed();
            return Err(InstrumentError::DriftMax { value });
        }
        if self.price_min.is_some() && self.reference.needs_positive_prices() {
            return Err(InstrumentError::ReferenceWithPriceMin);
        }
        if let Some(price) = self.reference.first_price.get() {
            self.check_range("initial_reference_price", price)?;
        }
        Ok(())
    }

    /// Checks that an order could trade at a price, which is in the instrument's units. The error names `key`.
    pub fn check_range(&self, key: &'static str, price: i64) -> Result<(), InstrumentError> {
        let min = self.price_min.map_or(i64::from(self.tick_size), i64::from);
        let max = self.price_ceiling().min(self.entry.limits.highest_price());
        if (min..=max).contains(&price) {
            return Ok(());
        }
        let [value, min, max] = [price, min, max].map(|units| self.price(units));
        Err(InstrumentError::ReferencePrice { key, value, min, max })
    }
}
