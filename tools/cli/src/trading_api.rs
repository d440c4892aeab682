//! What `admin issue-key` and `doctor` can learn about the trading API: its file, and the metrics of its process.

use crate::config_file::{TRADING_PATHS, first_existing};
use crate::setup::host::{TRADING_METRICS_PORT, local};
use crate::setup::trading::CONFIG_NAME;
use lockstep_web::trading::Config;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// The API's configuration file: beside the master key, or else at a default path.
pub fn find_config(key_file: Option<&Path>) -> Option<PathBuf> {
    match key_file.map(|path| path.with_file_name(CONFIG_NAME)) {
        Some(beside) if beside.exists() => Some(beside),
        _ => first_existing(&TRADING_PATHS).ok(),
    }
}

/// The process of the API. It keeps the master keys that it has read at its start, whatever the files have now.
pub struct RunningApi {
    pub address: SocketAddr,
    /// The fingerprints of the loaded master keys. Release 0.3.0 reports none.
    pub master_keys: Vec<String>,
    /// The keys of release 0.3.0 that were used since its start.
    pub legacy_keys: Vec<String>,
    /// `None` before release 0.5.0.
    pub keys_max: Option<u32>,
    /// `lockstep_trading_key_away_seconds` by key. `None` before release 0.5.0, or while the history is not available.
    pub away_seconds: Option<BTreeMap<String, u64>>,
}

impl RunningApi {
    /// Reads `metrics_listen`, or without a configuration the address that `init` writes. `None` if no API responds.
    pub fn query(config: Option<&Config>) -> Option<Self> {
        let address = match config {
            Some(config) => local(config.metrics_listen?),
            None => ([127, 0, 0, 1], TRADING_METRICS_PORT).into(),
        };
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        let mut text = String::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut text).ok()?;
        if !text.contains("\nlockstep_trading_keys ") {
            return None;
        }
        let labels = |prefix: &str| {
            text.lines().filter_map(|line| line.strip_prefix(prefix)?.strip_suffix("\"} 1")).map(String::from).collect()
        };
        let keys_max = text.lines().find_map(|line| line.strip_prefix("lockstep_trading_keys_max ")?.parse().ok());
        let away_seconds = text.lines().filter_map(|line| {
            let (key, value) = line.strip_prefix("lockstep_trading_key_away_seconds{key=\"")?.rsplit_once("\"} ")?;
            Some((key.replace("\\\"", "\"").replace(r"\\", r"\"), value.parse().ok()?))
        });
        let has_history = keys_max.is_some() && text.contains("\nlockstep_trading_history_available 1");
        Some(Self {
            address,
            keys_max,
            away_seconds: has_history.then(|| away_seconds.collect()),
            master_keys: labels("lockstep_trading_master_key{fingerprint=\""),
            legacy_keys: labels("lockstep_trading_legacy_key{key=\""),
        })
    }
}
