//! Compares the configuration file with the state, reports the differences, and applies them on request.
//!
//! A user's password is only in the file, the user's session only in the log. `lockstep_order_entry::credentials` makes both
//! take effect together.

use super::context::CommandContext;
use super::engine_state::EngineState;
use super::records::{kind_name, kind_of};
use super::{translate, views};
use lockstep_api::admin::protocol::{
    Applied, CommandResult, LoginChange, LoginChanged, Problem, ProblemCode, RecordOutcome,
};
use lockstep_api::config::Config;
use lockstep_api::proposals;
use lockstep_api::proposals::Proposal;
use lockstep_order_entry::credentials::{self, Difference};
use lockstep_order_entry::passwords;
use lockstep_order_entry::passwords::Credential;
use lockstep_record::Kind;
use lockstep_runtime::event_log;
use std::collections::HashSet;

impl CommandContext {
    /// Rereads the file. Reports how it differs from the state and the current logins, or applies
    /// the differences.
    pub async fn reload(&mut self, apply: bool, identity: &str) -> Result<CommandResult, Problem> {
        let wanted = self.read_file()?;
        let credentials = passwords::credentials(&wanted)
            .map_err(|e| Problem::new(ProblemCode::Configuration, e.message))?;
        let in_force = self.passwords.all();
        let differences = credentials::differences(&in_force, &credentials);
        let mut proposals = self.difference(&wanted).await?;
        let (schedule, notes) = self.with_calendar(&wanted.day).await?;
        if schedule.is_left_open() {
            proposals::remove_day_times(&mut proposals);
        }
        let mut reply = CommandResult {
            restart_needed: restart_needed(&self.config, &wanted),
            sections: changed(&[("day", self.config.day != wanted.day)]),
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
            let proposed = |difference| login_changed(difference, RecordOutcome::Proposed);
            reply.logins = differences.iter().map(proposed).collect();
            return Ok(reply);
        }
        let records: Vec<_> = proposals.iter().map(|p| p.record.clone()).collect();
        self.suspend_logins(&in_force, &differences, &proposals);
        reply.records = self.apply(&records, identity).await;
        for (applied, proposal) in reply.records.iter_mut().zip(&proposals) {
            applied.changes.clone_from(&proposal.changes);
        }
        let results = reply.records.iter().map(|record| record.outcome);
        reply.logins = self.take_over(
            &in_force,
            &credentials,
            &differences,
            proposals.iter().zip(results),
        );
        let disconnects = self.disconnect_removed(&in_force, identity).await;
        reply.records.extend(disconnects);
        // Calendar, firms, sessions and instruments take effect now; the rest of the file at the next start.
        self.schedule = schedule;
        self.take_file(wanted);
        log(&reply, &proposals);
        Ok(reply)
    }

    /// Withdraws the old credential of each session whose definition and login both change. Otherwise the client that
    /// the definition disconnects could log in again with it, and trade for the session's new firm.
    fn suspend_logins(
        &self,
        in_force: &[Credential],
        differences: &[Difference],
        proposals: &[Proposal],
    ) {
        let redefined: HashSet<u32> = proposals.iter().filter_map(|p| p.session).collect();
        let changed: HashSet<u32> = differences.iter().map(|d| d.session).collect();
        let stays =
            |c: &&Credential| !(redefined.contains(&c.session) && changed.contains(&c.session));
        self.passwords
            .replace(in_force.iter().filter(stays).cloned().collect());
    }

    /// Disconnects the sessions that had a credential `before` and have none now.
    async fn disconnect_removed(&mut self, before: &[Credential], identity: &str) -> Vec<Applied> {
        let kept: HashSet<u32> = self.passwords.all().iter().map(|c| c.session).collect();
        let removed = before.iter().filter(|c| !kept.contains(&c.session));
        let records: Vec<_> = removed.map(|c| translate::disconnect(c.session)).collect();
        self.apply(&records, identity).await
    }

