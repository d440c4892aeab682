//! An instrument's definition as the state stores it, and its conversion from and to fields and records.

use super::expiry::Expiry;
use super::features::Requirement;
use super::instrument_fields::{AllocationMethod, InstrumentFields, TickBand};
use super::record::record;
use super::text::trimmed;
use crate::error::InstrumentError;
use crate::values::real::{OrNone, units};
use lockstep_core::inspect::{Allocation, AuctionParameters, ReferenceParameters};
use lockstep_core::{DirectoryEntry, FeatureLimits, PRICE_CEILING, QUANTITY_CEILING, StateMachine, TICK_BANDS_MAX};
use lockstep_record::Scale;
use lockstep_record::command::DefineInstrument;
use lockstep_record::{Funding, InstrumentId, PartTag, Quantity, Timestamp};
use lockstep_runtime::notation::{Decimal, escaped};

/// A complete definition. It is `Copy`, so that the engine's thread can read it without allocating.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InstrumentDefinition {
    pub id: u32,
    pub symbol: [u8; 8],
    /// Its scale gives the units of all prices and quantities here.
    pub entry: DirectoryEntry,
    pub tick_size: u32,
    /// `None`: only positive prices are valid.
    pub price_min: Option<i32>,
    pub lot_size: Quantity,
    /// Ascending by price, followed by the unused slots.
    pub tick_bands: [Option<lockstep_core::TickBand>; TICK_BANDS_MAX],
    pub allocation: Allocation,
    pub parameters: AuctionParameters,
    pub reference: ReferenceParameters,
    /// `None` if it is not funded.
    pub funding: Option<Funding>,
    /// `None` if it is not a contract.
    pub expires_at: Option<Timestamp>,
}

impl InstrumentDefinition {
    /// A new instrument with default values.
    pub const fn new(id: u32, symbol: [u8; 8]) -> Self {
        Self {
            id,
            symbol,
            entry: DirectoryEntry::DEFAULT,
            tick_size: default_tick_size(Scale::DEFAULT),
            price_min: None,
            lot_size: Quantity(1),
            tick_bands: [None; TICK_BANDS_MAX],
            allocation: Allocation::PriceTime,
            parameters: AuctionParameters::NONE,
            reference: ReferenceParameters::NONE,
            funding: None,
            expires_at: None,
        }
    }

    /// Reads the definition from the state.
    pub fn of(machine: &StateMachine, id: u32) -> Option<Self> {
        let id = InstrumentId(id);
        let instrument = machine.instrument(id)?;
        let mut bands = machine.tick_bands(id).iter().copied();
        Some(Self {
            id: id.0,
            symbol: instrument.symbol,
            entry: machine.directory_entry(id)?,
            tick_size: instrument.tick_size,
            price_min: instrument.price_min,
            lot_size: instrument.lot_size,
            tick_bands: std::array::from_fn(|_| bands.next()),
            allocation: instrument.allocation,
            parameters: machine.auction_parameters(id)?,
            reference: machine.reference_parameters(id)?,
            funding: machine.funding(id),
            expires_at: instrument.expires_at,
        })
    }

    /// Overrides the fields that are set. Fails if no record can express them, whatever the current definition is; the
    /// state machine checks their ranges.
    pub fn with(mut self, fields: &InstrumentFields) -> Result<Self, InstrumentError> {
        let before = self;
        self.entry.data = fields.reference_data(before.entry.data)?;
        self.set_prices(fields, &before)?;
        self.set_quantities(fields, &before)?;
        if self.scale() == before.scale() && self.tick_size != 0 {
            // An omitted collar in ticks keeps its real width. Otherwise a finer tick would narrow it unnoticed.
            for ticks in [&mut self.parameters.static_collar_ticks, &mut self.parameters.dynamic_collar_ticks] {
                let width = u64::from(*ticks) * u64::from(before.tick_size);
                *ticks = u32::try_from(width.div_ceil(self.tick_size.into())).unwrap_or(u32::MAX);
            }
        }
        self.set_limits(fields, &before)?;
        self.set_reference(fields, &before)?;
        self.set_funding(fields)?;
        self.expires_at = fields.expires_at.map_or(self.expires_at, |it| it.0);
        for (tag, raw) in fields.part_values() {
            let parameters = self.parameters.with(tag, raw);
            self.parameters = parameters.ok_or(InstrumentError::PartOverflow { tag: tag.0, raw })?;
        }
        Ok(self)
    }

