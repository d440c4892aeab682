//! Compares the configuration file with the state, reports the differences, and applies them on request.

use super::context::CommandContext;
use super::engine_state::EngineState;
use super::records::{kind_name, kind_of};
use super::views;
use lockstep_api::admin::protocol::{Applied, CommandResult, Problem, ProblemCode, RecordOutcome};
use lockstep_api::config::Config;
use lockstep_api::config::definition::redacted;
use lockstep_api::proposals;
use lockstep_api::proposals::Proposal;
use lockstep_record::Kind;
use lockstep_runtime::event_log;

impl CommandContext {
    /// Rereads the file. Reports how it differs from the state and the current logins, or applies
    /// the differences.
    pub async fn reload(&mut self, apply: bool, identity: &str) -> Result<CommandResult, Problem> {
        let wanted = self.read_file()?;
        let mut proposals = self.difference(&wanted).await?;
        let (schedule, notes) = self.with_calendar(&wanted.day).await?;
        if schedule.is_left_open() {
            proposals::remove_day_times(&mut proposals);
        }
        let mut reply = CommandResult {
            restart_needed: restart_needed(&self.config, &wanted),
            sections: changed(&[("day", *self.schedule.calendar() != wanted.day)]),
            notes,
            ..CommandResult::default()
        };
        // Rings, tables and files are sized at startup, and no memory is allocated while the venue
        // trades.
        let before = proposals.len();
        let sizes = [Kind::SET_BOUNDS, Kind::SET_RISK_BOUNDS];
        proposals.retain(|proposal| !sizes.contains(&kind_of(&proposal.record)));
        if proposals.len() != before {
            reply.restart_needed.push("capacity".to_owned());
        }
        if !apply {
            reply.records = proposals.into_iter().map(proposed).collect();
            return Ok(reply);
        }
        let records: Vec<_> = proposals.iter().map(|p| p.record.clone()).collect();
        reply.records = self.apply(&records, identity).await;
        for (applied, proposal) in reply.records.iter_mut().zip(&proposals) {
            applied.changes.clone_from(&proposal.changes);
        }
        let symbols = wanted.instruments.iter().map(|i| (i.id, i.symbol.clone()));
        event_log::name_instruments(symbols.collect());
        log(&reply, &proposals);
        Ok(reply)
    }

    fn read_file(&self) -> Result<Config, Problem> {
        let problem = |what: String| Problem::new(ProblemCode::Configuration, what);
        let Some(path) = &self.config.file else {
            return Err(problem("the node was not started from a file".into()));
        };
        Config::load(path).map_err(|e| problem(e.message))
    }

    async fn difference(&mut self, wanted: &Config) -> Result<Vec<Proposal>, Problem> {
        let state = EngineState::new(&self.queries);
        let proposals = proposals::explained_proposals(wanted, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        Ok(proposals)
    }
}

/// Reports the changes of a reload in the event log.
fn log(done: &CommandResult, proposals: &[Proposal]) {
    for (record, proposal) in done.records.iter().zip(proposals) {
        let changes = if record.changes.is_empty() {
            "new".to_owned()
        } else {
            record.changes.join(", ")
        };
        tracing::info!(kind = %record.kind, entry = %proposal.entry, %changes, sequence = record.sequence,
            outcome = ?record.outcome, reason = record.reason.as_deref(), "reload");
    }
    for note in &done.notes {
        tracing::warn!("reload: {note}");
    }
}

/// The changed sections that take effect only after a restart.
fn restart_needed(running: &Config, wanted: &Config) -> Vec<String> {
    // No `..`: a new section must fail to compile until it is classified here.
    let Config {
        data,
        acknowledge,
        network,
        cluster,
        journal,
        snapshot,
        streams,
        disk,
        seal,
        archive,
        capacity: _, // changes through its records
        day: _,
        admin,
        logins,
        log,
        memory,
        threads,
        firms: _,
        sessions: _,
        instruments: _,
        file: _,
    } = running;
    let sections = [
        ("data", *data != wanted.data),
        ("acknowledge", *acknowledge != wanted.acknowledge),
        ("network", *network != wanted.network),
        ("cluster", *cluster != wanted.cluster),
        ("journal", *journal != wanted.journal),
        ("snapshot", *snapshot != wanted.snapshot),
        ("streams", *streams != wanted.streams),
        ("disk", *disk != wanted.disk),
        ("seal", *seal != wanted.seal),
        ("archive", *archive != wanted.archive),
        ("admin", *admin != wanted.admin),
        ("logins", *logins != wanted.logins),
        ("log", *log != wanted.log),
        ("memory", *memory != wanted.memory),
        ("thread", *threads != wanted.threads),
    ];
    changed(&sections)
}

fn changed(sections: &[(&str, bool)]) -> Vec<String> {
    let changed = sections.iter().filter(|(_, differs)| *differs);
    changed.map(|(name, _)| (*name).to_owned()).collect()
}

fn proposed(proposal: Proposal) -> Applied {
    Applied {
        kind: kind_name(&proposal.record),
        sequence: 0,
        outcome: RecordOutcome::Proposed,
        reason: None,
        changes: proposal.changes,
        symbol: None,
        record: hex::encode(redacted(&proposal.record)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the sections `streams`, `disk` and `memory` were omitted. A reload reported no
    /// difference, and the old values stayed in force.
    #[test]
    fn reports_sections_that_need_a_restart() {
        let minimal = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
        let running = Config::parse(minimal).unwrap();
        assert_eq!(restart_needed(&running, &running), [""; 0]);
        let changed = format!(
            "{minimal}[streams]\nkeep_days = 3\n[disk]\ncancel_only_bytes = 0\n[memory]\nlock = {}\n",
            !running.memory.lock
        );
        let wanted = Config::parse(&changed).unwrap();
        assert_eq!(
            restart_needed(&running, &wanted),
            ["streams", "disk", "memory"]
        );
    }
}
