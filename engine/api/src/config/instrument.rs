//! The `[[instrument]]` entries.

use super::definition::{InstrumentDefinition, InstrumentFields, ScheduleTimes, TickBand, padded};
use super::validate;
use lockstep_core::inspect::Schedule;
use lockstep_runtime::notation::short_price;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum limit price, in 1/10,000.
const PRICE_MAX: u32 = 1_999_999_900;

/// An instrument.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct InstrumentConfig {
    /// 1 to `capacity.instruments_max`, and at most 65,535 because it is also the ITCH stock locate.
    pub id: u32,
    /// 1 to 8 printable characters.
    pub symbol: String,
    #[serde(flatten)]
    pub fields: InstrumentFields,
    /// The times of day at which the trading state changes (docs/matching.md). A transition without a time does not
    /// happen automatically. The table replaces the whole schedule; if it is absent, the schedule is kept, and a new
    /// instrument has none.
    #[serde(default)]
    pub schedule: Option<ScheduleTimes>,
    /// Remove the instrument from trading: its orders are cancelled and it is not defined again. Without this key, an
    /// instrument that was retired by a command is defined again at the first start on a later day.
    #[serde(default)]
    pub retired: bool,
}

impl InstrumentConfig {
    /// The schedule as the log stores it, if the entry has one.
    pub fn schedule(&self) -> Option<Schedule> {
        self.schedule.as_ref().map(ScheduleTimes::schedule)
    }

    /// Applies the entry to the current definition, or to the defaults if the instrument is new. Cannot fail for an
    /// entry of a parsed configuration.
    pub fn definition(
        &self,
        current: Option<InstrumentDefinition>,
    ) -> Result<InstrumentDefinition, String> {
        let symbol = padded(&self.symbol);
        let current = current.unwrap_or(InstrumentDefinition::new(self.id, symbol));
        InstrumentDefinition { symbol, ..current }.with(&self.fields)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let allowed = "printable characters";
        validate::name("symbol", &self.symbol, 8, allowed, u8::is_ascii_graphic)?;
        let definition = self.definition(None)?;
        if definition.tick_size == 0 || definition.lot_size == 0 {
            return Err("tick_size and lot_size must be above 0".into());
        }
        definition.check_rules()?;
        if self.schedule().is_some_and(|schedule| !schedule.is_legal()) {
            return Err(
                "schedule: the times must be in ascending order and before 24:00, and random_end at most 1h".into(),
            );
        }
        let bands = self.fields.tick_bands.as_deref().unwrap_or_default();
        if !are_legal_bands(bands, definition.tick_size) {
            return Err(format!(
                "tick_bands: from_price must ascend within 0.0001 to {}, and each tick_size must be a multiple of {}",
                short_price(PRICE_MAX.into()),
                short_price(definition.tick_size.into()),
            ));
        }
        Ok(())
    }
}

/// Returns whether the state machine would accept these bands with this tick size.
fn are_legal_bands(bands: &[TickBand], tick_size: u32) -> bool {
    let is_legal = |band: &TickBand| {
        let size = band.tick_size.get();
        size != 0
            && size.is_multiple_of(tick_size)
            && (1..=PRICE_MAX).contains(&band.from_price.get())
    };
    bands.is_sorted_by(|a, b| a.from_price.get() < b.from_price.get()) && bands.iter().all(is_legal)
}
