//! The `[firm_defaults]` section.

use crate::definition::{Requirement, SelfTradeMode, record};
use lockstep_core::FirmDefaults;
use lockstep_record::command::SetFirmDefaults;
use serde::{Deserialize, Serialize};

/// Defaults for every firm that has no setting of its own, including firms that are defined later.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct FirmDefaultsConfig {
    /// Maximum number of open orders of a firm whose `limits` have no `open_orders_max`; 0 = no limit. Keep it well
    /// below `capacity.price_levels_max`, so that one firm cannot lock out the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_orders_max: Option<u32>,
    /// Self-trade prevention between any two orders of one firm in continuous trading, even if they come from different
    /// sessions. The mode of the order or its session takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub self_trade_mode: Option<SelfTradeMode>,
}

impl From<FirmDefaults> for FirmDefaultsConfig {
    fn from(defaults: FirmDefaults) -> Self {
        Self {
            open_orders_max: Some(defaults.open_orders_max),
            self_trade_mode: Some(SelfTradeMode::from_letter(defaults.self_trade_mode)),
        }
    }
}

impl FirmDefaultsConfig {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn requirements() -> [Requirement; 2] {
        Requirement::corrections_0_4("firm_defaults")
    }

    /// `before` with the keys that are set.
    pub fn over(self, before: FirmDefaults) -> FirmDefaults {
        FirmDefaults {
            open_orders_max: self.open_orders_max.unwrap_or(before.open_orders_max),
            self_trade_mode: self.self_trade_mode.map_or(before.self_trade_mode, |mode| mode as u8),
        }
    }

    /// The record that sets these defaults.
    pub fn record(defaults: FirmDefaults, operator: &str) -> Vec<u8> {
        let FirmDefaults { open_orders_max, self_trade_mode } = defaults;
        record(&SetFirmDefaults { open_orders_max, self_trade_mode, _reserved: [0; 3] }, &[], operator)
    }
}
