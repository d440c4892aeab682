//! Validation of a whole configuration: each section, each entry, and the constraints between them.

use super::{Config, Invalid, threads};
use crate::proposals::{self, VenueDefinition};
use lockstep_core::{Capacity, StateMachine};
use lockstep_runtime::fatal::{ExitCode, Fatal};

impl Config {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        threads::check(&self.threads)?;
        self.admin.check()?;
        self.journal.check()?;
        self.capacity.check()?;
        self.network.check()?;
        self.cluster.check(self.acknowledge.policy)?;
        self.day.check()?;
        self.logins.check()?;
        self.streams.check()?;
        // Limits that features can raise are not checked, because the file may describe a venue that has raised them.
        proposals::plan(&self.definition(), &VenueDefinition::default(), false).map(drop)
    }

    /// Checks that this file can seed a new venue: the node must have the memory, and the state machine must accept
    /// all records.
    #[expect(
        clippy::disallowed_methods,
        reason = "the configuration file is not part of the node's data"
    )]
    pub fn check_seed(&self) -> Result<(), Fatal> {
        let capacity = Capacity {
            state_bytes_max: self.memory.state_bytes_max(),
            ..Capacity::default()
        };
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
