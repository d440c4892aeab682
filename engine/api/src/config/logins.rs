//! The section `logins`: how many login attempts and failures are allowed.

use super::written::{self, Notation};
use serde::{Deserialize, Serialize};

/// The section `[logins]` of the configuration. A maximum of 0 means no limit.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LoginsConfig {
    /// Number of failed logins from one address (IPv6: one /64) after which it is refused.
    pub address_failures_max: u32,
    /// Number of failed logins for one user, from any address, after which this user is refused at new addresses.
    pub user_failures_max: u32,
    /// One failure is forgotten in each period of this length.
    #[serde(rename = "failure_period", with = "written::Milliseconds")]
    pub failure_period_ms: u64,
    /// Number of accepted logins of one user after which this user is refused.
    pub user_logins_max: u32,
    /// One accepted login is forgotten in each period of this length.
    #[serde(rename = "login_period", with = "written::Milliseconds")]
    pub login_period_ms: u64,
    /// Number of addresses that are counted separately.
    pub addresses_max: u32,
    /// Number of threads that hash passwords. Each needs 19 MiB of memory.
    pub hash_threads: u32,
}

impl Default for LoginsConfig {
    fn default() -> Self {
        Self {
            address_failures_max: 100,
            user_failures_max: 20,
            failure_period_ms: 3_000,
            user_logins_max: 100,
            login_period_ms: 500,
            addresses_max: 4_096,
            hash_threads: 1,
        }
    }
}

impl LoginsConfig {
    /// Checks the values. The error names the key and what is allowed.
    pub fn check(&self) -> Result<(), String> {
        if self.failure_period_ms == 0 || self.login_period_ms == 0 {
            return Err("logins.failure_period and login_period must not be 0".into());
        }
        if !(8..=1 << 20).contains(&self.addresses_max) {
            return Err("logins.addresses_max: must be 8..=1048576".into());
        }
        if !(1..=64).contains(&self.hash_threads) {
            return Err("logins.hash_threads: must be 1..=64".into());
        }
        Ok(())
    }
}