    /// The features without which the venue cannot take this definition.
    pub fn required_features(&self) -> Vec<Requirement> {
        let mut required = Vec::new();
        if self.funding.is_some() {
            required.push(Requirement::new("funded", "funds"));
        }
        if self.quote_fee_max().is_some() {
            required.push(Requirement::new("quote_fee_max", "corrections_0_3"));
        }
        required.extend(self.limits_requirement());
        required.extend(self.band_requirements());
        required
    }

    pub fn scale(&self) -> Scale {
        self.entry.data.scale
    }

    pub(super) fn price(&self, units: impl Into<i128>) -> Decimal {
        Decimal::price(units, self.scale()).short()
    }

    pub(super) fn quantity(&self, units: impl Into<i128>) -> Decimal {
        Decimal::quantity(units, self.scale()).trimmed()
    }

    /// If the scale changes, an omitted field keeps its real value, unless that was the old scale's default.
    fn set_prices(&mut self, fields: &InstrumentFields, before: &Self) -> Result<(), InstrumentError> {
        let scale = self.scale();
        let kept = before.fields();
        let exponent = scale.price_exponent();
        let is_chosen = before.tick_size != default_tick_size(before.scale());
        self.tick_size = match fields.tick_size.or(kept.tick_size.filter(|_| is_chosen)) {
            Some(size) => price_units("tick_size", size, exponent)?,
            None => default_tick_size(scale),
        };
        let price_min = fields.price_min.or(kept.price_min).and_then(|it| it.0);
        self.price_min = price_min.map(|it| price_units("price_min", it, exponent)).transpose()?;
        let bands = fields.tick_bands.clone().or(kept.tick_bands).unwrap_or_default();
        let is_empty = |band: &TickBand| band.from_price.is_zero() && band.tick_size.is_zero();
        if bands.len() > TICK_BANDS_MAX || bands.iter().any(is_empty) {
            return Err(InstrumentError::TickBandCount { max: TICK_BANDS_MAX });
        }
        self.tick_bands = [None; TICK_BANDS_MAX];
        for (slot, band) in self.tick_bands.iter_mut().zip(bands) {
            *slot = Some(lockstep_core::TickBand {
                from_price: price_units("tick_bands", band.from_price, exponent)?,
                tick_size: price_units("tick_bands", band.tick_size, exponent)?,
            });
        }
        Ok(())
    }

    /// Like [`Self::set_prices`].
    fn set_quantities(&mut self, fields: &InstrumentFields, before: &Self) -> Result<(), InstrumentError> {
        let exponent = self.scale().quantity_exponent();
        let kept = before.fields();
        let convert = |key, value: Option<Decimal>, default: u32| {
            let converted = value.map_or(Ok(default), |value| units(key, value, exponent));
            converted.map_err(|why| InstrumentError::QuantityUnits { why })
        };
        let lot_size = fields.lot_size.or(kept.lot_size.filter(|_| before.lot_size != Quantity(1)));
        let is_chosen = before.entry.quantity_max != DirectoryEntry::new(before.entry.data).quantity_max;
        let most = fields.order_quantity_max.or(kept.order_quantity_max.filter(|_| is_chosen));
        let default = DirectoryEntry::new(self.entry.data).quantity_max;
        self.lot_size = Quantity(convert("lot_size", lot_size, 1)?);
        self.entry.quantity_max = Quantity(convert("order_quantity_max", most, default.0)?);
        let source = if fields.allocation.is_some() { fields } else { &kept };
        let minimum = convert("allocation_minimum", source.allocation_minimum, 0)?;
        let is_orphaned =
            fields.allocation.is_none() && (fields.allocation_minimum.is_some() || fields.top_share.is_some());
        let method = source.allocation.filter(|_| !is_orphaned);
        let allocation =
            method.and_then(|it| Allocation::of(it as u8, Quantity(minimum), source.top_share.unwrap_or(0)));
        self.allocation = allocation.ok_or(InstrumentError::Allocation)?;
        Ok(())
    }

    /// The upper end of the range that its scale and `price_min` allow, in units.
    pub(super) fn price_ceiling(&self) -> i64 {
        let origin = self.price_min.map_or(0, |price| i64::from(price) - i64::from(self.tick_size));
        origin + PRICE_CEILING.cast_signed()
    }

