//! `gateway.toml`: the configuration of `lockstep gateway`. It shares its sections with a node's file, except
//! `[gateway]` and `[thread]`.

use super::error::{FileError, SettingError};
use super::values::units::{Bytes, Milliseconds, Unit};
use super::values::validate;
use super::{HostPort, Idle, Invalid, LogConfig, MonitorConfig, NetworkConfig};
use lockstep_runtime::counters::{CountersView, counters_path, counters_path_unresolved, resolved};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The port on which `lockstep init` lets a gateway listen.
pub const GATEWAY_PORT: u16 = 9002;
/// The smallest `gateway.request_buffer_bytes`. It holds all requests between two confirmations.
pub const REQUEST_BUFFER_BYTES_MIN: u32 = 32 << 10;
/// Each client takes two of a driver's 10,000 connections. The rest is for spare slots and watch connections.
pub const GATEWAY_CLIENTS_MAX: u32 = 4_900;
/// The keys of `[network]` that have no meaning in a gateway.
pub(super) const NODE_ONLY_KEYS: [&str; 3] = ["requests_per_second_max", "ingress_ring_bytes", "egress_ring_bytes"];

/// A gateway's configuration.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GatewayConfig {
    pub gateway: RelayConfig,
    pub network: NetworkConfig,
    #[serde(default)]
    pub thread: RelayThreadConfig,
    #[serde(default)]
    pub monitor: MonitorConfig,
    #[serde(default)]
    pub log: LogConfig,
    /// The source file. Its path identifies the gateway on its host.
    #[serde(skip)]
    pub file: PathBuf,
}

/// The venue that a gateway serves, and its behaviour during an outage ([gateway.md](../how-to/gateway.md)).
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RelayConfig {
    /// The client addresses (`network.listen`) of the nodes, as `HOST:PORT`. The gateway learns further nodes from the
    /// first one that it reaches, but forgets them when it restarts, so list all.
    pub nodes: Vec<HostPort>,
    /// The nodes' `cluster.partition`. Nodes of another partition refuse this gateway.
    #[serde(default)]
    pub partition: u8,
    /// This gateway's key: 32 random bytes. Every node needs a copy in its directory `logins.gateway_keys`.
    #[serde(default = "defaults::key_file")]
    pub key_file: PathBuf,
    /// A request that the gateway has held for longer is marked stale, and the venue rejects it unless it only reduces
    /// risk. 500ms to 60s.
    #[serde(default = "defaults::stale_after_ms", rename = "stale_after", with = "Milliseconds")]
    pub stale_after_ms: u32,
    /// How long a client stays connected while the gateway has no link to a leader, and how long the venue defers its
    /// cancel-on-disconnect. At least `stale_after`, at most 10m.
    #[serde(default = "defaults::grace_ms", rename = "grace", with = "Milliseconds")]
    pub grace_ms: u32,
    /// Buffer per client for requests that the venue has not confirmed, 32KiB to 16MiB. While it is full, the gateway
    /// reads no more requests from that client.
    #[serde(default = "defaults::request_buffer_bytes", with = "Bytes")]
    pub request_buffer_bytes: u32,
    /// The NIC through which the gateway reaches the nodes, if it is not the clients' NIC. With `network.bypass`, the
    /// links to the leader are then bypassed on it too, if the host supports that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bypass_interface: Option<String>,
}

/// The thread that relays all connections of a gateway.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RelayThreadConfig {
    /// The core to which the thread is pinned. By default it is not pinned.
    pub core: Option<u32>,
    /// What the thread does without work, as in a node's `[[thread]]`.
    pub idle: Idle,
    /// Nice value, -20 to 19, as in a node's `[[thread]]`.
    pub nice: Option<i32>,
}

impl Default for RelayThreadConfig {
    fn default() -> Self {
        Self { core: None, idle: Idle::Park, nice: None }
    }
}

mod defaults {
    pub fn key_file() -> std::path::PathBuf {
        "gateway.key".into()
    }
    pub fn stale_after_ms() -> u32 {
        1_000
    }
    pub fn grace_ms() -> u32 {
        10_000
    }
    pub fn request_buffer_bytes() -> u32 {
        64 << 10
    }
}

