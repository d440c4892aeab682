//! The only uses of the definition in a node's own file: it seeds a new venue, and is compared with the venue at startup.
//!
//! **Invariant:** once the log has a definition, no start, election or promotion writes another.

use super::context::CommandContext;
use super::engine_state::EngineState;
use super::records::kind_of;
use lockstep_api::config::Config;
use lockstep_api::proposals::{self, OPERATOR, VenueState};
use lockstep_record::Kind;

/// Number of differing entries that the warning names.
const NAMED_MAX: usize = 5;

/// Warns if the file's definition differs from that of a seeded venue.
pub async fn warn_if_file_differs(config: &Config, venue: &impl VenueState) {
    log_differences(&differences(config, venue).await);
}

/// The names of the file's entries that differ from the venue. A file without a definition has none.
async fn differences(config: &Config, venue: &impl VenueState) -> Vec<String> {
    if !config.has_definition() {
        return Vec::new();
    }
    let proposals = proposals::explained_proposals(config, venue).await;
    let name = |proposal: proposals::Proposal| match kind_of(&proposal.record) {
        Kind::SET_BOUNDS | Kind::SET_RISK_BOUNDS => "capacity".to_owned(),
        Kind::SET_DAY_TIMES => "day".to_owned(),
        _ => proposal.entry,
    };
    let mut names: Vec<_> = proposals.into_iter().map(name).collect();
    names.dedup();
    names
}

fn log_differences(names: &[String]) {
    if !names.is_empty() {
        tracing::warn!(
            count = names.len(),
            first = %names[..names.len().min(NAMED_MAX)].join(" "),
            "the definition in the configuration file differs from the venue's and is not applied; `lockstep admin apply` shows and applies the difference"
        );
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
        let state = EngineState::new(&self.queries);
        let proposals = if self.config.has_definition() {
            proposals::explained_proposals(&self.config, &state).await
        } else {
            tracing::warn!(
                "the venue has no definition, and this node's configuration file has none to seed it: run `lockstep admin apply`"
            );
            proposals::capacity_proposals(&self.config, &state).await
        };
        if state.has_failed() {
            return false;
        }
        let records: Vec<_> = proposals.into_iter().map(|it| it.record).collect();
        let results = self.submitter.submit_at_start(&records, OPERATOR).await;
        if results.iter().any(Option::is_none) {
            return false;
        }
        self.must_compare_file = false;
        self.follow_state().await
    }

    /// Compares the file with the venue once, on a node that started before another one seeded the venue.
    pub(crate) async fn compare_file(&mut self) {
        // While the node catches up, its state may differ from a file that is up to date.
        let has_caught_up = self.status.applied().index >= self.status.commit_index();
        if self.must_compare_file && self.followed.is_seeded && has_caught_up {
            let state = EngineState::new(&self.queries);
            let names = differences(&self.config, &state).await;
            if !state.has_failed() {
                self.must_compare_file = false;
                log_differences(&names);
            }
        }
    }
}