    /// The highest price and the largest quantity of an order under these limits, on the instrument's grid.
    pub fn range(&self, limits: FeatureLimits) -> (Decimal, Decimal) {
        let tick_size = i64::from(self.tick_size.max(1));
        let ceiling = self.price_ceiling().min(self.entry.limits.highest_price());
        let mut price = ceiling.min(limits.price_max(self.scale()).cast_signed());
        let mut step = tick_size;
        for band in self.tick_bands.iter().rev().flatten() {
            let from_price = i64::from(band.from_price);
            let size = i64::from(band.tick_size.max(1));
            if price - price % size >= from_price {
                step = size;
                break;
            }
            price = price.min(from_price - 1);
        }
        let quantity = limits.quantity_max(&self.entry).0;
        (self.price(price - price % step), self.quantity(quantity - quantity % self.lot_size.0.max(1)))
    }

    /// Checks a settlement price, in units. It may be 0, between two ticks, or above the feature `price_max`, which
    /// limits only orders. The `price_max` in the definition limits it, and also rules out `force`, which lifts the
    /// floor.
    pub fn check_settlement_price(&self, price: i64, force: bool) -> Result<(), InstrumentError> {
        let is_bounded = self.entry.limits.price_max != 0;
        let min = if force && !is_bounded { -PRICE_CEILING.cast_signed() } else { self.price_min.map_or(0, i64::from) };
        let max = self.price_ceiling().min(self.entry.limits.highest_price());
        if (min..=max).contains(&price) {
            return Ok(());
        }
        let remedy = if price < min && !force && !is_bounded { "; --force allows a lower one" } else { "" };
        let [price, min, max] = [price, min, max].map(|units| self.price(units));
        Err(InstrumentError::SettlementPrice { price, min, max: max.to_string(), remedy })
    }

    /// Checks that a price, in units, is a multiple of the smallest tick.
    pub fn check_tick(&self, price: i64) -> Result<(), InstrumentError> {
        if price.unsigned_abs().is_multiple_of(self.tick_size.into()) {
            return Ok(());
        }
        let price = self.price(price);
        let tick_size = self.price(self.tick_size);
        Err(InstrumentError::OffTick { price, tick_size })
    }

    /// One line about [`Self::range`], for the operator who defines the instrument.
    pub fn range_text(&self, limits: FeatureLimits) -> String {
        let (price_max, quantity_max) = self.range(limits);
        let price_min = self.price(self.price_min.map_or(i64::from(self.tick_size), i64::from));
        let symbol = trimmed(&self.symbol);
        let lot_size = self.quantity(self.lot_size);
        let name = self.entry.data.name.get().map_or_else(String::new, |name| format!(" ({name})"));
        format!(
            "{}{name} can carry prices from {price_min} to {price_max} and quantities from {lot_size} to {quantity_max}",
            escaped(&symbol)
        )
    }

    /// All fields. Applied to any definition, they produce this one, apart from id and symbol.
    pub fn fields(&self) -> InstrumentFields {
        let (method, allocation_minimum, top_share) = match self.allocation {
            Allocation::PriceTime => (AllocationMethod::PriceTime, None, None),
            Allocation::ProRata { minimum } => (AllocationMethod::ProRata, Some(self.quantity(minimum)), None),
            Allocation::TopShare { percent } => (AllocationMethod::TopShare, None, Some(percent)),
        };
        let fields = InstrumentFields {
            tick_size: Some(self.price(self.tick_size)),
            price_min: Some(OrNone(self.price_min.map(|price| self.price(price)))),
            lot_size: Some(self.quantity(self.lot_size)),
            order_quantity_max: Some(self.quantity(self.entry.quantity_max)),
            tick_bands: Some(self.used_bands().collect()),
            allocation: Some(method),
            allocation_minimum,
            top_share,
            expires_at: Some(Expiry(self.expires_at)),
            funded: Some(self.funding.is_some()),
            maker_fee: self.funding.map(|it| it.maker_fee.into()),
            taker_fee: self.funding.map(|it| it.taker_fee.into()),
            quote_fee_max: self.funding.map(|it| it.quote_fee_max.into()),
            ..InstrumentFields::from_parts(|tag| self.parameters.get(tag)).with_reference_data(&self.entry.data)
        };
        self.reference_fields(self.limit_fields(fields))
    }

