//! Executes a request on this node, at most once per idempotency key, and encodes its response (decision 0072).

use super::command_log;
use crate::admin::commands::{feature, transfer};
use crate::admin::context::CommandContext;
use crate::admin::response::response;
use crate::admin::views;
use lockstep_admin_api::protocol::{
    Applied, Command, CommandResult, Outcome, Problem, ProblemCode, RecordOutcome, Request,
};
use lockstep_core::StateMachine;
use lockstep_journal::Checksum;

impl CommandContext {
    /// Executes and logs an authorised request. Returns the payload of the response frame, or `None` if nothing was
    /// done because this node has just lost leadership.
    pub(super) async fn execute_request(&mut self, request: &Request, identity: &str) -> Option<Vec<u8>> {
        let command = &request.command;
        let (outcome, next) = match request.idempotency_key {
            Some(key) if command.appends_records() => (self.execute_once(command, key.0, identity).await, None),
            _ => {
                let after = request.after.unwrap_or(0);
                self.execute_page(command, after, identity).await
            }
        };
        let is_deposed = matches!(&outcome, Outcome::Error(problem) if problem.code == ProblemCode::NotLeader);
        if is_deposed && command.attributes().is_forwarded {
            return None;
        }
        // A dashboard may send queries all day.
        if !command.is_view() && !self.repeats.is_repetition(&outcome) {
            command_log::command(identity, command, &outcome);
        }
        Some(response(request.id, outcome, next))
    }

    async fn execute_once(&mut self, command: &Command, key: u64, identity: &str) -> Outcome {
        let checksum = Checksum::of(&serde_json::to_vec(command).unwrap_or_default()).0;
        let fingerprint = u32::from_le_bytes(*checksum.first_chunk().expect("four bytes"));
        // If this query times out, the state machine still refuses a duplicate.
        if let Some(earlier) = self.earlier_outcome(command, key, fingerprint).await {
            return earlier;
        }
        self.submitter.begin_command(key, fingerprint);
        let (outcome, _) = self.execute_page(command, 0, identity).await;
        if !self.submitter.end_command() {
            return outcome;
        }
        let earlier = self.earlier_outcome(command, key, fingerprint).await;
        earlier.unwrap_or_else(|| Outcome::Error(views::timed_out()))
    }

    /// The outcome of an earlier attempt. `None` if there was none, or if the engine times out.
    async fn earlier_outcome(&mut self, command: &Command, key: u64, fingerprint: u32) -> Option<Outcome> {
        let read = move |machine: &StateMachine, found: &mut _| {
            let rule_at =
                |sequence| machine.rules().iter().find(|it| it.since.sequence == sequence).map(|it| it.number);
            *found = machine.command_result(key).map(|earlier| (earlier, rule_at(earlier.sequence)));
        };
        let (earlier, rule) = self.queries.ask(None, read).await.flatten()?;
        let sequence = earlier.sequence.0;
        let kind = earlier.kind.name().unwrap_or("unknown");
        if earlier.fingerprint != fingerprint {
            let what = format!(
                "idempotency key {key} belongs to a different command, which was executed as record {sequence} ({kind}); nothing \
                 was done. Use a new key for a new command"
            );
            return Some(Outcome::Error(Problem::new(ProblemCode::Refused, what)));
        }
        let (outcome, reason) = match earlier.refusal {
            None => (RecordOutcome::Applied, None),
            Some(why) => {
                let reason = views::refusal_text(&self.queries, why).await;
                (RecordOutcome::Refused, Some(reason))
            }
        };
        let record = Applied {
            kind: kind.to_owned(),
            sequence,
            outcome,
            reason,
            symbol: None,
            scale: None,
            orders_canceled: None,
            record: String::new(),
        };
        let operators = feature::operators(&self.queries).await.ok()?;
        let note = format!(
            "an earlier attempt executed this command, and it was not repeated. `lockstep {}` shows the current state",
            command.attributes().verification
        );
        let mut result = CommandResult {
            records: vec![record],
            notes: vec![note],
            pending: operators.pending.is_some_and(|it| it.record == sequence),
            rule,
            ..CommandResult::default()
        };
        transfer::set_outcome(&mut result, earlier.refusal);
        Some(Outcome::Ok(result.into()))
    }
}
