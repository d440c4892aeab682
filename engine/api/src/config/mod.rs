//! The configuration file: typed TOML, in which unknown keys are errors.
//!
//! It holds addresses, cores, paths, keys and definitions (firms, sessions, instruments, bounds). The node only
//! *proposes* these definitions to the log. Trading depends on the log alone, never on this file.

mod access;
mod check;
mod cluster;
mod day;
pub mod definition;
mod folders;
mod instrument;
mod layout;
mod logins;
mod network;
mod participant;
mod password;
mod proxies;
mod replaced;
mod storage;
pub mod written;

pub use access::{AdminConfig, Peer, Role, SOCKET_PATH_MAX};
pub use cluster::{ClusterConfig, ClusterMember};
pub use day::{AfterOutage, DayConfig, DayOpening, Weekday, ZoneName};
pub use folders::{JOURNAL_FOLDER, STREAM_FOLDER, counters_file, journal_folder, stream_folder};
pub use instrument::{
    AllocationConfig, CollarActionConfig, InstrumentConfig, ScheduleConfig, TickBandConfig,
    allocation_of,
};
pub use layout::{AgentName, Idle, MemoryConfig, ThreadConfig};
pub use lockstep_runtime::event_log::{LogConfig, LogFormat};
use lockstep_runtime::fatal::{ExitCode, Fatal};
pub use lockstep_runtime::notation::TimeOfDay;
pub use logins::LoginsConfig;
pub use network::{BypassChoice, DriverChoice, NetworkConfig, SPARE_CONNECTIONS};
pub use participant::{FirmConfig, SelfTradeModeConfig, SessionConfig};
pub use password::{HashCost, hash_password, parse_hash};
pub use proxies::AddressRange;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
pub use storage::{
    AcknowledgeConfig, AcknowledgePolicy, ArchiveConfig, BoundsConfig, DataConfig, DiskConfig,
    JournalConfig, SealConfig, SnapshotConfig, StreamsConfig,
};

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub data: DataConfig,
    #[serde(default)]
    pub acknowledge: AcknowledgeConfig,
    pub network: NetworkConfig,
    #[serde(default)]
    pub cluster: ClusterConfig,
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
    pub bounds: BoundsConfig,
    #[serde(default)]
    pub day: DayConfig,
    #[serde(default)]
    pub admin: AdminConfig,
    #[serde(default)]
    pub logins: LoginsConfig,
    #[serde(default)]
    pub log: LogConfig,
    #[serde(default)]
    pub memory: MemoryConfig,
    /// Threads and the agents that they run. Empty: one thread with all agents and the idle strategy `backoff`.
    #[serde(default, rename = "thread")]
    pub threads: Vec<ThreadConfig>,
    #[serde(default, rename = "firm")]
    pub firms: Vec<FirmConfig>,
    #[serde(default, rename = "session")]
    pub sessions: Vec<SessionConfig>,
    #[serde(default, rename = "instrument")]
    pub instruments: Vec<InstrumentConfig>,
    /// The file from which it was read. A reload reads it again.
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// The text of the file, to see later whether it has changed.
    #[serde(skip)]
    pub file_text: Option<Arc<str>>,
}

impl Config {
    /// Reads, parses and checks a file. Relative paths in it are taken from the file's folder.
    #[expect(
        clippy::disallowed_methods,
        reason = "the configuration file is not part of the node's data"
    )]
    pub fn load(path: &Path) -> Result<Self, Fatal> {
        let text = std::fs::read_to_string(path).map_err(|e| {
            let what = format!(
                "configuration {}: {e}; give a readable file",
                path.display()
            );
            Fatal::new(ExitCode::Configuration, what)
        })?;
        let mut config = Self::parse(&text).map_err(|e| {
            let what = format!("configuration {}: {e}", path.display());
            Fatal::new(ExitCode::Configuration, what)
        })?;
        let base = path.parent().unwrap_or(Path::new("."));
        config.data.directory = base.join(&config.data.directory);
        config.data.log_buffer = config.data.log_buffer.map(|p| base.join(p));
        config.seal.key_file = config.seal.key_file.map(|p| base.join(p));
        config.archive.directory = config.archive.directory.map(|p| base.join(p));
        config.cluster.key_file = config.cluster.key_file.map(|p| base.join(p));
        config.log.file = config.log.file.map(|p| base.join(p));
        config.admin.socket = config.admin.socket.map(|p| base.join(p));
        config.file = Some(path.to_owned());
        config.file_text = Some(text.into());
        Ok(config)
    }

    /// Parses and checks text. The error names the key or entry and what is allowed.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut config: Self =
            toml::from_str(text).map_err(|e| replaced::explained(e.to_string()))?;
        let by_itself = config.snapshot.every_records != 0 || config.snapshot.every_seconds != 0;
        layout::complete(&mut config.threads, by_itself);
        config.check()?;
        Ok(config)
    }

    /// The effective configuration as TOML, with all defaults filled in and without password hashes.
    pub fn effective(&self) -> String {
        let mut shown = self.clone();
        for session in &mut shown.sessions {
            session.password_argon2id = "(withheld)".to_owned();
        }
        toml::to_string(&shown).unwrap_or_else(|e| format!("# cannot be printed: {e}\n"))
    }
}

#[cfg(test)]
mod tests;