    /// Checks the values as the state machine will. The error begins with the key, and names its value and its limit.
    pub fn check(&self, limits: FeatureLimits) -> Result<(), InstrumentError> {
        let tick_size = self.tick_size;
        let unit = self.price(1);
        let tick_size_max = limits.tick_size_max(self.scale());
        if !(1..=tick_size_max).contains(&tick_size) {
            let value = self.price(tick_size);
            let max = self.price(tick_size_max);
            return Err(InstrumentError::TickSize { value, min: unit, max });
        }
        for (key, value, max, limit) in [
            ("order_quantity_max", self.entry.quantity_max.0, QUANTITY_CEILING, "fewer quantity_decimals allow more"),
            (
                "lot_size",
                self.lot_size.0,
                limits.quantity_max(&self.entry).0,
                "order_quantity_max and the feature quantity_max",
            ),
        ] {
            if !(1..=max).contains(&value) {
                let [value, min, max] = [value, 1, max].map(|units| self.quantity(units));
                return Err(InstrumentError::Quantity {
                    key,
                    value: value.to_string(),
                    min: min.to_string(),
                    max: max.to_string(),
                    limit,
                });
            }
        }
        if let Some(price_min) = self.price_min.map(i64::from) {
            let step = i64::from(tick_size);
            let lowest = (step - PRICE_CEILING.cast_signed()) / step * step;
            if !(lowest..=0).contains(&price_min) || price_min % step != 0 {
                let [value, lowest, step, width] =
                    [price_min, lowest, step, PRICE_CEILING.cast_signed()].map(|units| self.price(units));
                return Err(InstrumentError::PriceMin {
                    value: value.to_string(),
                    lowest: lowest.to_string(),
                    step: step.to_string(),
                    width: width.to_string(),
                });
            }
            if self.parameters.has_percent_collar() {
                return Err(InstrumentError::PercentCollarWithPriceMin);
            }
        }
        let bands = self.tick_bands.iter().flatten();
        let is_legal = |band: &lockstep_core::TickBand| {
            band.tick_size != 0
                && band.tick_size.is_multiple_of(tick_size)
                && (1..=PRICE_CEILING).contains(&band.from_price.into())
        };
        let prices = bands.clone().map(|band| band.from_price);
        if !prices.is_sorted_by(|a, b| a < b) || !bands.clone().all(is_legal) {
            return Err(InstrumentError::TickBands {
                min: unit,
                max: self.price(PRICE_CEILING),
                step: self.price(tick_size),
            });
        }
        self.check_limits()?;
        self.check_reference()?;
        self.check_funding()?;
        self.check_parameters()
    }

    /// Checks the rules as the state machine will. The error quotes the documentation of the field, which has its
    /// range.
    fn check_parameters(&self) -> Result<(), InstrumentError> {
        if self.parameters.is_legal() {
            return Ok(());
        }
        let out_of_range = AuctionParameters::tags().find_map(|tag| {
            let raw = self.parameters.get(tag)?;
            if AuctionParameters::NONE.with(tag, raw)?.is_legal() {
                return None;
            }
            let (key, value) = InstrumentFields::part_entry(tag, raw)?;
            let help = InstrumentFields::help(&key)?;
            Some(InstrumentError::RuleOutOfRange { key: key.to_string(), value: format!("{value:?}"), help })
        });
        Err(out_of_range.unwrap_or(InstrumentError::Contradictory))
    }

