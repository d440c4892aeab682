//! Reads a configuration and validates all of it. The definition in it is validated by planning it for an empty venue.

use crate::definition::{Requirement, activations};
use crate::proposals::{self, OPERATOR, VenueDefinition};
use crate::{Config, FileError, Invalid};
use lockstep_core::{Capacity, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::NullSink;
use lockstep_record::{BatchInfo, LogIndex, Sequence, Term, Timestamp};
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
    pub fn parse(text: &str) -> Result<Self, FileError> {
        let config = Self::parse_settings(text)?;
        let plan = proposals::plan(&config.definition(), &VenueDefinition::default(), false);
        plan.map_err(|why| FileError::Invalid(why.in_text(text)))?;
        Ok(config)
    }

    /// The features with which a venue starts that this file seeds.
    pub fn seed_features(&self) -> Vec<Requirement> {
        let partition = Requirement::new("cluster.partition", "partition").with_value(self.cluster.partition.into());
        let mut required = Vec::from_iter(self.seed.required_features().chain([partition]));
        // `parse` has reported a definition that cannot be planned.
        if let Ok(plan) = proposals::plan(&self.definition(), &VenueDefinition::default(), false) {
            required.extend(plan.required_features());
        }
        required
    }

    /// Checks that this file can seed a new venue: the node must have the memory, and the state machine must accept
    /// all records.
    #[expect(clippy::disallowed_methods, reason = "the configuration file is not part of the node's data")]
    pub fn check_seed(&self) -> Result<(), Fatal> {
        let capacity = Capacity { state_bytes_max: self.state_bytes_max(), ..Capacity::default() };
        let mut machine = StateMachine::new(capacity);
        for record in activations(self.seed_features(), &machine.features(), &[], OPERATOR) {
            apply(&mut machine, &record);
        }
        let plan = proposals::plan(&self.definition(), &VenueDefinition::of(&machine), false);
        let checked = plan.and_then(|plan| {
            let fits = capacity.check(&plan.bounds, &plan.risk_bounds);
            fits.map_err(|why| Invalid::new(format_args!("capacity: {why}")))?;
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

/// Applies a record that this binary has built, as a batch of its own.
fn apply(machine: &mut StateMachine, record: &[u8]) {
    // Records must be aligned to 8 bytes, as in a log buffer.
    let mut buffer = vec![0u8; record.len() + 8];
    let start = buffer.as_ptr().align_offset(8);
    let aligned = &mut buffer[start..start + record.len()];
    aligned.copy_from_slice(record);
    let batch = BatchInfo {
        kind: BatchKind::Commands,
        term: Term(1),
        index: LogIndex(machine.last_index().0 + 1),
        first_sequence: Sequence(machine.last_sequence().0 + 1),
        record_count: 1,
        timestamp: Timestamp(machine.last_timestamp().0 + 1),
        feature_set_version: 0,
    };
    machine.apply(&batch, aligned, &mut NullSink).expect("a binary can apply its own records");
}
