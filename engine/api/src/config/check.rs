//! Validation of a node's settings: each section, and the constraints between them.

use super::{Config, Invalid, threads};

impl Config {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        threads::check(&self.threads)?;
        self.admin.check()?;
        self.journal.check()?;
        self.capacity.check()?;
        self.network.check()?;
        self.cluster.check(self.acknowledge.policy)?;
        self.day.check()?;
        self.logins.check()?;
        Ok(self.streams.check()?)
    }
}