/// One spelling of the path of a gateway's configuration, by which commands find the gateway.
#[derive(Clone, Debug)]
pub struct GatewayName {
    /// It has no symbolic links.
    directory: PathBuf,
    rest: PathBuf,
}

impl GatewayName {
    pub fn metrics_file(&self) -> PathBuf {
        counters_path_unresolved(&self.directory.join(&self.rest), None)
    }

    /// The preferred path of the control socket, such as `gateway.toml.sock` or `current.gateway.toml.sock`.
    pub fn socket_file(&self) -> PathBuf {
        let parts = Vec::from_iter(self.rest.iter().chain(["sock".as_ref()]));
        self.directory.join(parts.join(OsStr::new(".")))
    }
}

impl GatewayConfig {
    /// Reads and checks a file, and resolves its relative paths.
    #[expect(clippy::disallowed_methods, reason = "a gateway has no storage; only the real process reads this file")]
    pub fn load(path: &Path) -> Result<Self, Fatal> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{error}; specify a readable file"));
        let config = text.and_then(|text| Self::parse(&text).map_err(|why| why.to_string())).map_err(|why| {
            let what = format!("configuration {}: {why}", path.display());
            Fatal::new(ExitCode::Configuration, what)
        })?;
        Ok(config.located(path))
    }

    /// Whether a text is meant as a gateway's file, valid or not.
    pub fn is_in(text: &str) -> bool {
        let (document, _) = DeTable::parse_recoverable(text);
        document.get_ref().contains_key("gateway")
    }

    /// Parses and checks TOML text. The error names the line, the key and the allowed values.
    pub fn parse(text: &str) -> Result<Self, FileError> {
        let document = DeTable::parse(text).map_err(|why| FileError::Toml(why.to_string()))?;
        // The parser would quote a line of a node's file, which may hold a password hash.
        if !document.get_ref().contains_key("gateway") {
            return Err(FileError::NotGateway);
        }
        let config: Self = toml::from_str(text).map_err(|why| FileError::Toml(super::with_release(why.to_string())))?;
        let network = document.get_ref().get("network");
        let is_set = |key: &&str| network.is_some_and(|it| it.get_ref().get(*key).is_some());
        let checked = match NODE_ONLY_KEYS.into_iter().find(is_set) {
            Some(key) => Err(SettingError::NodeOnlyKey { key }),
            None => config.check(),
        };
        checked.map_err(|why| FileError::Invalid(Invalid::from(why).in_text(text)))?;
        Ok(config)
    }

    /// Resolves the relative paths, for a configuration in the file `path`.
    pub fn located(mut self, path: &Path) -> Self {
        let base = path.parent().unwrap_or(Path::new("."));
        self.gateway.key_file = base.join(&self.gateway.key_file);
        self.log.file = self.log.file.map(|p| base.join(p));
        self.monitor.token_file = self.monitor.token_file.map(|p| base.join(p));
        self.file = path.to_owned();
        self
    }

    /// The names of the gateway that is configured in `file`: one that survives a change of each symbolic link in that
    /// path, and last the resolved path.
    #[expect(clippy::disallowed_methods, reason = "a gateway has no storage; only real processes look for it")]
    pub fn names_of(file: &Path) -> Vec<GatewayName> {
        let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        let target = resolved(&file);
        let name = |path: &Path, entry: &Path| {
            let parent = entry.parent()?;
            Some(GatewayName { directory: resolved(parent), rest: path.strip_prefix(parent).ok()?.to_owned() })
        };
        let links = file.ancestors().filter(|it| it.is_symlink());
        let mut names = Vec::from_iter(links.filter_map(|link| name(&file, link)));
        names.reverse();
        names.extend(name(&target, &target));
        names
    }

    /// The metrics file for a reader: that of a running gateway under any of the names, or else of one that has ended.
    pub fn metrics_file_of(file: &Path) -> PathBuf {
        let paths = Self::names_of(file).into_iter().map(|name| name.metrics_file());
        let found = paths.filter_map(|path| Some((CountersView::open(&path).ok()?.health().is_up(), path)));
        found.min_by_key(|(is_up, _)| !is_up).map_or_else(|| counters_path(file, None), |(_, path)| path)
    }

    /// The effective configuration as TOML, with all defaults filled in.
    pub fn effective(&self) -> String {
        let text = super::to_toml(self);
        let applies = |line: &&str| !NODE_ONLY_KEYS.iter().any(|key| line.starts_with(key));
        text.split_inclusive('\n').filter(applies).collect()
    }

    fn check(&self) -> Result<(), SettingError> {
        let clients_max = self.network.connections_max;
        validate::range("network.connections_max", clients_max, 1..=GATEWAY_CLIENTS_MAX)?;
        self.network.check()?;
        self.monitor.check()?;
        validate::range("thread.nice", self.thread.nice.unwrap_or(0), -20..=19)?;
        if self.gateway.bypass_interface.is_some() && self.network.bypass == super::BypassChoice::Off {
            return Err(SettingError::LinkBypassAlone);
        }
        self.gateway.check()
    }
}

