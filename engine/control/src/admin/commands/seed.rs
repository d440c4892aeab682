//! The only uses of the definition in a node's own file: it seeds a new venue, and is compared with the venue at
//! startup.
//!
//! **Invariant:** once the log has a definition, no start, election or promotion writes another.

use super::apply::{log_changes, read_definition};
use crate::admin::context::CommandContext;
use crate::admin::node::members;
use lockstep_admin_api::protocol::{Change, SetCapacity};
use lockstep_config::definition::{activations, record};
use lockstep_config::proposals::{self, OPERATOR, VenueDefinition};
use lockstep_config::{CapacityConfig, Config, DayConfig};
use lockstep_runtime::event_log;

/// Number of differing entries that the warning names.
const NAMED_MAX: usize = 5;

/// Warns if the file's definition differs from that of a seeded venue.
pub fn warn_if_file_differs(config: &Config, venue: &VenueDefinition) {
    let names = differences(config, venue);
    if !names.is_empty() {
        tracing::warn!(
            count = names.len(),
            first = %names[..names.len().min(NAMED_MAX)].join(" "),
            "the definition in the configuration file differs from the venue's and is not applied; `lockstep admin apply` shows and applies the difference"
        );
    }
}

/// The names of the file's entries that differ from the venue, or the reason why the file cannot be applied.
fn differences(config: &Config, venue: &VenueDefinition) -> Vec<String> {
    let mut file = config.definition();
    // Sections that the file omits have their defaults here.
    file.day.take_if(|day| *day == DayConfig::default());
    if config.capacity == CapacityConfig::default() {
        file.capacity = SetCapacity::default();
    }
    let name = |change: &Change| change.name.as_ref().unwrap_or(&change.section).clone();
    match proposals::plan(&file, venue, false) {
        Ok(plan) => plan.changes().map(name).collect(),
        Err(conflict) => vec![conflict.to_string()],
    }
}

impl CommandContext {
    /// Seeds the venue from this node's file, unless it has a definition. Only a leader that has applied its whole log
    /// calls this. Returns false if the term ends or the engine times out.
    pub(crate) async fn seed(&mut self) -> bool {
        if !self.follow_state().await {
            return false;
        }
        if self.followed.is_seeded {
            return true;
        }
        let Ok(venue) = read_definition(&self.queries).await else {
            return false;
        };
        let Some(venue) = self.seed_features(venue).await else {
            return false;
        };
        let mut file = self.config.definition();
        if !self.config.has_definition() {
            tracing::warn!(
                "the venue has no definition, and this node's configuration file has none to seed it: run `lockstep admin apply`"
            );
            // The capacities alone do not count as a seed.
            file.day = None;
        }
        let plan = proposals::plan(&file, &venue, false);
        match plan.and_then(|plan| plan.check_features(&venue.settings.features).map(|()| plan)) {
            Ok(plan) => {
                let records = plan.staged();
                let results = self.submitter.submit_at_start(&records, OPERATOR).await;
                match results.last() {
                    Some(None) => return false,
                    Some(Some(commit)) if commit.refusal.is_none() => {
                        log_changes(&self.queries, &plan, commit.sequence.0).await;
                    }
                    _ => {}
                }
            }
            // The node checked its file when it started, but operators may have changed features since.
            Err(why) => tracing::error!(%why, "cannot seed the venue: run `lockstep admin apply`"),
        }
        self.must_compare_file = false;
        self.follow_state().await
    }

    /// Activates the features that this node's file requires, and returns the venue afterwards. `None` if the term ends
    /// or the engine times out. The next leader continues from the state.
    async fn seed_features(&mut self, venue: VenueDefinition) -> Option<VenueDefinition> {
        let required = self.config.seed_features();
        let active = venue.settings.features;
        if required.iter().all(|it| it.is_met(&active)) {
            return Some(venue);
        }
        if let Some(report) = self.monitor.as_ref().map(|monitor| monitor.report) {
            // Its result shows that the membership and the reports of this takeover are applied.
            self.submitter.submit_at_start(&[record(&report, &[], OPERATOR)], OPERATOR).await.pop()??;
        }
        // A new cluster starts with a majority. If a node that comes later lacks a feature, it stops and names it.
        let nodes = members::known(&self.queries).await.ok()?;
        let unreported = nodes.iter().filter(|it| it.since.sequence.0 == 0).map(|it| it.report.node);
        let records = activations(required, &active, &unreported.collect::<Vec<_>>(), OPERATOR);
        self.submitter.submit_at_start(&records, OPERATOR).await.pop()??;
        read_definition(&self.queries).await.ok()
    }

    /// Compares the file with the venue once, on a node that started before another one seeded the venue.
    pub(crate) async fn compare_file(&mut self) {
        // While the node catches up, its state may differ from a file that is up to date.
        let has_caught_up = self.status.applied().index >= self.status.commit_index();
        if self.must_compare_file
            && self.followed.is_seeded
            && has_caught_up
            && let Ok(venue) = read_definition(&self.queries).await
        {
            self.must_compare_file = false;
            event_log::name_instruments(venue.symbols());
            warn_if_file_differs(&self.config, &venue);
        }
    }
}
