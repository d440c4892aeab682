//! The `[precision]` section: the decimal places of each asset's deposits and withdrawals.

use crate::definition::{Requirement, record};
use crate::error::DefinitionError;
use lockstep_record::command::SetPrecision;
use lockstep_record::{Amount, Currency};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The precision of deposits and withdrawals.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PrecisionConfig {
    /// Maximum number of decimal places of each asset's deposits and withdrawals, such as `{ BTC = 8, USD = 2 }`. An
    /// asset that is not in this table has 18. The key requires the feature `funds`. `lockstep admin set-precision`
    /// changes one.
    pub decimals: BTreeMap<String, u8>,
}

impl PrecisionConfig {
    pub fn is_empty(&self) -> bool {
        self.decimals.is_empty()
    }

    /// The features without which no asset can have a precision.
    pub fn requirements() -> [Requirement; 2] {
        ["funds", "corrections_0_3"].map(|feature| Requirement::new("precision.decimals", feature))
    }

    /// The record that sets one asset's precision. The error begins with the key.
    pub fn record(asset: &str, decimals: u8, operator: &str) -> Result<Vec<u8>, DefinitionError> {
        let code =
            Currency::new(asset.as_bytes()).ok_or_else(|| DefinitionError::NotAsset { asset: asset.to_owned() })?;
        if u32::from(decimals) > Amount::DECIMALS {
            return Err(DefinitionError::TooManyDecimals { asset: asset.to_owned(), decimals, max: Amount::DECIMALS });
        }
        Ok(record(&SetPrecision { asset: code.padded(), decimals, _reserved: [0; 7] }, &[], operator))
    }
}