impl RelayConfig {
    fn check(&self) -> Result<(), SettingError> {
        let count = self.nodes.len();
        let count_max = lockstep_core::MEMBERS_MAX;
        if !(1..=count_max).contains(&count) {
            return Err(SettingError::GatewayNodeCount { count, count_max });
        }
        validate::range("gateway.partition", self.partition, 0..=lockstep_record::PARTITION_MAX)?;
        validate::unique("gateway.nodes:", self.nodes.iter().map(ToString::to_string))?;
        if let Some(node) = self.nodes.iter().find(|node| node.port() == 0) {
            return Err(SettingError::GatewayNodePort { node: node.to_string() });
        }
        within::<Milliseconds>("gateway.stale_after", self.stale_after_ms, 500..=60_000)?;
        within::<Milliseconds>("gateway.grace", self.grace_ms, self.stale_after_ms..=600_000)?;
        let buffer_bytes = self.request_buffer_bytes;
        within::<Bytes>("gateway.request_buffer_bytes", buffer_bytes, REQUEST_BUFFER_BYTES_MIN..=16 << 20)
    }
}

fn within<U: Unit>(key: &str, value: u32, range: RangeInclusive<u32>) -> Result<(), SettingError> {
    if range.contains(&value) {
        return Ok(());
    }
    let [value, min, max] = [value, *range.start(), *range.end()].map(|it| U::format(it.into()));
    Err(SettingError::OutOfRange { key: key.to_owned(), value, min, max })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "nodes = [\"a.example:9001\", \"10.0.0.2:9001\"]";

    fn parse(gateway: &str, network: &str) -> Result<GatewayConfig, FileError> {
        GatewayConfig::parse(&format!("[gateway]\n{gateway}\n[network]\nlisten = \"127.0.0.1:9002\"\n{network}\n"))
    }

    #[test]
    fn the_effective_configuration_parses_to_the_same_values() {
        let config = parse(NODES, "").unwrap();
        let relay = &config.gateway;
        assert_eq!((relay.stale_after_ms, relay.grace_ms), (1_000, 10_000));
        assert_eq!(GatewayConfig::parse(&config.effective()), Ok(config));
    }

    #[test]
    fn errors_name_line_key_and_limit() {
        let check = |gateway: &str, network, expected: &str| {
            let error = parse(gateway, network).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        let with = |line| format!("{NODES}\n{line}");
        check("nodes = []", "", "line 2: gateway.nodes has 0 addresses");
        check("nodes = [\"a:1\", \"A:1\"]", "", "is defined twice");
        check("nodes = [\"a:0\"]", "", "has port 0");
        check("nodes = [\"a\"]", "", "is not HOST:PORT");
        let grace = "line 3: gateway.grace = 500ms: must be 1s to 10m";
        check(&with("grace = \"500ms\""), "", grace);
        check(&with("stale_after = \"0s\""), "", "must be 500ms to");
        check(&with("request_buffer_bytes = 32767"), "", "32KiB to 16MiB");
        check(&with("speed = 1"), "", "unknown field `speed`");
        check(&with("speed = 1"), "", "remove the keys of later releases");
        check(NODES, "connections_max = 5000", "must be 1 to 4900");
        let ring = "line 5: network.ingress_ring_bytes has no effect";
        check(NODES, "ingress_ring_bytes = \"4MiB\"", ring);
        let error = GatewayConfig::parse("[data]\ndirectory = \"d\"").unwrap_err().to_string();
        assert!(error.contains("not a gateway's file"), "{error}");
    }
}
