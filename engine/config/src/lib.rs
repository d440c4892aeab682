//! The configuration file: typed TOML, in which unknown keys are errors.
//!
//! It holds addresses, cores, paths, keys and definitions (firms, sessions, instruments, capacities). The
//! definitions seed a new venue once. Trading depends on the log alone, never on this file.
//!
//! docs/reference/configuration.md is generated from the doc comments of these types, so write them for operators.
//! [`proposals`] turns a definition into the records that a node proposes, and [`venue_day`] the calendar into times.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod check;
mod day;
pub mod definition;
mod error;
mod gateway;
mod invalid;
pub mod keys;
mod load;
mod node;
mod paths;
pub mod proposals;
pub mod values;
mod venue;
pub mod venue_day;

pub use day::{AfterOutage, CloseAt, DayConfig, DayOpening, Weekday, ZoneName, date_of, number_of};
use definition::{InstrumentFields, SessionFields};
pub use error::{DayError, DefinitionError, FileError, InstrumentError, PasswordError, SettingError, ValueError};
pub use gateway::{
    GATEWAY_CLIENTS_MAX, GATEWAY_PORT, GatewayConfig, GatewayName, REQUEST_BUFFER_BYTES_MIN, RelayConfig,
    RelayThreadConfig,
};
pub use invalid::{Entry, Invalid};
pub use lockstep_journal::directory::AcknowledgementPolicy;
pub use lockstep_runtime::event_log::{LogConfig, LogFormat};
pub use lockstep_runtime::host_port::HostPort;
pub use lockstep_runtime::notation::TimeOfDay;
use lockstep_runtime::notation::without_hashes;
pub use node::admin::{AdminConfig, OPERATOR_NAME_MAX, OperatorName, Peer, Role, SOCKET_PATH_MAX, is_operator_name};
pub use node::cluster::{ClusterConfig, ClusterNode};
pub use node::cluster_ids::ClusterIds;
pub use node::feed::FeedConfig;
pub use node::logins::LoginsConfig;
pub use node::monitor::{MONITOR_PORT, MonitorConfig};
pub use node::network::{BypassChoice, DriverChoice, NetworkConfig, SPARE_CONNECTIONS, connections_with_keys_max};
pub use node::seed::SeedConfig;
pub use node::storage::{
    AcknowledgeConfig, ArchiveConfig, CapacityConfig, DataConfig, DiskConfig, JournalConfig, SealConfig,
    SnapshotConfig, StreamsConfig,
};
pub use node::threads::{AgentName, Idle, MemoryConfig, ThreadConfig};
pub use paths::{
    ARCHIVE_DIRECTORY, ASIDE, FEED_DIRECTORY, JOURNAL_DIRECTORY, STREAM_DIRECTORY, counters_file,
    default_archive_directory, feed_directory, journal_directory, stream_directory,
};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
pub use values::password::{HashCost, Secret, hash_password, parse_hash};
pub use values::proxies::AddressRange;
pub use venue::capacity_fields::{SetCapacity, capacity_fields};
pub use venue::definition_file::DefinitionFile;
pub use venue::firm_defaults::FirmDefaultsConfig;
pub use venue::instrument::InstrumentConfig;
pub use venue::limits::{LimitsConfig, ThrottleConfig};
pub use venue::notional::NotionalConfig;
pub use venue::participant::{FirmConfig, SessionConfig};
pub use venue::precision::PrecisionConfig;

/// A node's configuration.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub data: DataConfig,
    #[serde(default)]
    pub acknowledge: AcknowledgeConfig,
    pub network: NetworkConfig,
    #[serde(default)]
    pub cluster: ClusterConfig,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed: Option<FeedConfig>,
    #[serde(default)]
    pub journal: JournalConfig,
    #[serde(default)]
    pub snapshot: SnapshotConfig,
    #[serde(default)]
    pub streams: StreamsConfig,
    #[serde(default)]
    pub disk: DiskConfig,
    #[serde(default)]
    pub seal: SealConfig,
    #[serde(default)]
    pub archive: ArchiveConfig,
    #[serde(default)]
    pub capacity: CapacityConfig,
    #[serde(default)]
    pub day: DayConfig,
    #[serde(default)]
    pub notional: NotionalConfig,
    #[serde(default, skip_serializing_if = "PrecisionConfig::is_empty")]
    pub precision: PrecisionConfig,
    #[serde(default, skip_serializing_if = "FirmDefaultsConfig::is_empty")]
    pub firm_defaults: FirmDefaultsConfig,
    #[serde(default, skip_serializing_if = "SeedConfig::is_empty")]
    pub seed: SeedConfig,
    #[serde(default)]
    pub admin: AdminConfig,
    #[serde(default)]
    pub monitor: MonitorConfig,
    #[serde(default)]
    pub logins: LoginsConfig,
    #[serde(default)]
    pub log: LogConfig,
    #[serde(default)]
    pub memory: MemoryConfig,
    #[serde(default, rename = "thread")]
    pub threads: Vec<ThreadConfig>,
    #[serde(default, rename = "firm")]
    pub firms: Vec<FirmConfig>,
    #[serde(default, rename = "session")]
    pub sessions: Vec<SessionConfig>,
    #[serde(default, rename = "instrument")]
    pub instruments: Vec<InstrumentConfig>,
    /// The source file, for error messages.
    #[serde(skip)]
    pub file: Option<PathBuf>,
}

