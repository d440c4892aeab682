//! The `[seed]` section.

use crate::definition::Requirement;
use crate::error::SettingError;
use lockstep_core::{Feature, FeatureType, REGISTRY};
use serde::{Deserialize, Serialize};

/// How a new venue starts. Later starts and `lockstep admin apply` ignore this section.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct SeedConfig {
    /// The features that are active from the start. A new venue should list all corrections, which are the features
    /// that fix matching faults of earlier releases (docs/reference/corrections.md). Features that the file's
    /// instruments require are activated without being listed.
    pub features: Vec<String>,
}

impl SeedConfig {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn check(&self) -> Result<(), SettingError> {
        let Some(name) = self.features.iter().find(|name| !is_flag(name)) else { return Ok(()) };
        let flags = Vec::from_iter(REGISTRY.iter().map(|feature| feature.name).filter(|name| is_flag(name)));
        Err(SettingError::NotFlag { name: name.clone(), flags: flags.join(", ") })
    }

    pub(crate) fn required_features(&self) -> impl Iterator<Item = Requirement> {
        self.features.iter().filter(|name| is_flag(name)).map(|name| Requirement::new("seed.features", name))
    }
}

fn is_flag(name: &str) -> bool {
    Feature::of_name(name).is_some_and(|feature| feature.value_type == FeatureType::Flag)
}