    /// The tick bands in ascending order of price.
    pub fn used_bands(&self) -> impl Iterator<Item = TickBand> + '_ {
        self.tick_bands
            .iter()
            .flatten()
            .map(|band| TickBand { from_price: self.price(band.from_price), tick_size: self.price(band.tick_size) })
    }

    /// The record that creates this definition. Parts with default values are omitted.
    pub fn record(&self, operator: &str) -> Vec<u8> {
        let body = DefineInstrument {
            symbol: self.symbol,
            instrument: self.id,
            tick_size: self.tick_size,
            lot_size: self.lot_size.0,
            _reserved: [0; 12],
        };
        let mut parts = Vec::new();
        if self.allocation != Allocation::PriceTime {
            let (letter, minimum, percent) = self.allocation.parts();
            parts.extend([
                (PartTag::ALLOCATION, vec![letter]),
                (PartTag::ALLOCATION_MINIMUM, minimum.to_le_bytes().to_vec()),
                (PartTag::TOP_SHARE, percent.to_le_bytes().to_vec()),
            ]);
        }
        for band in self.tick_bands.iter().flatten() {
            let value = [band.from_price, band.tick_size].map(u32::to_le_bytes);
            parts.push((PartTag::TICK_BAND, value.concat()));
        }
        parts.extend(self.parameters.parts());
        parts.extend(self.price_min.map(|price| (PartTag::PRICE_MIN, price.to_le_bytes().to_vec())));
        self.entry.data.write(|tag, value| parts.push((tag, value.to_vec())));
        if self.entry.quantity_max != DirectoryEntry::new(self.entry.data).quantity_max {
            parts.push((PartTag::ORDER_QUANTITY_MAX, self.entry.quantity_max.0.to_le_bytes().to_vec()));
        }
        parts.extend(self.limit_parts());
        parts.extend(self.reference_parts());
        let expiry = |at: Timestamp| (PartTag::EXPIRES_AT, at.0.to_le_bytes().to_vec());
        parts.extend(self.expires_at.map(expiry));
        parts.extend(self.funding.map(|it| (PartTag::FUNDING, it.to_bytes().to_vec())));
        parts.extend(self.quote_fee_max().map(|rate| (PartTag::QUOTE_FEE_MAX, rate.to_le_bytes().to_vec())));
        record(&body, &parts, operator)
    }
}

/// 0.01 with the four decimals of OUCH, and otherwise one unit.
const fn default_tick_size(scale: Scale) -> u32 {
    if scale.price_decimals() == Scale::DEFAULT.price_decimals() { 100 } else { 1 }
}

