//! Reads a configuration and validates all of it. The definition in it is validated by planning it for an empty venue.

use crate::config::Config;
use crate::proposals::{self, VenueDefinition};
use lockstep_core::{Capacity, StateMachine};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::path::Path;

impl Config {
    /// Reads, parses and checks a file. Relative paths in it are resolved against the file's directory.
    #[expect(clippy::disallowed_methods, reason = "the configuration file is not part of the node's data")]
    pub fn load(path: &Path) -> Result<Self, Fatal> {
        let text = std::fs::read_to_string(path).map_err(|e| {
            let what = format!("configuration {}: {e}; specify a readable file", path.display());
            Fatal::new(ExitCode::Configuration, what)
        })?;
        let config = Self::parse(&text).map_err(|e| {
            let what = format!("configuration {}: {e}", path.display());
            Fatal::new(ExitCode::Configuration, what)
        })?;
        Ok(config.located(path))
    }

    /// Parses and checks TOML text. The error names the line, the key and the allowed values.
    pub fn parse(text: &str) -> Result<Self, String> {
        let config = Self::parse_settings(text)?;
        let plan = proposals::plan(&config.definition(), &VenueDefinition::default(), false);
        plan.map_err(|why| why.in_text(text))?;
        Ok(config)
    }

    /// Checks that this file can seed a new venue: the node must have the memory, and the state machine must accept
    /// all records.
    #[expect(clippy::disallowed_methods, reason = "the configuration file is not part of the node's data")]
    pub fn check_seed(&self) -> Result<(), Fatal> {
        let capacity = Capacity { state_bytes_max: self.state_bytes_max(), ..Capacity::default() };
        let machine = StateMachine::new(capacity);
        let plan = proposals::plan(&self.definition(), &VenueDefinition::of(&machine), false);
        let checked = plan.and_then(|plan| {
            let fits = capacity.check(&plan.bounds, &plan.risk_bounds);
            fits.map_err(|why| format!("capacity: {why}"))?;
            let checked = machine.check_definition(plan.records());
            checked.map_err(|(position, refusal)| plan.refused(position, refusal.text()))
        });
        checked.map_err(|why| {
            let path = self.file.clone().unwrap_or_default();
            let why = why.in_text(&std::fs::read_to_string(&path).unwrap_or_default());
            let what = format!("configuration {}: {why}", path.display());
            Fatal::new(ExitCode::Configuration, what)
        })
    }
}
