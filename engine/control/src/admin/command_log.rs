//! Writes admin commands to the event log: operator, command and result.

use super::context::CommandContext;
use super::identity::operator_name;
use super::views;
use lockstep_api::admin::protocol::{
    Command, MembershipChange, Outcome, Problem, ProblemCode, RecordOutcome, Reply,
};
use lockstep_api::config::Peer;
use lockstep_runtime::notation::without_hashes;

/// Rate limit for logging denied requests: this burst, then one per period. Any local user can
/// cause them.
pub const REFUSALS_BURST: u32 = 20;
pub const REFUSALS_PERIOD_NS: u64 = 1_000_000_000;
/// Commands are truncated to this many characters. The journal has the full command.
const COMMAND_LENGTH_MAX: usize = 500;

/// The last reply to a command that is polled until it completes. `lockstep cluster replace` polls
/// five times a second, for as long as it takes to set up a machine.
#[derive(Debug, Default)]
pub struct RepeatFilter(Option<Reply>);

impl RepeatFilter {
    /// Whether the reply repeats the last one, and so need not be logged.
    pub fn is_repetition(&mut self, outcome: &Outcome) -> bool {
        let step = match outcome {
            // The lag differs each time.
            Outcome::Ok(Reply::Membership(change)) => Some(
                MembershipChange {
                    lag_batches: None,
                    ..change.clone()
                }
                .into(),
            ),
            Outcome::Ok(reply @ Reply::Policy(_)) => Some(reply.clone()),
            _ => None,
        };
        let is_same = step.is_some() && step == self.0;
        self.0 = step;
        is_same
    }
}

/// Logs a command and its result.
pub fn command(identity: &str, command: &Command, outcome: &Outcome) {
    let text = match command {
        Command::UploadDefinition(_) | Command::ApplyDefinition(_) if !command.has_effect() => {
            return;
        }
        // The changes are logged instead of the file.
        Command::ApplyDefinition(apply) => format!("apply {}", apply.file),
        _ => without_hashes(&serde_json::to_string(command).unwrap_or_default()),
    };
    let text: String = text.chars().take(COMMAND_LENGTH_MAX).collect();
    match refusal(outcome) {
        None => tracing::info!(
            identity,
            command = text,
            state = state(outcome).as_deref(),
            "admin command executed"
        ),
        Some(reason) => {
            tracing::warn!(identity, command = text, reason, "admin command refused");
        }
    }
}

/// The progress of a membership change or snapshot, or that a feature change awaits confirmation.
fn state(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::Ok(Reply::Records(result)) if result.pending => {
            Some("awaiting confirmation".to_owned())
        }
        Outcome::Ok(Reply::Membership(change)) => Some(views::lower(change.state)),
        Outcome::Ok(Reply::Snapshot(snapshot)) => Some(views::lower(snapshot.state)),
        _ => None,
    }
}

/// The reason why a command was refused, completely or in part.
fn refusal(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::Error(problem) => Some(problem.message.clone()),
        Outcome::Ok(Reply::Records(result)) => {
            let failures = [RecordOutcome::Refused, RecordOutcome::Unknown];
            let failed = result
                .records
                .iter()
                .find(|record| failures.contains(&record.outcome))?;
            Some(
                failed
                    .reason
                    .as_deref()
                    .unwrap_or("result unknown")
                    .to_owned(),
            )
        }
        Outcome::Ok(_) => None,
    }
}

/// Logs a request that was denied for lack of permission.
pub fn not_permitted(context: &mut CommandContext, peer: &Peer, problem: &Problem) {
    if problem.code != ProblemCode::NotPermitted {
        return;
    }
    if let Some(suppressed) = context.refusals.take(context.platform.wall_ns()) {
        let (user, suppressed) = (
            operator_name(&context.config.admin, peer.uid),
            u64::from(suppressed),
        );
        tracing::warn!(
            user,
            suppressed,
            "admin command denied: user lacks permission"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_api::admin::protocol::ChangeState;

    /// Regression: `cluster add` waited for a machine, and wrote five lines a second to the event log.
    #[test]
    fn logs_polled_command_only_on_state_change() {
        let mut repeats = RepeatFilter::default();
        let mut is_logged = |state, lag_batches| {
            let change = MembershipChange {
                node: 4,
                replaces: None,
                state,
                lag_batches,
                copied: None,
                join: None,
            };
            !repeats.is_repetition(&Outcome::Ok(change.into()))
        };
        assert!(is_logged(ChangeState::AwaitingNode, None));
        assert!(!is_logged(ChangeState::AwaitingNode, None));
        assert!(is_logged(ChangeState::CatchingUp, Some(9)));
        assert!(!is_logged(ChangeState::CatchingUp, Some(3)));
        assert!(is_logged(ChangeState::Done, None));
        // Other commands are always logged, even if repeated.
        let close = Outcome::Ok(Reply::Records(Default::default()));
        assert!(!repeats.is_repetition(&close));
        assert!(!repeats.is_repetition(&close));
    }
}
