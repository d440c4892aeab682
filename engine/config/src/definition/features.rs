//! The features that a definition requires. A new venue starts with them, and on any other an operator activates them.
//!
//! **Invariant:** a record that requires an inactive feature is never logged, because a node of an earlier release
//! could stop at it.

use super::record::record;
use crate::error::DefinitionError;
use lockstep_core::{Feature, Features};
use lockstep_record::PartTag;
use lockstep_runtime::notation::feature_value;

/// A feature's value, without which a key or a command cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// The key or the command, for errors.
    key: &'static str,
    feature: &'static Feature,
    value: u64,
}

impl Requirement {
    /// `key` requires that a feature is on. Panics if the registry has no such feature.
    pub fn new(key: &'static str, feature: &str) -> Self {
        let feature = Feature::of_name(feature).expect("a feature of this release");
        Self { key, feature, value: 1 }
    }

    /// The requirements of a `key` that needs `corrections_0_4`: that feature, and `corrections_0_3`, on which it
    /// builds.
    pub fn corrections_0_4(key: &'static str) -> [Self; 2] {
        ["corrections_0_3", "corrections_0_4"].map(|feature| Self::new(key, feature))
    }

    /// For a feature that is not a flag.
    pub const fn with_value(self, value: u64) -> Self {
        Self { value, ..self }
    }

    pub fn key(&self) -> &'static str {
        self.key
    }

    pub fn feature_name(&self) -> &'static str {
        self.feature.name
    }

    pub fn is_met(&self, features: &Features) -> bool {
        features.value(self.feature) == self.value
    }

    /// The error begins with the key, and names the command that meets the requirement.
    pub fn check(&self, features: &Features) -> Result<(), DefinitionError> {
        if self.is_met(features) {
            return Ok(());
        }
        let key = self.key;
        let name = self.feature.name;
        let value = feature_value(self.feature, self.value);
        Err(DefinitionError::InactiveFeature { key, name, value })
    }
}

/// The records that meet these requirements in a venue with `features`. The nodes in `exempt` do not block them.
pub fn activations(
    mut required: Vec<Requirement>,
    features: &Features,
    exempt: &[u64],
    operator: &str,
) -> Vec<Vec<u8>> {
    required.retain(|it| !it.is_met(features));
    // A feature depends only on those before it.
    required.sort_by_key(|it| it.feature.number);
    required.dedup_by_key(|it| it.feature.number);
    let activation = |it: &Requirement| {
        let mut parts: Vec<_> = it.feature.activation_parts().map(|(tag, text)| (tag, text.to_vec())).into();
        parts.extend(exempt.iter().map(|node| (PartTag::FEATURE_EXEMPT_NODE, node.to_le_bytes().to_vec())));
        record(&it.feature.activation(it.value), &parts, operator)
    };
    required.iter().map(activation).collect()
}
