//! An instrument's definition as the state stores it, and its conversion from and to fields and records.

use super::expiry::Expiry;
use super::instrument_fields::{AllocationMethod, InstrumentFields, TickBand};
use super::record::record;
use lockstep_core::inspect::{Allocation, AuctionRules};
use lockstep_core::{PRICE_CEILING, StateMachine, TICK_BANDS_MAX};
use lockstep_record::command::DefineInstrument;
use lockstep_record::{InstrumentId, PartTag, Timestamp};
use lockstep_runtime::notation::short_price;

/// A complete definition. It is `Copy`, so that the engine's thread can read it without allocating.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InstrumentDefinition {
    pub id: u32,
    pub symbol: [u8; 8],
    /// In 1/10,000 of the currency unit.
    pub tick_size: u32,
    pub lot_size: u32,
    /// Ascending by price, followed by the unused slots.
    pub tick_bands: [Option<TickBand>; TICK_BANDS_MAX],
    pub allocation: Allocation,
    pub rules: AuctionRules,
    /// `None` if it is not a contract.
    pub expires_at: Option<Timestamp>,
}

impl InstrumentDefinition {
    /// A new instrument with default values.
    pub const fn new(id: u32, symbol: [u8; 8]) -> Self {
        Self {
            id,
            symbol,
            tick_size: 100,
            lot_size: 1,
            tick_bands: [None; TICK_BANDS_MAX],
            allocation: Allocation::PriceTime,
            rules: AuctionRules::NONE,
            expires_at: None,
        }
    }

    /// Reads the definition from the state.
    pub fn of(machine: &StateMachine, id: u32) -> Option<Self> {
        let id = InstrumentId(id);
        let instrument = machine.instrument(id)?;
        let mut bands = machine.tick_bands(id).iter().map(|band| TickBand {
            from_price: band.from_price.into(),
            tick_size: band.tick_size.into(),
        });
        Some(Self {
            id: id.0,
            symbol: instrument.symbol,
            tick_size: instrument.tick_size,
            lot_size: instrument.lot_size,
            tick_bands: std::array::from_fn(|_| bands.next()),
            allocation: instrument.allocation,
            rules: machine.auction_rules(id)?,
            expires_at: instrument.expires_at,
        })
    }

    /// Overrides the fields that are set. Fails if no record can express them, whatever the current definition is; the
    /// state machine checks their ranges.
    pub fn with(mut self, fields: &InstrumentFields) -> Result<Self, String> {
        self.tick_size = fields.tick_size.map_or(self.tick_size, |size| size.get());
        self.lot_size = fields.lot_size.unwrap_or(self.lot_size);
        self.expires_at = fields.expires_at.map_or(self.expires_at, |it| it.0);
        if let Some(bands) = &fields.tick_bands {
            let is_empty =
                |band: &TickBand| band.from_price.get() == 0 && band.tick_size.get() == 0;
            if bands.len() > TICK_BANDS_MAX || bands.iter().any(is_empty) {
                return Err(format!(
                    "tick_bands: specify at most {TICK_BANDS_MAX} bands, each with a price and a tick size above 0"
                ));
            }
            self.tick_bands = std::array::from_fn(|at| bands.get(at).copied());
        }
        self.allocation = match (fields.allocation, fields.allocation_minimum, fields.top_share) {
            (None, None, None) => Some(self.allocation),
            (None, ..) => None,
            (Some(method), minimum, percent) => {
                Allocation::of(method as u8, minimum.unwrap_or(0), percent.unwrap_or(0))
            }
        }
        .ok_or(
            "allocation_minimum requires allocation \"pro-rata\"; top_share (1 to 100) and allocation \
             \"top-share\" require each other",
        )?;
        for (tag, raw) in fields.part_values() {
            let rules = self.rules.with(tag, raw);
            self.rules = rules.ok_or_else(|| format!("part {} cannot store {raw}", tag.0))?;
        }
        Ok(self)
    }

