//! The file of `lockstep feed --trading-api`. docs/reference/trading-api.md describes each key.

use bytesize::ByteSize;
use lockstep_server_common::tls::TlsConfig;
use serde::{Deserialize, Deserializer};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// A wrong signature is checked against every master key.
const PREVIOUS_KEYS_MAX: usize = 3;
const HISTORY_BYTES_MIN: u64 = 4 << 20;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub listen: SocketAddr,
    /// `host:port` of gateways or nodes.
    pub gateways: Vec<String>,
    /// The local address of the OUCH connections. If it is set, they begin with a PROXY header.
    pub proxy_source: Option<IpAddr>,
    /// The master key, from which new API keys are derived.
    pub key_file: PathBuf,
    /// Earlier master keys, whose API keys are still accepted.
    pub previous_key_files: Vec<PathBuf>,
    pub tls: Option<TlsConfig>,
    /// The operator's statement that a proxy in front of `listen` terminates TLS.
    pub behind_proxy: bool,
    pub metrics_listen: Option<SocketAddr>,
    pub connections_max: u32,
    pub keys_max: u32,
    /// For each key.
    pub requests_per_second_max: u32,
    /// For each key.
    pub open_orders_max: u32,
    /// The database of orders and fills. See [`Self::history_path`].
    pub history_file: Option<PathBuf>,
    pub history_days: u32,
    #[serde(deserialize_with = "history_size")]
    pub history_bytes_max: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: ([127, 0, 0, 1], 9181).into(),
            gateways: Vec::new(),
            proxy_source: None,
            key_file: "trading.key".into(),
            previous_key_files: Vec::new(),
            tls: None,
            behind_proxy: false,
            metrics_listen: None,
            connections_max: 12_000,
            keys_max: 2_000,
            requests_per_second_max: 100,
            open_orders_max: 1_000,
            history_file: None,
            history_days: 90,
            history_bytes_max: 16 << 30,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] toml::de::Error),
    #[error("`gateways` is missing or empty; give the `network.listen` of each gateway, such as [\"10.0.0.5:9002\"]")]
    NoGateway,
    #[error("`previous_key_files` has {0} entries; give at most {PREVIOUS_KEYS_MAX}")]
    PreviousKeys(usize),
    #[error(
        "`listen` is {0}, where an eavesdropper could repeat a signed order; add a [tls] table, listen on 127.0.0.1, or \
         set `behind_proxy = true` if a proxy terminates TLS"
    )]
    Unencrypted(SocketAddr),
    #[error("`{key}` is {value}; give {} to {}", range.start(), range.end())]
    Range { key: &'static str, value: u32, range: RangeInclusive<u32> },
}

impl Config {
    /// Paths in the file are relative to its directory.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let mut this = Self::parse(&std::fs::read_to_string(path)?)?;
        let tls_files = this.tls.iter_mut().flat_map(|tls| [&mut tls.certificate, &mut tls.key]);
        for file in
            tls_files.chain(&mut this.previous_key_files).chain([&mut this.key_file]).chain(&mut this.history_file)
        {
            *file = path.with_file_name("").join(&file);
        }
        Ok(this)
    }

    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let this: Self = toml::from_str(text)?;
        if this.gateways.is_empty() {
            return Err(ConfigError::NoGateway);
        }
        if this.previous_key_files.len() > PREVIOUS_KEYS_MAX {
            return Err(ConfigError::PreviousKeys(this.previous_key_files.len()));
        }
        if this.tls.is_none() && !this.behind_proxy && !this.listen.ip().is_loopback() {
            return Err(ConfigError::Unencrypted(this.listen));
        }
        for (key, value, range) in [
            ("connections_max", this.connections_max, 16..=1_000_000),
            ("keys_max", this.keys_max, 1..=10_000),
            ("requests_per_second_max", this.requests_per_second_max, 1..=10_000),
            ("open_orders_max", this.open_orders_max, 1..=100_000),
            ("history_days", this.history_days, 1..=3_660),
        ] {
            if !range.contains(&value) {
                return Err(ConfigError::Range { key, value, range });
            }
        }
        Ok(this)
    }

    /// The files of all master keys.
    pub fn key_files(&self) -> impl Iterator<Item = &PathBuf> {
        std::iter::once(&self.key_file).chain(&self.previous_key_files)
    }

    /// `history_file`, or else a file beside the feed's state file, or else beside the configuration file.
    pub fn history_path(&self, config_file: &Path, state_file: Option<&Path>) -> PathBuf {
        match (&self.history_file, state_file) {
            (Some(path), _) => path.clone(),
            (None, Some(state_file)) => state_file.with_added_extension("history"),
            (None, None) => config_file.with_file_name("trading.history"),
        }
    }

    /// The descriptors that it can need. A key has two OUCH connections while it logs in.
    pub fn descriptors_max(&self) -> u32 {
        self.connections_max + 2 * self.keys_max
    }
}

/// A number of bytes, or a size with a unit.
fn history_size<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let value = toml::Value::deserialize(from)?;
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match text.parse() {
        Ok(ByteSize(bytes)) if bytes >= HISTORY_BYTES_MIN => Ok(bytes),
        _ => Err(serde::de::Error::custom(format!(
            "`history_bytes_max` is {value}; give at least {}, such as \"16GiB\"",
            ByteSize(HISTORY_BYTES_MIN)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_needs_neither_tls_nor_a_proxy() {
        let parse = |lines: &str| Config::parse(&format!("gateways = [\"a:1\"]\n{lines}")).map_err(|it| it.to_string());
        assert!(parse("").is_ok() && parse("listen = \"[::1]:1\"").is_ok());
        assert!(parse("listen = \"0.0.0.0:1\"").unwrap_err().contains("behind_proxy"));
        assert!(parse("listen = \"0.0.0.0:1\"\nbehind_proxy = true").is_ok());
        assert!(parse("listen = \"0.0.0.0:1\"\ntls = { certificate = \"c\", key = \"k\" }").is_ok());
        assert_eq!(parse("keys_max = 0").unwrap_err(), "`keys_max` is 0; give 1 to 10000");
    }
}
