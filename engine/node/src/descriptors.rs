//! Budgets file descriptors at startup, so that client connections can never exhaust those that the
//! journal needs.
//!
//! The node raises `RLIMIT_NOFILE` to what the configuration requires. If the hard limit is too
//! low, it serves fewer connections or refuses to start: an excess connection can be closed, but
//! failing to open a journal or stream file is fatal.

use lockstep_config::{Config, SPARE_CONNECTIONS};
use lockstep_publisher::{server, store};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::streams::OPEN_READERS_MAX;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::io;

/// Descriptors for segments, snapshots, the archive, the log buffer, rings, counters, the admin
/// socket with its eight connections, and the standard streams. Half of them are a reserve for
/// tools in the same process.
const BASE: u64 = 128;
/// Descriptors for the publisher's multicast socket, segment and snapshots, and the wakers of the feed's threads.
const PUBLISHER: usize = 16;
/// Descriptors for a session's stream file and its index.
const FILES_PER_SESSION: u64 = 2;
/// Number of sessions whose stream files always stay open for writing.
const OPEN_WRITERS_MIN: u64 = 128;

/// The descriptors that a configuration requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Requirement {
    /// Descriptors required even without order-entry connections.
    pub files: u64,
    /// Descriptors for `network.connections_max` connections, plus a few that are being rejected.
    pub connections: u64,
    /// Descriptors to keep the stream files of every connected session open. With fewer, files are closed and
    /// reopened on demand.
    pub streams: u64,
    /// The number of sessions in the file, which is the minimum number of connections.
    pub sessions: u64,
}

impl Requirement {
    pub fn of(config: &Config) -> Self {
        let mut required = Self::new(config.network.connections_max, config.sessions.len());
        if let Some(feed) = &config.feed {
            required.files += (PUBLISHER + store::DESCRIPTORS_MAX + server::descriptors_max(feed)) as u64;
        }
        required
    }

    pub fn new(connections_max: u32, sessions: usize) -> Self {
        let sessions = sessions as u64;
        // Sessions are added while the node runs. Those that are connected are sent most of the messages.
        let writers = sessions.max(u64::from(connections_max));
        Self {
            files: BASE + FILES_PER_SESSION * (OPEN_READERS_MAX as u64 + OPEN_WRITERS_MIN),
            connections: u64::from(connections_max + SPARE_CONNECTIONS),
            streams: FILES_PER_SESSION * writers.saturating_sub(OPEN_WRITERS_MIN),
            sessions,
        }
    }

    pub fn sum(&self) -> u64 {
        self.files + self.connections + self.streams
    }
}

/// How the available descriptors are divided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Allocation {
    pub connections_max: u32,
    /// Number of sessions whose stream files stay open for writing.
    pub open_writers_max: usize,
}

/// Divides `limit` descriptors. Connections take priority over open stream files, and every session
/// gets a connection. The error is the lowest sufficient limit.
pub fn allocate(required: &Requirement, limit: u64) -> Result<Allocation, u64> {
    let spare = u64::from(SPARE_CONNECTIONS);
    let minimum = required.files + required.sessions.min(required.connections - spare) + spare;
    if limit < minimum {
        return Err(minimum);
    }
    let connections = required.connections.min(limit - required.files);
    let streams = required.streams.min(limit - required.files - connections);
    Ok(Allocation {
        connections_max: u32::try_from(connections - spare).unwrap_or(u32::MAX),
        open_writers_max: (OPEN_WRITERS_MIN + streams / FILES_PER_SESSION) as usize,
    })
}

/// Raises the process's limit as far as required and permitted, and divides it. Calls `report` if
/// that allows fewer connections than configured.
pub fn prepare(config: &Config, report: fn(&str)) -> Result<Allocation, Fatal> {
    let required = Requirement::of(config);
    // The log may have more sessions than the file, so stream files get what the connections could need, if the host
    // allows it.
    let connections_max = config.network.connections_max;
    let sessions = config.sessions.len().max(connections_max as usize);
    let desired = Requirement { streams: Requirement::new(connections_max, sessions).streams, ..required };
    let limit = raise(desired.sum())
        .map_err(|e| Fatal::new(ExitCode::Setup, format!("cannot raise the open files limit: {e}")))?;
    let remedy = format!("ulimit -n {0} (systemd: LimitNOFILE={0})", required.sum());
    let allocation = allocate(&desired, limit).map_err(|minimum| {
        let what = format!(
            "open files: the host allows {limit}, but {} sessions and the journal need {minimum}: {remedy}",
            required.sessions
        );
        Fatal::new(ExitCode::Setup, what)
    })?;
    tracing::debug!(
        limit,
        needed = required.sum(),
        connections_max = allocation.connections_max,
        open_writers_max = allocation.open_writers_max,
        "file descriptor limit set"
    );
    let wanted = config.network.connections_max;
    if allocation.connections_max < wanted {
        report(&format!(
            "open files: the host allows {limit}, so at most {} connections are served, not {wanted}: {remedy}",
            allocation.connections_max
        ));
    }
    Ok(allocation)
}

/// Raises the soft limit of open files to `wanted`, or to the hard limit if that is lower. Returns the limit.
pub fn raise(wanted: u64) -> io::Result<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    let current = limit.current.unwrap_or(u64::MAX);
    if current >= wanted {
        return Ok(current);
    }
    let raised = wanted.min(limit.maximum.unwrap_or(u64::MAX));
    limit.current = Some(raised);
    setrlimit(Resource::Nofile, limit)?;
    Ok(raised)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUIRED: Requirement =
        Requirement { files: 600, connections: 1_000 + SPARE_CONNECTIONS as u64, streams: 400, sessions: 300 };

    #[test]
    fn prioritises_journal_then_connections_then_stream_files() {
        let of = |limit| allocate(&REQUIRED, limit);
        let all = Allocation { connections_max: 1_000, open_writers_max: 328 };
        assert_eq!(of(REQUIRED.sum()), Ok(all));
        assert_eq!(of(u64::MAX), Ok(all));
        let spare = u64::from(SPARE_CONNECTIONS);
        let fewer_files = of(1_700 + spare).unwrap();
        assert_eq!((fewer_files.connections_max, fewer_files.open_writers_max), (1_000, 178));
        assert_eq!(of(1_024).unwrap().connections_max, 424 - SPARE_CONNECTIONS);
        // Every session must be able to connect, or the start is refused.
        assert_eq!(of(900 + spare).unwrap().connections_max, 300);
        assert_eq!(of(899 + spare), Err(900 + spare));
    }

    #[test]
    fn the_limit_is_raised_and_never_lowered() {
        let now = raise(0).unwrap();
        assert_eq!(raise(now / 2).unwrap(), now);
        assert!(raise(now).unwrap() >= now);
    }
}
