//! A venue's definition as a file: what `lockstep admin apply` reads, and the part of a configuration that seeds a
//! venue.

use super::capacity_fields::capacity_fields;
use crate::error::{DefinitionError, FileError};
use crate::keys::keys;
use crate::{Config, DayConfig, FirmConfig, InstrumentConfig, Invalid, SessionConfig, explain};
use crate::{FirmDefaultsConfig, NotionalConfig, PrecisionConfig, SetCapacity};
use lockstep_runtime::notation::{escaped, without_hashes};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// The sections that define a venue. Whatever the file omits keeps its value.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DefinitionFile {
    pub capacity: SetCapacity,
    pub day: Option<DayConfig>,
    pub notional: Option<NotionalConfig>,
    pub precision: PrecisionConfig,
    pub firm_defaults: FirmDefaultsConfig,
    #[serde(rename = "firm")]
    pub firms: Vec<FirmConfig>,
    #[serde(rename = "session")]
    pub sessions: Vec<SessionConfig>,
    #[serde(rename = "instrument")]
    pub instruments: Vec<InstrumentConfig>,
    /// The file may be a whole configuration.
    #[serde(flatten)]
    node_settings: BTreeMap<String, IgnoredAny>,
    cluster: ClusterSection,
}

/// The keys of `[cluster]` that show to which partition a file belongs.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ClusterSection {
    node: u64,
    partition: Option<u8>,
}

impl DefinitionFile {
    /// Parses TOML text. `proposals::plan` checks the values, because their limits depend on the venue.
    pub fn parse(text: &str) -> Result<Self, FileError> {
        let file: Self = toml::from_str(text).map_err(|e| FileError::Toml(without_hashes(&explain(text, &e))))?;
        crate::invalid::check_floats(text)?;
        let sections = keys::<Config>();
        match file.node_settings.keys().find(|name| !sections.contains(&name.as_str())) {
            None => Ok(file),
            Some(name) => {
                let why = DefinitionError::UnknownSection { name: escaped(name).into_owned() };
                Err(FileError::Invalid(Invalid::from(why).in_text(text)))
            }
        }
    }

    /// Refuses the file of another partition, whose instruments would get a second book here. A node's file without the
    /// key belongs to partition 0; any other file without it fits every partition.
    pub fn check_partition(&self, venue: u8) -> Result<(), DefinitionError> {
        let is_node_file = self.cluster.node != 0;
        let file = match self.cluster.partition {
            Some(partition) => partition,
            None if is_node_file => 0,
            None => return Ok(()),
        };
        if file != venue {
            return Err(DefinitionError::OtherPartition { file, venue });
        }
        Ok(())
    }

    /// Whether the file also has a node's own settings, such as `[network]`.
    pub fn has_node_settings(&self) -> bool {
        !self.node_settings.is_empty()
    }
}

impl Config {
    /// The definition with which this file seeds a new venue, including the default capacities and calendar.
    pub fn definition(&self) -> DefinitionFile {
        let (bounds, risk) = self.capacity.bounds();
        DefinitionFile {
            capacity: capacity_fields(&bounds, &risk),
            day: Some(self.day.clone()),
            notional: Some(self.notional.clone()).filter(|it| *it != NotionalConfig::default()),
            precision: self.precision.clone(),
            firm_defaults: self.firm_defaults,
            firms: self.firms.clone(),
            sessions: self.sessions.clone(),
            instruments: self.instruments.clone(),
            node_settings: BTreeMap::new(),
            cluster: ClusterSection::default(),
        }
    }
}