impl Config {
    /// Resolves the relative paths, for a configuration in the file `path`.
    pub fn located(mut self, path: &Path) -> Self {
        let base = path.parent().unwrap_or(Path::new("."));
        self.data.directory = base.join(&self.data.directory);
        self.data.log_buffer = self.data.log_buffer.map(|p| base.join(p));
        self.seal.key_file = self.seal.key_file.map(|p| base.join(p));
        self.archive.directory = self.archive.directory.map(|p| base.join(p));
        self.cluster.key_file = self.cluster.key_file.map(|p| base.join(p));
        self.logins.gateway_keys = base.join(&self.logins.gateway_keys);
        self.log.file = self.log.file.map(|p| base.join(p));
        self.admin.socket = self.admin.socket.map(|p| base.join(p));
        self.monitor.token_file = self.monitor.token_file.map(|p| base.join(p));
        self.file = Some(path.to_owned());
        self
    }

    /// Like [`Self::parse`], but does not check the definition.
    pub(crate) fn parse_settings(text: &str) -> Result<Self, FileError> {
        let mut config: Self =
            toml::from_str(text).map_err(|e| FileError::Toml(without_hashes(&with_release(explain(text, &e)))))?;
        invalid::check_floats(text)?;
        config.add_default_threads();
        config.check().map_err(|why| FileError::Invalid(why.in_text(text)))?;
        Ok(config)
    }

    /// Gives a thread to each agent that the settings need and that has none. Call it again after changing them in
    /// code.
    pub fn add_default_threads(&mut self) {
        let mut optional = Vec::new();
        if self.snapshot.every_records != 0 || self.snapshot.every_seconds != 0 {
            optional.push(AgentName::Snapshot);
        }
        if self.feed.is_some() {
            optional.extend(AgentName::FEED);
        }
        node::threads::add_defaults(&mut self.threads, &optional);
    }

    /// The threads that the node runs: those of [`Self::threads`], and then parked ones for agents that need their own.
    pub fn running_threads(&self) -> Vec<ThreadConfig> {
        node::threads::running(&self.threads, self.feed.is_some())
    }

    /// Returns whether the `[[thread]]` of this agent parks.
    pub fn parks(&self, agent: AgentName) -> bool {
        self.threads.iter().any(|thread| thread.agents.contains(&agent) && thread.idle == Idle::Park)
    }

    /// Returns whether clients or peers are to have kernel bypass.
    pub fn wants_bypass(&self) -> bool {
        self.network.bypass != BypassChoice::Off || self.cluster.bypass_interface.is_some()
    }

    /// The cores to which a `[[thread]]` is pinned, in the order of the file.
    pub fn pinned_cores(&self) -> Vec<u32> {
        self.threads.iter().filter_map(|it| it.core).collect()
    }

    /// The memory that the tables of one copy of the state may take: `memory.state_bytes_max`, or its default.
    pub fn state_bytes_max(&self) -> u64 {
        self.memory.state_bytes_max(self.state_copies())
    }

    /// The engine, the snapshot writer and the publisher each have a copy of the state.
    pub fn state_copies(&self) -> u64 {
        2 + u64::from(self.feed.is_some())
    }

    /// The effective configuration as TOML, with all defaults filled in and without password hashes.
    pub fn effective(&self) -> String {
        without_hashes(&to_toml(self))
    }

    /// Whether the file defines anything: a firm, a session, an instrument or a calendar other than the default.
    pub fn has_definition(&self) -> bool {
        let has_entries = !(self.firms.is_empty() && self.sessions.is_empty() && self.instruments.is_empty());
        has_entries || self.day != DayConfig::default()
    }
}

/// Goes through a table, because `toml::to_string` would compile two more serialisers for each section.
fn to_toml(config: &impl Serialize) -> String {
    toml::Table::try_from(config).map_or_else(|e| format!("# cannot be printed: {e}\n"), |table| table.to_string())
}

/// Adds advice to the error of an unknown key: after a rollback, the key is valid for the release that ran before.
fn with_release(message: String) -> String {
    if !message.contains("unknown field") {
        return message;
    }
    format!(
        "{}\nthis is release {}; to roll back to it, remove the keys of later releases\n",
        message.trim_end(),
        env!("CARGO_PKG_VERSION")
    )
}

/// Turns a parse error into a message with the best available location and advice.
fn explain(text: &str, error: &toml::de::Error) -> String {
    /// The flattened fields on their own. `serde(flatten)` buffers values, so an error in one of them is reported at
    /// the header of its entry; parsed through this type, it is reported at its key.
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Unflattened {
        #[serde(rename = "session")]
        _sessions: Vec<SessionFields>,
        #[serde(rename = "instrument")]
        _instruments: Vec<InstrumentFields>,
    }
    let located = toml::from_str::<Unflattened>(text).err();
    let message = located.as_ref().unwrap_or(error).to_string();
    if message.contains("invalid type: map, expected a sequence")
        && let Some((_, rest)) = message.split_once("| [")
        && let Some((section, _)) = rest.split_once(']')
    {
        return format!("{message}this section is an array of tables: write [[{section}]]\n");
    }
    // With `serde(flatten)`, serde does not list the valid keys.
    if message.contains("unknown field") && !message.contains("expected") {
        if message.contains("| [[instrument]]") {
            return message + &expected_one_of(InstrumentConfig::keys());
        } else if message.contains("| [[session]]") {
            return message + &expected_one_of(SessionConfig::keys());
        }
    }
    message
}

fn expected_one_of(mut keys: Vec<&str>) -> String {
    keys.sort_unstable();
    format!("expected one of `{}`\n", keys.join("`, `"))
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

/// The warning for a venue that has funds and the acknowledgement policy `local`.
pub const FUNDED_UNDER_LOCAL: &str = "the venue has funded instruments and acknowledge.policy = \"local\", so a power loss can undo \
    deposits, trades and withdrawals that were paid out; set the policy to \"durable\"";
