//! Writes an audit record with the operator's identity before a cluster command is passed to
//! consensus.
//!
//! **Invariant:** the audit record precedes every batch that its command causes. So whichever leader commits a change
//! has committed the record too (decision 0061). A promotion needs none: its own membership record has the operator. A
//! leadership transfer commits no change, and never depends on its record.

use crate::admin::context::CommandContext;
use crate::admin::submit::RESULT_TIMEOUT;
use lockstep_admin_api::protocol::{Command, Problem, ProblemCode};
use lockstep_config::definition::record;
use lockstep_pipeline::status::audit::AuditEntry;
use lockstep_record::PartTag;
use lockstep_record::command::ClusterCommand;
use serde_json::Value;
use std::time::Duration;

/// Limit of tracked unfinished commands. Beyond it, a poll writes its audit record again.
const UNFINISHED_MAX: usize = 16;

impl CommandContext {
    /// Records a cluster command. If that fails, the command must not be executed.
    pub(crate) async fn audit(&mut self, command: &Command, identity: &str) -> Result<(), Problem> {
        let entry =
            || AuditEntry { node: self.config.cluster.node, command: words(command), identity: identity.to_owned() };
        let entry = match command {
            _ if self.cluster.is_none() || !command.has_effect() => return Ok(()),
            Command::AcceptLoss(_) => {
                self.status.audit.offer(Some(entry()));
                return Ok(());
            }
            // A leader whose log buffer is full must still transfer leadership. Its successor then writes the record.
            Command::TransferLeadership(_) if self.status.leading().is_some() => {
                let timeout = Duration::from_millis(self.config.cluster.election_timeout_ms);
                let entry = entry();
                let is_written = self.submitter.sequence(&audit_record(&entry), timeout).await;
                self.status.audit.offer((!is_written).then_some(entry));
                return Ok(());
            }
            Command::AddNode(_)
            | Command::RemoveNode(_)
            | Command::ReplaceNode(_)
            | Command::SetPolicy(_)
            | Command::SwitchSite(_)
                if self.status.leading().is_some() =>
            {
                (self.status.term_tag(), entry())
            }
            _ => return Ok(()),
        };
        if self.unfinished.0.contains(&entry) {
            return Ok(());
        }
        let record = audit_record(&entry.1);
        if !self.submitter.sequence(&record, RESULT_TIMEOUT).await {
            let (code, why) = if self.status.term_tag() == entry.0 {
                (ProblemCode::Refused, "the sequencer is not accepting records")
            } else {
                (ProblemCode::NotLeader, "this node has just lost leadership")
            };
            let what = format!("cannot record the command: {why}; nothing was done. See `lockstep cluster status`");
            return Err(Problem::new(code, what));
        }
        let unfinished = &mut self.unfinished.0;
        unfinished.retain(|(_, other)| other.identity != identity);
        unfinished.insert(0, entry);
        unfinished.truncate(UNFINISHED_MAX);
        Ok(())
    }
}

pub(crate) fn audit_record(entry: &AuditEntry) -> Vec<u8> {
    let parts = [(PartTag::COMMAND, entry.command.clone().into_bytes())];
    record(&ClusterCommand { node: entry.node }, &parts, &entry.identity)
}

/// Formats the request with its admin protocol names: `replace_node by=4 node=2`.
fn words(command: &Command) -> String {
    fn word(value: &Value) -> String {
        value.as_str().map_or_else(|| value.to_string(), str::to_owned)
    }
    let request = serde_json::to_value(command).unwrap_or_default();
    let Some((name, fields)) = request.as_object().and_then(|one| one.iter().next()) else {
        return word(&request);
    };
    let fields = fields.as_object().into_iter().flatten();
    fields.fold(name.clone(), |text, (field, value)| format!("{text} {field}={}", word(value)))
}
