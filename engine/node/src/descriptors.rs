//! Makes sure at the start that there are enough file descriptors, so that clients can never take one that the journal
//! needs.
//!
//! The start raises its limit to what the configuration needs. If the machine does not allow that, the node serves
//! fewer connections or refuses to start. This matters because the node can close a connection too many, but it must
//! end if it cannot open a journal or stream file.

use lockstep_api::config::{Config, SPARE_CONNECTIONS};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::streams::OPEN_READERS_MAX;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::io;

/// For segments, snapshots, archive, log buffer, rings, counters, the admin socket with its eight connections, and
/// standard streams. Half of it is a reserve for tools in the same process.
const BASE: u64 = 128;
/// Descriptors for a session's stream file and its index.
const FILES_A_SESSION: u64 = 2;
/// Number of sessions whose stream files always stay open for writing.
const OPEN_WRITERS_MIN: u64 = 128;

/// The descriptors that a configuration needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Need {
    /// Needed in any case, without connections.
    pub files: u64,
    /// For `network.connections_max` connections, and a few that are being refused.
    pub connections: u64,
    /// For keeping each session's stream files open. With fewer, files are closed and opened again and again.
    pub streams: u64,
    /// At least this number of connections must be possible.
    pub sessions: u64,
}

impl Need {
    pub fn of(config: &Config) -> Self {
        Self::new(config.network.connections_max, config.sessions.len())
    }

    pub fn new(connections_max: u32, sessions: usize) -> Self {
        let sessions = sessions as u64;
        Self {
            files: BASE + FILES_A_SESSION * (OPEN_READERS_MAX as u64 + OPEN_WRITERS_MIN),
            connections: u64::from(connections_max + SPARE_CONNECTIONS),
            streams: FILES_A_SESSION * sessions.saturating_sub(OPEN_WRITERS_MIN),
            sessions,
        }
    }

    pub fn sum(&self) -> u64 {
        self.files + self.connections + self.streams
    }
}

/// How a start uses the descriptors that it gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    pub connections_max: u32,
    /// Number of sessions whose stream files stay open for writing.
    pub open_writers_max: usize,
}

/// Divides `limit` descriptors. Connections come before open stream files, and there are at least as many connections
/// as sessions. The error is the lowest limit that would be enough.
pub fn share(need: &Need, limit: u64) -> Result<Share, u64> {
    let spare = u64::from(SPARE_CONNECTIONS);
    let least = need.files + need.sessions.min(need.connections - spare) + spare;
    if limit < least {
        return Err(least);
    }
    let connections = need.connections.min(limit - need.files);
    let streams = need.streams.min(limit - need.files - connections);
    Ok(Share {
        connections_max: u32::try_from(connections - spare).unwrap_or(u32::MAX),
        open_writers_max: (OPEN_WRITERS_MIN + streams / FILES_A_SESSION) as usize,
    })
}

/// Raises the process's limit as far as needed and allowed, and divides it. Calls `report` if there are fewer
/// connections than configured.
pub fn prepare(config: &Config, report: fn(&str)) -> Result<Share, Fatal> {
    let need = Need::of(config);
    let limit = raise(need.sum())
        .map_err(|e| Fatal::new(ExitCode::Setup, format!("limit of open files: {e}")))?;
    let remedy = format!("ulimit -n {0} (systemd: LimitNOFILE={0})", need.sum());
    let share = share(&need, limit).map_err(|least| {
        let what = format!(
            "open files: the host allows {limit}, but {} sessions and the journal need {least}: {remedy}",
            need.sessions
        );
        Fatal::new(ExitCode::Setup, what)
    })?;
    tracing::debug!(
        limit,
        needed = need.sum(),
        connections_max = share.connections_max,
        open_writers_max = share.open_writers_max,
        "file descriptor limit set"
    );
    let wanted = config.network.connections_max;
    if share.connections_max < wanted {
        report(&format!(
            "open files: the host allows {limit}, so at most {} connections are served, not {wanted}: {remedy}",
            share.connections_max
        ));
    }
    Ok(share)
}

/// Raises the soft limit of open files to `wanted`, or to the hard limit if that is lower. Returns the limit.
fn raise(wanted: u64) -> io::Result<u64> {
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

    const NEED: Need = Need {
        files: 600,
        connections: 1_000 + SPARE_CONNECTIONS as u64,
        streams: 400,
        sessions: 300,
    };

    #[test]
    fn connections_come_before_open_stream_files_and_the_journal_before_both() {
        let of = |limit| share(&NEED, limit);
        let all = Share {
            connections_max: 1_000,
            open_writers_max: 328,
        };
        assert_eq!(of(NEED.sum()), Ok(all));
        assert_eq!(of(u64::MAX), Ok(all));
        let spare = u64::from(SPARE_CONNECTIONS);
        let fewer_files = of(1_700 + spare).unwrap();
        assert_eq!(
            (fewer_files.connections_max, fewer_files.open_writers_max),
            (1_000, 178)
        );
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
