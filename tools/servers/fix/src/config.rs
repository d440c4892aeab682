//! The configuration file of `lockstep fix`. docs/reference/fix-session.md describes each key.

use jiff::SignedDuration;
use lockstep_record::PARTITION_MAX;
pub use lockstep_server_common::tls::TlsConfig;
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
    /// The `cluster.partition` of the venue behind them.
    pub partition: u8,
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

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: ([127, 0, 0, 1], 9878).into(),
            gateways: Vec::new(),
            partition: 0,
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
            ("partition", u64::from(this.partition), 0..=u64::from(PARTITION_MAX)),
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
    use std::assert_matches;

    /// Every later release must accept this file, with the same meaning (docs/reference/compatibility.md).
    #[test]
    fn the_keys_of_0_2_0_are_frozen() {
        let text = r#"
            listen = "0.0.0.0:9879"
            gateways = ["10.1.0.1:9002", "gateway2.example:9002"]
            partition = 3
            comp_id = "VENUE"
            proxy_source = "10.1.0.9"
            state_file = "state/fix"
            metrics_listen = "127.0.0.1:9191"
            connections_max = 100
            logons_per_address_max = 8
            resend_buffer_bytes = 65536
            gateway_timeout = "1m"
            stall_timeout = "5s"
            stale_after = "500ms"
            tls = { certificate = "chain.pem", key = "key.pem" }
        "#;
        let it = Config::parse(text).unwrap();
        assert_eq!(it.listen.to_string(), "0.0.0.0:9879");
        assert_eq!(it.gateways, ["10.1.0.1:9002", "gateway2.example:9002"]);
        assert_eq!(it.partition, 3);
        assert_eq!(it.comp_id, "VENUE");
        assert_eq!(it.proxy_source.unwrap().to_string(), "10.1.0.9");
        assert_eq!(it.metrics_listen.unwrap().to_string(), "127.0.0.1:9191");
        assert_eq!([it.connections_max, it.logons_per_address_max, it.resend_buffer_bytes], [100, 8, 65_536]);
        let durations = [it.gateway_timeout, it.stall_timeout, it.stale_after];
        assert_eq!(durations, [60_000, 5_000, 500].map(SignedDuration::from_millis));
        let tls = it.tls.unwrap();
        assert_eq!([it.state_file, tls.certificate, tls.key], ["state/fix", "chain.pem", "key.pem"].map(PathBuf::from));
    }

    #[test]
    fn errors_name_the_key_and_the_remedy() {
        for (line, expected) in [
            ("comp_id = \"A B\"", "`comp_id` is \"A B\"; give 1 to 32"),
            ("partition = 128", "`partition` is 128; give 0 to 127"),
            ("connections_max = 0", "`connections_max` is 0; give 1 to 100000"),
            ("stale_after = \"2h\"", "`stale_after` is 2h; give 1ms to 1h"),
            ("lisen = \"127.0.0.1:1\"", "unknown field `lisen`"),
            ("[tls]\nkey = \"k\"", "missing field `certificate`"),
        ] {
            let error = Config::parse(&format!("gateways = [\"a:1\"]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert_matches!(Config::parse(""), Err(ConfigError::NoGateway));
    }
}
