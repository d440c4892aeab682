//! The limits in an instrument's definition: their conversion from and to fields and parts, and their errors.

use super::features::Requirement;
use super::instrument::InstrumentDefinition;
use super::instrument_fields::InstrumentFields;
use crate::error::InstrumentError;
use crate::values::real::{OrNone, units};
use lockstep_core::InstrumentLimits;
use lockstep_record::PartTag;
use lockstep_runtime::notation::Decimal;

impl InstrumentDefinition {
    /// If the scale changes, an omitted limit keeps its real value.
    pub(super) fn set_limits(&mut self, fields: &InstrumentFields, before: &Self) -> Result<(), InstrumentError> {
        let scale = self.scale();
        let kept = before.limit_fields(InstrumentFields::default());
        self.entry.limits = InstrumentLimits {
            price_max: limit("price_max", fields.price_max.or(kept.price_max), scale.price_exponent())?,
            position_max: limit("position_max", fields.position_max.or(kept.position_max), scale.quantity_exponent())?,
            order_notional_min: limit(
                "order_notional_min",
                fields.order_notional_min.or(kept.order_notional_min),
                scale.notional_exponent(),
            )?,
        };
        Ok(())
    }

    /// Adds the limits to `fields`.
    pub(super) fn limit_fields(&self, fields: InstrumentFields) -> InstrumentFields {
        let InstrumentLimits { price_max, position_max, order_notional_min } = self.entry.limits;
        let field = |value: Decimal| Some(OrNone(Some(value).filter(|value| !value.is_zero())));
        InstrumentFields {
            price_max: field(self.price(price_max)),
            position_max: field(self.quantity(position_max)),
            order_notional_min: field(self.notional(order_notional_min)),
            ..fields
        }
    }

    pub(super) fn notional(&self, units: u64) -> Decimal {
        Decimal::notional(units, self.scale()).trimmed()
    }

    /// The key, the tag and the value of each limit that is set.
    fn used_limits(&self) -> impl Iterator<Item = (&'static str, PartTag, Vec<u8>)> {
        let InstrumentLimits { price_max, position_max, order_notional_min } = self.entry.limits;
        let all = [
            ("price_max", PartTag::PRICE_MAX, price_max.to_le_bytes().to_vec()),
            ("position_max", PartTag::POSITION_MAX, position_max.to_le_bytes().to_vec()),
            ("order_notional_min", PartTag::ORDER_NOTIONAL_MIN, order_notional_min.to_le_bytes().to_vec()),
        ];
        all.into_iter().filter(|(_, _, value)| value.iter().any(|byte| *byte != 0))
    }

    pub(super) fn limit_parts(&self) -> impl Iterator<Item = (PartTag, Vec<u8>)> {
        self.used_limits().map(|(_, tag, value)| (tag, value))
    }

    pub(super) fn limits_requirement(&self) -> Option<Requirement> {
        self.used_limits().next().map(|(key, ..)| Requirement::new(key, "instrument_limits"))
    }

    /// Checks the limits as the state machine will, and that they leave a valid order. The tick size must be valid.
    pub(super) fn check_limits(&self) -> Result<(), InstrumentError> {
        let InstrumentLimits { price_max, position_max, order_notional_min } = self.entry.limits;
        let tick_size = self.tick_size;
        let ceiling = self.price_ceiling();
        if price_max != 0 && (i64::from(price_max) > ceiling || !price_max.is_multiple_of(tick_size)) {
            let value = self.price(price_max);
            let step = self.price(tick_size);
            let ceiling = self.price(ceiling);
            return Err(InstrumentError::PriceMax { value, step, ceiling });
        }
        if (1..self.lot_size.into()).contains(&position_max) {
            let value = self.quantity(position_max);
            let lot_size = self.quantity(self.lot_size);
            return Err(InstrumentError::PositionMax { value, lot_size });
        }
        if order_notional_min == 0 {
            return Ok(());
        }
        let value = self.notional(order_notional_min);
        if self.price_min.is_some() {
            return Err(InstrumentError::NotionalMinWithPriceMin { value });
        }
        let price = ceiling.min(self.entry.limits.highest_price()).unsigned_abs();
        let largest = price * u64::from(self.entry.quantity_max);
        if order_notional_min > largest {
            return Err(InstrumentError::NotionalMinTooHigh { value, max: self.notional(largest) });
        }
        Ok(())
    }
}

/// A limit in units of 10^`exponent`; 0 = none.
pub(super) fn limit<T: TryFrom<i128> + Default>(
    key: &str,
    value: Option<OrNone>,
    exponent: i8,
) -> Result<T, InstrumentError> {
    match value.and_then(|value| value.0) {
        None => Ok(T::default()),
        // Someone who writes 0 may mean that nothing is allowed.
        Some(value) if value.is_zero() => Err(InstrumentError::ZeroLimit { key: key.to_owned() }),
        Some(value) => Ok(units(key, value, exponent)?),
    }
}
