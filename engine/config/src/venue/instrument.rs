//! The `[[instrument]]` entries.

use crate::definition::{InstrumentFields, ScheduleTimes};
use crate::error::SettingError;
use crate::keys::keys;
use crate::values::validate;
use lockstep_core::inspect::Schedule;
use serde::{Deserialize, Serialize};

/// An instrument.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct InstrumentConfig {
    /// By default, an existing instrument keeps its id, and a new instrument gets the next one. Ids are never reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    /// The instrument's code in OUCH and ITCH: 1 to 8 printable characters. Required.
    #[serde(default)]
    pub symbol: String,
    #[serde(flatten)]
    pub fields: InstrumentFields,
    /// The times of day at which the trading state changes (docs/reference/matching.md). A transition without a time
    /// does not happen automatically. The table replaces the whole schedule; if it is absent, the schedule is kept, and
    /// a new instrument has none.
    #[serde(default)]
    pub schedule: Option<ScheduleTimes>,
}

impl InstrumentConfig {
    /// The keys of an entry. serde has no list of them, because `fields` is flattened.
    pub(crate) fn keys() -> Vec<&'static str> {
        [vec!["id", "symbol", "schedule"], keys::<InstrumentFields>()].concat()
    }

    /// The schedule as the log stores it, if the entry has one.
    pub fn schedule(&self) -> Option<Schedule> {
        self.schedule.as_ref().map(ScheduleTimes::schedule)
    }

    pub(crate) fn check_symbol(&self) -> Result<(), SettingError> {
        let allowed = "printable characters, because it is the code in OUCH and ITCH; a longer name such as SHIB-USDT \
            goes into `name`, with a symbol such as SHIBUSDT";
        validate::name("symbol", &self.symbol, 8, allowed, u8::is_ascii_graphic)
    }
}