    /// All fields. Applied to any definition, they produce this one, apart from id and symbol.
    pub fn fields(&self) -> InstrumentFields {
        let (method, allocation_minimum, top_share) = match self.allocation {
            Allocation::PriceTime => (AllocationMethod::PriceTime, None, None),
            Allocation::ProRata { minimum } => (AllocationMethod::ProRata, Some(minimum), None),
            Allocation::TopShare { percent } => (AllocationMethod::TopShare, None, Some(percent)),
        };
        InstrumentFields {
            tick_size: Some(self.tick_size.into()),
            lot_size: Some(self.lot_size),
            tick_bands: Some(self.used_bands().collect()),
            allocation: Some(method),
            allocation_minimum,
            top_share,
            expires_at: Some(Expiry(self.expires_at)),
            ..InstrumentFields::from_parts(|tag| self.rules.get(tag))
        }
    }

    /// Checks the values as the state machine will. `size_limits` are those of [`StateMachine::size_limits`]; without
    /// them, only zero sizes are refused. The error begins with the key, and names its value and its limit.
    pub fn check(&self, size_limits: Option<(u32, u32)>) -> Result<(), String> {
        let (tick_size_max, lot_size_max) = size_limits.unwrap_or((u32::MAX, u32::MAX));
        let price = |units: u32| short_price(units.into());
        let (tick_size, lot_size) = (self.tick_size, self.lot_size);
        if !(1..=tick_size_max).contains(&tick_size) {
            let (value, max) = (price(tick_size), price(tick_size_max));
            return Err(format!("tick_size = {value}: must be 0.0001 to {max}"));
        }
        if !(1..=lot_size_max).contains(&lot_size) {
            return Err(format!(
                "lot_size = {lot_size}: must be 1 to {lot_size_max} (the feature quantity_max)"
            ));
        }
        let is_legal = |band: TickBand| {
            let size = band.tick_size.get();
            size != 0
                && size.is_multiple_of(tick_size)
                && (1..=PRICE_CEILING).contains(&band.from_price.get().into())
        };
        let prices = self.used_bands().map(|band| band.from_price.get());
        if !prices.is_sorted_by(|a, b| a < b) || !self.used_bands().all(is_legal) {
            return Err(format!(
                "tick_bands: from_price must ascend within 0.0001 to {}, and each tick_size must be a multiple of {}",
                short_price(PRICE_CEILING),
                price(tick_size),
            ));
        }
        self.check_rules()
    }

    /// Checks the rules as the state machine will. The error quotes the documentation of the field, which has its
    /// range.
    fn check_rules(&self) -> Result<(), String> {
        if self.rules.is_legal() {
            return Ok(());
        }
        let schema = schemars::schema_for!(InstrumentFields);
        let out_of_range = AuctionRules::tags().find_map(|tag| {
            let raw = self.rules.get(tag)?;
            if AuctionRules::NONE.with(tag, raw)?.is_legal() {
                return None;
            }
            let (key, value) = InstrumentFields::part_entry(tag, raw)?;
            let help = schema.pointer(&format!("/properties/{key}/description"))?;
            let help = help.as_str()?.replace('\n', " ");
            Some(format!("{key} = {value:?} is out of range. {help}"))
        });
        Err(out_of_range.unwrap_or_else(|| "its fields contradict each other".to_owned()))
    }

    /// The tick bands in ascending order of price.
    pub fn used_bands(&self) -> impl Iterator<Item = TickBand> + '_ {
        self.tick_bands.iter().flatten().copied()
    }

    /// The record that creates this definition. Parts with default values are omitted.
    pub fn record(&self, operator: &str) -> Vec<u8> {
        let body = DefineInstrument {
            symbol: self.symbol,
            instrument: self.id,
            tick_size: self.tick_size,
            lot_size: self.lot_size,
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
        for band in self.used_bands() {
            let value = [band.from_price, band.tick_size].map(|price| price.get().to_le_bytes());
            parts.push((PartTag::TICK_BAND, value.concat()));
        }
        parts.extend(self.rules.parts());
        let expiry = |at: Timestamp| (PartTag::EXPIRES_AT, at.0.to_le_bytes().to_vec());
        parts.extend(self.expires_at.map(expiry));
        record(&body, &parts, operator)
    }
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
        let body = DefineInstrument {
            symbol: new.symbol,
            instrument: 1,
            tick_size: 100,
            lot_size: 1,
            _reserved: [0; 12],
        };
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
}