    /// Adopts the sections that take effect without a restart.
    fn take_file(&mut self, wanted: Config) {
        let symbols = wanted.instruments.iter().map(|i| (i.id, i.symbol.clone()));
        event_log::name_instruments(symbols.collect());
        self.config.day = wanted.day;
        self.config.firms = wanted.firms;
        self.config.sessions = wanted.sessions;
        self.config.instruments = wanted.instruments;
        self.config.file_text = wanted.file_text;
    }

    /// Rereads a changed configuration file when this node becomes leader: an operator may have
    /// reloaded it on the previous leader. If it cannot be read, the current configuration stays.
    /// Returns whether a new one was adopted.
    #[expect(
        clippy::disallowed_methods,
        reason = "the configuration file is not part of the node's data"
    )]
    pub(super) fn reread_file(&mut self) -> bool {
        let Some(path) = &self.config.file else {
            return false;
        };
        let text = std::fs::read_to_string(path).ok();
        if text.is_some() && text.as_deref() == self.config.file_text.as_deref() {
            return false;
        }
        let wanted = self.read_file().and_then(|wanted| {
            let checked = passwords::credentials(&wanted);
            checked.map_err(|e| Problem::new(ProblemCode::Configuration, e.message))?;
            Ok(wanted)
        });
        match wanted {
            Ok(wanted) => {
                tracing::info!(
                    "cluster: the configuration file has changed; reloaded its calendar and passwords"
                );
                self.take_file(wanted);
                true
            }
            Err(problem) => {
                tracing::error!(
                    problem = %problem.message,
                    "cluster: cannot reload the configuration file; keeping the previous calendar and passwords"
                );
                false
            }
        }
    }

    /// Puts the file's credentials into force, except those of sessions whose definition was not applied.
    fn take_over<'a>(
        &mut self,
        in_force: &[Credential],
        wanted: &[Credential],
        differences: &[Difference],
        results: impl Iterator<Item = (&'a Proposal, RecordOutcome)>,
    ) -> Vec<LoginChanged> {
        let refused = results.filter(|(_, result)| *result != RecordOutcome::Applied);
        let refused: HashSet<u32> = refused
            .filter_map(|(proposal, _)| proposal.session)
            .collect();
        let effective = credentials::after_reload(in_force, wanted, &refused);
        let left = credentials::differences(&effective, wanted);
        let result = |difference: &Difference| {
            let is_left = match difference.change {
                LoginChange::Removed => effective.iter().any(|c| c.user == difference.user),
                _ => left.iter().any(|left| left.user == difference.user),
            };
            if is_left {
                RecordOutcome::Refused
            } else {
                RecordOutcome::Applied
            }
        };
        let changed = differences
            .iter()
            .map(|d| login_changed(d, result(d)))
            .collect();
        self.passwords.replace(effective);
        changed
    }

    /// Sets the logins after the startup definitions were applied. Sessions in `refused` keep the
    /// user that the log has.
    pub fn settle_logins(&mut self, refused: &HashSet<u32>) {
        // The node started with this configuration, so its credentials are valid.
        let wanted = passwords::credentials(&self.config).unwrap_or_default();
        let effective = credentials::after_reload(&self.passwords.all(), &wanted, refused);
        for difference in credentials::differences(&effective, &wanted) {
            let (user, session) = (difference.user, difference.session);
            tracing::warn!(
                ?user,
                session,
                "configured login ignored: its session definition was refused"
            );
        }
        self.passwords.replace(effective);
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
    for login in &done.logins {
        tracing::info!(user = %login.user, session = login.session, change = ?login.change,
            outcome = ?login.outcome, "login");
    }
    for note in &done.notes {
        tracing::warn!("reload: {note}");
    }
}

fn login_changed(difference: &Difference, outcome: RecordOutcome) -> LoginChanged {
    LoginChanged {
        user: String::from_utf8_lossy(difference.user.as_bytes()).into_owned(),
        session: difference.session,
        change: difference.change,
        outcome,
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
        file_text: _,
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
        record: hex::encode(&proposal.record),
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
