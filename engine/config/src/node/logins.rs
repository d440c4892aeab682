//! The `[logins]` section.

use crate::error::SettingError;
use crate::values::units::{Milliseconds, Unit};
use crate::values::validate;
use serde::{Deserialize, Serialize};

/// Rate limits for login attempts, and the keys of gateways.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LoginsConfig {
    /// After this many wrong passwords from one address (IPv6: one /64), logins from that address are rejected, except
    /// for users whose last login came from there. The count decreases over time; see `failure_period`. 0 disables the
    /// limit.
    pub address_failures_max: u32,
    /// After this many wrong passwords for one user, the user is rejected except from the address of the last login. If
    /// the user has not logged in since the host booted, no such address is known, so all of the user's logins are
    /// rejected while the failures continue. 0 disables the limit.
    pub user_failures_max: u32,
    /// Each failure count decreases by one per period.
    #[serde(rename = "failure_period", with = "Milliseconds")]
    pub failure_period_ms: u64,
    /// Limits how fast a user can log in again and again. Each successful login adds one to the user's count, and each
    /// `login_period` subtracts one. While the count is at this limit, the user's logins are rejected. 0 disables the
    /// limit.
    pub user_logins_max: u32,
    /// Each user's login count decreases by one per period.
    #[serde(rename = "login_period", with = "Milliseconds")]
    pub login_period_ms: u64,
    /// Number of addresses whose failures are counted separately, 8 to 1,048,576. Further addresses share a count.
    pub addresses_max: u32,
    /// Number of threads that hash passwords, 1 to 64; each needs 19 MiB of memory. More threads speed up the first
    /// logins after the host has booted.
    pub hash_threads: u32,
    /// Directory with the keys of the gateways that may connect, one `NAME.key` each, at most 64
    /// ([gateway.md](../how-to/gateway.md)). It is read again every second. If it does not exist, no gateway is
    /// accepted.
    pub gateway_keys: std::path::PathBuf,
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
            gateway_keys: "gateway-keys".into(),
        }
    }
}

impl LoginsConfig {
    /// Checks the ranges of the values.
    pub fn check(&self) -> Result<(), SettingError> {
        validate::nonzero("logins.failure_period", self.failure_period_ms)?;
        validate::nonzero("logins.login_period", self.login_period_ms)?;
        validate::range("logins.addresses_max", self.addresses_max, 8..=1 << 20)?;
        validate::range("logins.hash_threads", self.hash_threads, 1..=64)
    }
}
