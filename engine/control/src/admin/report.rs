//! Reports to the event log what operators did: who, what, and with which result.

use super::server::CommandContext;
use lockstep_api::admin::protocol::{Command, Outcome, Problem, ProblemCode};
use lockstep_api::config::Peer;
use lockstep_runtime::event_log;
use serde_json::Value;
use std::fs;

/// Refused attempts in the log: this number at once, then one in each period. Any user of the host can cause them.
pub const REFUSALS_BURST: u32 = 20;
pub const REFUSALS_PERIOD_NS: u64 = 1_000_000_000;
/// Highest number of characters that are shown of a command. The journal has the whole command.
const COMMAND_LENGTH_MAX: usize = 500;

/// The name of a user of this host, if `/etc/passwd` has it.
#[expect(clippy::disallowed_methods, reason = "the name is only displayed")]
fn user_name(uid: u32) -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let named = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let (name, id) = (fields.next()?, fields.nth(1)?);
        (id.parse() == Ok(uid)).then(|| name.to_owned())
    });
    named.unwrap_or_else(|| uid.to_string())
}

/// The last answer to a command that is repeated until it is done. `lockstep cluster replace` asks five times a second, for as long
/// as it takes somebody to set up a machine.
#[derive(Debug, Default)]
pub struct Steps(Option<Value>);

impl Steps {
    /// Whether the answer is the last one again, so that the log need not have it.
    pub fn is_repetition(&mut self, command: &Command, outcome: &Outcome) -> bool {
        let is_step = matches!(
            command,
            Command::ReplaceNode(_)
                | Command::AddNode(_)
                | Command::RemoveNode(_)
                | Command::SetPolicy(_)
        );
        let step = match outcome {
            Outcome::Ok(answer) if is_step => {
                let mut step = answer.clone();
                // This differs each time.
                step.as_object_mut().map(|fields| fields.remove("lacks"));
                Some(step)
            }
            _ => None,
        };
        let is_same = step.is_some() && step == self.0;
        self.0 = step;
        is_same
    }
}

/// Logs a command and its result. Commands that only read are left out, because a dashboard may send them all day.
pub fn command(peer: &Peer, identity: &str, command: &Command, outcome: &Outcome) {
    if command.is_view() {
        return;
    }
    if let Command::DefineInstrument(defined) = command
        && let Some(symbol) = &defined.symbol
    {
        event_log::name_instruments(vec![(defined.id, symbol.clone())]);
    }
    let text = serde_json::to_string(command).unwrap_or_default();
    let text: String = text.chars().take(COMMAND_LENGTH_MAX).collect();
    let operator = user_name(peer.uid);
    match refusal(outcome) {
        None => tracing::info!(
            operator,
            identity,
            command = text,
            state = state(outcome),
            "operator's command done"
        ),
        Some(reason) => {
            tracing::warn!(
                operator,
                identity,
                command = text,
                reason,
                "operator's command refused"
            );
        }
    }
}

/// How far a change of the group's members is, or that a change of the rules has no effect yet.
fn state(outcome: &Outcome) -> Option<&str> {
    match outcome {
        Outcome::Ok(answer) if answer["waits"] == true => Some("waits for another user"),
        Outcome::Ok(answer) => answer.get("state")?.as_str(),
        Outcome::Error(_) => None,
    }
}

/// The reason why a command was refused, completely or in part.
fn refusal(outcome: &Outcome) -> Option<String> {
    let answer = match outcome {
        Outcome::Error(problem) => return Some(problem.message.clone()),
        Outcome::Ok(answer) => answer,
    };
    let records = answer.get("records")?.as_array()?;
    let failed = |record: &&Value| record["outcome"] == "refused" || record["outcome"] == "unknown";
    let refused = records.iter().find(failed)?;
    let reason = refused["reason"].as_str();
    Some(reason.unwrap_or("its result is not known").to_owned())
}

/// Logs that a user tried something which this user may not do.
pub fn not_permitted(context: &mut CommandContext, peer: &Peer, problem: &Problem) {
    if problem.code != ProblemCode::NotPermitted {
        return;
    }
    if let Some(left_out_before) = context.refusals.take(context.platform.wall_ns()) {
        let (user, left_out_before) = (user_name(peer.uid), u64::from(left_out_before));
        tracing::warn!(
            user,
            left_out_before,
            "admin command of a user without permission"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_api::admin::protocol::RemoveNode;
    use serde_json::json;

    /// Story: `cluster add` waited for a machine, and wrote five lines a second to the event log.
    #[test]
    fn a_command_that_waits_is_logged_when_its_state_changes() {
        let mut steps = Steps::default();
        let command = Command::RemoveNode(RemoveNode { node: 4 });
        let mut is_logged = |answer: Value| {
            let outcome = Outcome::Ok(answer);
            !steps.is_repetition(&command, &outcome)
        };
        assert!(is_logged(json!({"node": 4, "state": "awaited"})));
        assert!(!is_logged(json!({"node": 4, "state": "awaited"})));
        assert!(is_logged(
            json!({"node": 4, "state": "filling", "lacks": 9})
        ));
        assert!(!is_logged(
            json!({"node": 4, "state": "filling", "lacks": 3})
        ));
        assert!(is_logged(json!({"node": 4, "state": "done"})));
        // Other commands are always logged, however often they are given.
        let close = Outcome::Ok(Value::Null);
        assert!(!steps.is_repetition(&Command::CloseDay, &close));
        assert!(!steps.is_repetition(&Command::CloseDay, &close));
    }
}
