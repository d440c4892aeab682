//! The configuration file of `lockstep fix`. docs/reference/fix-session.md describes each key.

use jiff::SignedDuration;
use serde::Deserialize;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub listen: SocketAddr,
    /// `host:port` of gateways or nodes.
    pub gateways: Vec<String>,
    pub comp_id: String,
    /// The local address of the OUCH connections. If it is set, they begin with a PROXY header.
    pub proxy_source: Option<IpAddr>,
    pub state_file: PathBuf,
    pub metrics_listen: Option<SocketAddr>,
    pub connections_max: u64,
    pub logons_per_address_max: u64,
    pub resend_buffer_bytes: u64,
    pub gateway_timeout: SignedDuration,
    pub stall_timeout: SignedDuration,
    pub stale_after: SignedDuration,
    pub tls: Option<TlsConfig>,
}

/// PEM files.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The server's certificate, then any intermediate ones.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: ([127, 0, 0, 1], 9878).into(),
            gateways: Vec::new(),
            comp_id: "LOCKSTEP".to_owned(),
            proxy_source: None,
            state_file: "fix.state".into(),
            metrics_listen: None,
            connections_max: 1024,
            logons_per_address_max: 64,
            resend_buffer_bytes: 16 << 20,
            gateway_timeout: SignedDuration::from_secs(10),
            stall_timeout: SignedDuration::from_secs(10),
            stale_after: SignedDuration::from_secs(1),
            tls: None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] toml::de::Error),
    #[error("`gateways` is missing or empty; give the `network.listen` of each gateway, such as [\"10.0.0.5:9000\"]")]
    NoGateway,
    #[error("`comp_id` is {0:?}; give 1 to 32 printable ASCII characters without spaces")]
    CompId(String),
    #[error("`{key}` is {value}; give {} to {}", range.start(), range.end())]
    Range { key: &'static str, value: u64, range: RangeInclusive<u64> },
    #[error("`{key}` is {value:#}; give 1ms to 1h")]
    Duration { key: &'static str, value: SignedDuration },
}

impl Config {
    /// Paths in the file are relative to its directory.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let mut this = Self::parse(&std::fs::read_to_string(path)?)?;
        let tls_files = this.tls.iter_mut().flat_map(|tls| [&mut tls.certificate, &mut tls.key]);
        for file in tls_files.chain([&mut this.state_file]) {
            *file = path.with_file_name("").join(&file);
        }
        Ok(this)
    }

    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let this: Self = toml::from_str(text)?;
        if this.gateways.is_empty() {
            return Err(ConfigError::NoGateway);
        }
        if !(1..=32).contains(&this.comp_id.len()) || !this.comp_id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ConfigError::CompId(this.comp_id));
        }
        for (key, value, range) in [
            ("connections_max", this.connections_max, 1..=100_000),
            ("logons_per_address_max", this.logons_per_address_max, 1..=100_000),
            ("resend_buffer_bytes", this.resend_buffer_bytes, 64 << 10..=1 << 30),
        ] {
            if !range.contains(&value) {
                return Err(ConfigError::Range { key, value, range });
            }
        }
        for (key, value) in [
            ("gateway_timeout", this.gateway_timeout),
            ("stall_timeout", this.stall_timeout),
            ("stale_after", this.stale_after),
        ] {
            if !(SignedDuration::from_millis(1)..=SignedDuration::from_hours(1)).contains(&value) {
                return Err(ConfigError::Duration { key, value });
            }
        }
        Ok(this)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_key_and_the_remedy() {
        for (line, expected) in [
            ("comp_id = \"A B\"", "`comp_id` is \"A B\"; give 1 to 32"),
            ("connections_max = 0", "`connections_max` is 0; give 1 to 100000"),
            ("stale_after = \"2h\"", "`stale_after` is 2h; give 1ms to 1h"),
            ("lisen = \"127.0.0.1:1\"", "unknown field `lisen`"),
            ("[tls]\nkey = \"k\"", "missing field `certificate`"),
        ] {
            let error = Config::parse(&format!("gateways = [\"a:1\"]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(matches!(Config::parse(""), Err(ConfigError::NoGateway)));
    }
}
