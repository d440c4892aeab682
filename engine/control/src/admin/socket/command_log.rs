//! Writes admin commands to the event log: operator, command and result.

use crate::admin::context::CommandContext;
use crate::admin::identity::operator_name;
use crate::admin::views;
use lockstep_admin_api::protocol::{Command, Outcome, Problem, ProblemCode, RecordOutcome, Reply};
use lockstep_config::Peer;
use lockstep_runtime::notation::{WITHHELD, without_hashes};

/// Rate limit for logging denied requests: this burst, then one per period. Any local user can
/// cause them.
pub const REFUSALS_BURST: u32 = 20;
pub const REFUSALS_PERIOD_NS: u64 = 1_000_000_000;
/// Commands are truncated to this many characters. The journal has the full command.
const COMMAND_LENGTH_MAX: usize = 500;

/// Logs a command and its result.
pub fn command(identity: &str, command: &Command, outcome: &Outcome) {
    let Some(text) = text(command) else {
        return;
    };
    let text: String = text.chars().take(COMMAND_LENGTH_MAX).collect();
    match refusal(outcome) {
        None => tracing::info!(identity, command = text, state = state(outcome).as_deref(), "admin command executed"),
        Some(reason) => {
            tracing::warn!(identity, command = text, reason, "admin command refused");
        }
    }
}

/// The command without secrets. `None` if it is not logged.
fn text(command: &Command) -> Option<String> {
    let mut command = match command {
        Command::UploadDefinition(_) | Command::ApplyDefinition(_) if !command.has_effect() => {
            return None;
        }
        // A waiting upgrade sends these several times a second.
        Command::TakeRestartTurn(_) if !command.has_effect() => return None,
        Command::ReportUpgrade(report) if report.reason.is_none() => return None,
        // A wallet may send many requests a second. The journal and drop copy have each transfer.
        Command::Transfers(_) => return None,
        // The changes are logged instead of the file.
        Command::ApplyDefinition(apply) => return Some(format!("apply {}", apply.file)),
        _ => command.clone(),
    };
    // An invalid value may be a hash of another algorithm, or the password itself.
    if let Command::DefineSession(define) = &mut command
        && let Some(hash) = &mut define.password_argon2id
        && hash.expose() != "none"
    {
        *hash = WITHHELD.to_owned().into();
    }
    Some(without_hashes(&serde_json::to_string(&command).ok()?))
}

/// The progress of a membership change or snapshot, or that a feature change awaits confirmation.
fn state(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::Ok(Reply::Records(result)) if result.pending => Some("awaiting confirmation".to_owned()),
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
            let failed = result.records.iter().find(|record| failures.contains(&record.outcome))?;
            Some(failed.reason.as_deref().unwrap_or("result unknown").to_owned())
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
        let user = operator_name(&context.config.admin, peer.uid);
        let suppressed = u64::from(suppressed);
        tracing::warn!(user, suppressed, "admin command denied: user lacks permission");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: only argon2 hashes were withheld.
    #[test]
    fn invalid_password_hash_is_not_logged() {
        let json = |hash| format!(r#"{{"define_session":{{"id":1,"password_argon2id":"{hash}"}}}}"#);
        for (given, logged) in [("hunter2", WITHHELD), ("$2b$12$abc", WITHHELD), ("none", "none")] {
            let command = serde_json::from_str(&json(given)).unwrap();
            assert_eq!(text(&command), Some(json(logged)));
        }
    }
}