pub(super) fn price_units<T: TryFrom<i128>>(key: &str, price: Decimal, exponent: i8) -> Result<T, InstrumentError> {
    units(key, price, exponent).map_err(|why| InstrumentError::PriceUnits { why, decimals: -exponent })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order and the width of the parts are part of the journal's bytes.
    #[test]
    fn record_has_a_fixed_part_layout() {
        let text = r#"
            tick_bands = [{ from_price = "0.0003", tick_size = "0.02" }]
            allocation = "pro-rata"
            allocation_minimum = 9
            static_collar = "0.01%"
            dynamic_collar = "0.02%"
            collar_action = "auction"
            auction_duration = "3ms"
            auction_random_end = "4ms"
            indication_interval = "50ms"
        "#;
        let new = InstrumentDefinition::new(1, *b"A       ");
        let definition = new.with(&toml::from_str(text).unwrap()).unwrap();
        let body =
            DefineInstrument { symbol: new.symbol, instrument: 1, tick_size: 100, lot_size: 1, _reserved: [0; 12] };
        let parts = [
            (260, vec![b'P']),
            (261, vec![9, 0, 0, 0]),
            (262, vec![0, 0, 0, 0]),
            (280, vec![3, 0, 0, 0, 200, 0, 0, 0]),
            (270, vec![1, 0, 0, 0]),
            (271, vec![2, 0, 0, 0]),
            (273, vec![3, 0, 0, 0]),
            (274, vec![4, 0, 0, 0]),
            (275, vec![50, 0, 0, 0]),
            (272, vec![b'V']),
        ];
        let parts = parts.map(|(tag, value)| (PartTag(tag), value));
        assert_eq!(definition.record("x"), record(&body, &parts, "x"));
        assert_eq!(new.record("x"), record(&body, &[], "x"));
        assert_eq!(new.with(&definition.fields()), Ok(definition));
        assert_eq!(definition.with(&new.fields()), Ok(new));
    }

    fn defined(base: InstrumentDefinition, text: &str) -> Result<InstrumentDefinition, String> {
        let fields = toml::from_str(text).map_err(|why| why.to_string())?;
        let definition = base.with(&fields).map_err(|why| why.to_string())?;
        definition.check(FeatureLimits::NONE).map(|()| definition).map_err(|why| why.to_string())
    }

    const NEW: InstrumentDefinition = InstrumentDefinition::new(1, *b"A       ");

    /// A tick ten times finer used to make a collar in ticks ten times narrower.
    #[test]
    fn an_omitted_collar_in_ticks_keeps_its_width() {
        let before = defined(NEW, "static_collar_ticks = 50\ndynamic_collar_ticks = 5").unwrap();
        for (text, ticks) in [
            ("tick_size = '0.001'", (500, 50)),
            ("tick_size = '0.001'\ndynamic_collar_ticks = 5", (500, 5)),
            ("tick_size = '0.1'", (5, 1)),
        ] {
            let parameters = defined(before, text).unwrap().parameters;
            assert_eq!((parameters.static_collar_ticks, parameters.dynamic_collar_ticks), ticks, "{text}");
        }
    }

    #[test]
    fn the_range_follows_from_the_scale() {
        for (text, range) in [
            ("", "A can carry prices from 0.01 to 199999.99 and quantities from 1 to 999999"),
            (
                "name = 'BTC-USD'\nprice_decimals = 2\nquantity_decimals = 5",
                "A (BTC-USD) can carry prices from 0.01 to 19999999.00 and quantities from 0.00001 to 21474.83647",
            ),
            (
                "price_decimals = 8\nquantity_unit = 1000\nlot_size = 10000",
                "A can carry prices from 0.00000001 to 19.999999 and quantities from 10000 to 2147483640000",
            ),
            (
                "price_min = -500.0\norder_quantity_max = 5000000\ntick_bands = [{ from_price = 10.0, tick_size = 0.5 }]",
                "A can carry prices from -500.00 to 199499.50 and quantities from 1 to 5000000",
            ),
        ] {
            let definition = defined(NEW, text).unwrap();
            assert_eq!(definition.range_text(FeatureLimits::NONE), range);
            assert_eq!(NEW.with(&definition.fields()), Ok(definition));
            assert_eq!(definition.with(&NEW.fields()), Ok(NEW));
        }
    }

    #[test]
    fn limits_are_real_values_that_round_trip() {
        let text = "price_decimals = 2\nprice_max = '1'\nposition_max = 25000\norder_notional_min = '0.5'";
        let rain = defined(NEW, text).unwrap();
        let limits = |it: InstrumentDefinition| {
            let limits = it.entry.limits;
            (limits.price_max, limits.position_max, limits.order_notional_min)
        };
        assert_eq!(limits(rain), (100, 25_000, 50));
        assert_eq!(limits(defined(rain, "quantity_decimals = 1").unwrap()), (100, 250_000, 500));
        assert_eq!(limits(defined(rain, "position_max = 'none'").unwrap()), (100, 0, 50));
        assert_eq!((NEW.with(&rain.fields()), rain.with(&NEW.fields())), (Ok(rain), Ok(NEW)));
        assert!(rain.range_text(FeatureLimits::NONE).contains("from 0.01 to 1.00 "));
        assert_eq!(rain.required_features(), [Requirement::new("price_max", "instrument_limits")]);
        for (text, why) in [
            ("price_max = 0", "price_max = 0: must be above 0, or \"none\""),
            ("price_max = '0.999'", "price_max: 0.999 has more than 2 decimal places"),
            ("tick_size = 0.03", "price_max = 1.00: must be a multiple of the tick size, 0.03"),
            ("position_max = '-1'", "position_max: -1 is negative"),
            ("lot_size = 30000", "position_max = 25000: must be at least the lot size"),
            ("price_min = 0", "no order at a price of 0"),
            ("order_quantity_max = 5\norder_notional_min = '6'", "the largest order is worth 5"),
        ] {
            let error = defined(rain, text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn another_scale_keeps_real_values_or_is_refused() {
        let before = defined(NEW, "tick_size = 0.005\nlot_size = 10").unwrap();
        let after = defined(before, "price_decimals = 3\nquantity_decimals = 2").unwrap();
        assert_eq!((after.tick_size, after.lot_size), (5, Quantity(1_000)));
        for (text, why) in [
            ("price_decimals = 2", "tick_size: 0.005 has more than 2 decimal places"),
            ("quantity_unit = 100", "lot_size: 10 is not a multiple of 100"),
            ("quantity_unit = 50", "quantity_unit = 50: must be a power of ten"),
            ("price_decimals = 13", "price_decimals = 13: must be 0 to 12"),
            ("order_quantity_max = 2147483648", "must be 1 to 2147483647"),
            ("price_min = -0.001", "price_min = -0.001: must be -199999.985 to 0"),
            ("tick_size = 100000.0\nprice_min = -100000.0", "starts one tick below price_min and must reach 0"),
            ("price_min = 0.0\ndynamic_collar = '5%'", "use static_collar_ticks"),
            ("isin = 'US0378331006'", "check digit"),
            ("name = 'shib'", "upper-case"),
        ] {
            let error = defined(before, text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
