//! Validation of a whole configuration: each section, each entry, and the constraints between them.

use super::{Config, threads, validate};

impl Config {
    pub(super) fn check(&self) -> Result<(), String> {
        threads::check(&self.threads)?;
        self.admin.check()?;
        self.journal.check()?;
        self.capacity.check()?;
        self.network.check()?;
        self.cluster.check(self.acknowledge.policy)?;
        self.day.check()?;
        self.logins.check()?;
        self.streams.check()?;
        self.check_unique_names()?;
        let capacity = &self.capacity;
        for firm in &self.firms {
            check_entry("firm", firm.id, capacity.firms_max, || firm.check())?;
        }
        for session in &self.sessions {
            check_entry("session", session.id, capacity.sessions_max, || {
                session.check(&self.firms)
            })?;
        }
        let id_max = capacity.instruments_max.min(65_535);
        for instrument in &self.instruments {
            check_entry("instrument", instrument.id, id_max, || {
                instrument.check()?;
                let schedule = instrument.schedule();
                schedule.map_or(Ok(()), |schedule| self.day.check_schedule(&schedule))
            })?;
        }
        Ok(())
    }

    fn check_unique_names(&self) -> Result<(), String> {
        validate::unique("firm id", self.firms.iter().map(|f| f.id))?;
        validate::unique("firm code", self.firms.iter().map(|f| &f.code))?;
        validate::unique("session id", self.sessions.iter().map(|s| s.id))?;
        let users = self.sessions.iter().map(|s| s.user.to_ascii_uppercase());
        validate::unique("session user", users)?;
        validate::unique("instrument id", self.instruments.iter().map(|i| i.id))?;
        validate::unique(
            "instrument symbol",
            self.instruments.iter().map(|i| &i.symbol),
        )
    }
}

/// Checks an entry's id and runs its own check. An error is prefixed with the entry.
fn check_entry(
    kind: &str,
    id: u32,
    id_max: u32,
    check: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    if !(1..=id_max).contains(&id) {
        return Err(format!(
            "{kind} id {id}: must be 1 to {id_max} (see capacity.{kind}s_max)"
        ));
    }
    check().map_err(|error| format!("{kind} {id}: {error}"))
}
