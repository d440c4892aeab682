//! The `[monitor]` section.

use crate::error::SettingError;
use crate::values::validate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The default port of `lockstep monitor`.
pub const MONITOR_PORT: u16 = 9190;

/// Settings of `lockstep monitor` ([monitoring.md](../how-to/monitoring.md)), a separate process. The node does not use
/// them.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct MonitorConfig {
    /// Listen address for metrics, health checks and the console. Any address but loopback requires `token_file`.
    pub listen: SocketAddr,
    /// A file with a secret of 16 to 256 printable characters. With it, every path but `/ready` and `/leader` requires
    /// that secret, as a bearer token or as the password of HTTP basic authentication.
    pub token_file: Option<PathBuf>,
    /// The host names under which clients reach the monitor, without ports. Other names are refused, except
    /// `localhost`.
    pub host_names: Vec<String>,
    /// The consoles that this one links to, each as `NODE=URL`. A node without an entry is expected at the host of its
    /// client address, on the port that `lockstep init` assigns.
    pub consoles: Vec<String>,
}

impl Default for MonitorConfig {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, MONITOR_PORT).into(),
            token_file: None,
            host_names: Vec::new(),
            consoles: Vec::new(),
        }
    }
}

impl MonitorConfig {
    /// Checks each value. A missing token is an error only for the monitor, because a flag can name it.
    pub fn check(&self) -> Result<(), SettingError> {
        self.console_urls()?;
        let allowed = "letters, digits or `.-_`, without a port";
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b".-_".contains(byte);
        self.host_names.iter().try_for_each(|name| validate::name("monitor.host_names", name, 253, allowed, is_allowed))
    }

    /// The URLs of [`Self::consoles`], by node. A browser follows them, so only HTTP and HTTPS are accepted.
    pub fn console_urls(&self) -> Result<BTreeMap<u64, String>, SettingError> {
        let parse = |entry: &str| {
            let (node, url) = entry.split_once('=')?;
            let is_web = url.starts_with("http://") || url.starts_with("https://");
            Some((node.parse().ok().filter(|_| is_web)?, url.to_owned()))
        };
        let invalid = |entry: &str| SettingError::NotConsole { entry: entry.to_owned() };
        self.consoles.iter().map(|entry| parse(entry).ok_or_else(|| invalid(entry))).collect()
    }
}
