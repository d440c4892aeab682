//! Runs the checks that the node makes at its start, so that `doctor` does not pass a node that cannot start.

use super::finding::Finding;
use crate::journal;
use crate::setup::system;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{CapacityView, Command};
use lockstep_config::{Config, journal_directory};
use lockstep_core::{Bounds, Capacity, RiskBounds, StateMachine, state_bytes_required};
use lockstep_journal::storage::DirectStorage;
use lockstep_node::pipeline::check_initial_capacity;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::host_memory;
use lockstep_storage::drill::Drill;
use rustix::fs::Access;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
const MEMORY: &str = "memory for the state";
const MORE_MEMORY: &str =
    "use a host or a cgroup with more memory; before a venue's first start, you can also lower [capacity]";

pub fn check(config: &Config, is_running: bool) -> Vec<Finding> {
    let memory = match if is_running { needed_by_running_node(config) } else { needed_at_start(config) } {
        Ok(Some(needed)) => compare(config, needed, host_memory::limit_bytes()),
        Ok(None) => Finding::unknown(MEMORY, "the node gets its capacities from the cluster, and has not yet done so"),
        Err(why) if why.code == ExitCode::BoundsExceedNode => Finding::fail(MEMORY, why.message, MORE_MEMORY),
        Err(why) if why.code == ExitCode::Configuration => {
            Finding::fail("first start", why.message, "correct the file; `lockstep serve --check-config` checks it")
        }
        Err(why) => Finding::unknown(MEMORY, format!("the venue's capacities cannot be read: {why}")),
    };
    [access(config), memory].into_iter().chain(archive(config)).collect()
}

/// A node does not start if it cannot create its configured archive. `None` if it has none.
fn archive(config: &Config) -> Option<Finding> {
    const NAME: &str = "archive directory";
    let is_drill = matches!(Drill::read(&DirectStorage::at(&journal_directory(config))), Ok(Some(_)));
    let directory = std::path::absolute(config.archive.directory.as_ref().filter(|_| !is_drill)?).ok()?;
    let path = directory.display();
    let existing = directory.ancestors().find_map(|it| it.canonicalize().ok())?;
    if let Some(permitted) = paths_of_service(config)
        && !permitted.iter().any(|it| existing.starts_with(it))
    {
        let remedy =
            format!("create it, and add `ReadWritePaths={path}` under [Service] with `systemctl edit lockstep`");
        return Some(Finding::fail(NAME, format!("the unit lockstep.service may not write to {path}"), remedy));
    }
    // The data directory belongs to the node's user.
    if config.data.directory.metadata().is_ok_and(|data| data.uid() != rustix::process::geteuid().as_raw()) {
        return Some(Finding::unknown(NAME, format!("to check {path}, run `doctor` as the node's user")));
    }
    if !existing.is_dir() || rustix::fs::access(&existing, Access::WRITE_OK | Access::EXEC_OK).is_err() {
        let what = format!("the node cannot write to {path}, because {} is no writable directory", existing.display());
        return Some(Finding::fail(
            NAME,
            what,
            "create the directory for the node's user, or change archive.directory",
        ));
    }
    Some(Finding::pass(NAME, format!("the node can write to {path}")))
}

/// The directories to which systemd lets the packaged service write. `None` for another node, or without systemd.
fn paths_of_service(config: &Config) -> Option<Vec<PathBuf>> {
    if !system::is_service(config) {
        return None;
    }
    let arguments = ["show", "--value", "--property=ReadWritePaths,LogsDirectory", "lockstep.service"];
    let output = std::process::Command::new("systemctl").args(arguments).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    // Only `LogsDirectory` has relative paths. An absolute path replaces the one to which it is joined.
    let paths = text.split_whitespace().map(|it| Path::new("/var/log").join(it.trim_start_matches(['-', '+'])));
    Some(Vec::from_iter(paths.filter_map(|it| it.canonicalize().ok()))).filter(|paths| !paths.is_empty())
}

/// Checks the cluster key and the groups of the admin socket.
fn access(config: &Config) -> Finding {
    const NAME: &str = "key and groups";
    let key = config.cluster.key_file.as_ref().filter(|_| config.cluster.is_enabled());
    if key.is_some_and(|key| File::open(key).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)) {
        return Finding::unknown(NAME, "this user may not read the cluster key; run `doctor` as the node's user");
    }
    match crate::serve::check_access(config) {
        Ok(()) => Finding::pass(NAME, "the node accepts its cluster key, if it has one, and the groups of [admin]"),
        Err(why) => Finding::fail(NAME, why.message, "correct that file or key, or the node does not start"),
    }
}

/// The bytes for one copy of the state. The configuration or the host may have changed since the node has started.
fn needed_by_running_node(config: &Config) -> Result<Option<u64>, Fatal> {
    let node = AdminClient::connect_within(&config.admin.socket_path(&config.data.directory), TIMEOUT);
    let capacity = node.and_then(|mut node| node.ask::<CapacityView>(Command::ShowCapacity, None));
    let capacity = capacity.map_err(|why| Fatal::new(ExitCode::Setup, why.to_string()))?;
    let CapacityView { open_orders_max, instruments_max, sessions_max, firms_max, price_levels_max, .. } = capacity;
    let CapacityView { positions_max, trades_max, protections_max, assets_max, .. } = capacity;
    let bounds = Bounds { open_orders_max, instruments_max, sessions_max, firms_max, price_levels_max };
    let assets_max = assets_max.unwrap_or(RiskBounds::default().assets_max);
    Ok(Some(state_bytes_required(&bounds, &RiskBounds { positions_max, trades_max, protections_max, assets_max })))
}

/// Recovers the capacities as a start does: from the log, or for a new venue from the file. `None` for a node that
/// joins a cluster and has no state yet.
fn needed_at_start(config: &Config) -> Result<Option<u64>, Fatal> {
    let capacity = Capacity { state_bytes_max: config.state_bytes_max(), ..Capacity::default() };
    let directory = journal_directory(config);
    let machine = if directory.try_exists().map_err(|error| Fatal::new(ExitCode::Io, error.to_string()))? {
        journal::state_at_start(&directory, capacity.state_bytes_max)?
    } else {
        StateMachine::new(capacity)
    };
    check_initial_capacity(config, &machine, &capacity)?;
    if machine.bounds() != Bounds::default() {
        return Ok(Some(state_bytes_required(&machine.bounds(), &machine.risk_bounds())));
    }
    if config.cluster.join.is_some() {
        return Ok(None);
    }
    config.check_seed()?;
    let (bounds, risk) = config.capacity.bounds();
    Ok(Some(state_bytes_required(&bounds, &risk)))
}

/// `memory.state_bytes_max` can allow more than the host has. The node then starts, and is killed later.
fn compare(config: &Config, needed: u64, host_bytes: Option<u64>) -> Finding {
    let (allowed, copies) = (config.state_bytes_max(), config.state_copies());
    let what = format!("the capacities need {} MiB for each of {copies} copies of the state", needed.div_ceil(1 << 20));
    match host_bytes {
        Some(host) if needed.saturating_mul(copies) > host => {
            Finding::fail(MEMORY, format!("{what}, but the host or its cgroup has {} MiB", host >> 20), MORE_MEMORY)
        }
        _ if needed > allowed => {
            let what = format!("{what}, but the next start allows {} MiB (memory.state_bytes_max)", allowed >> 20);
            Finding::fail(MEMORY, what, MORE_MEMORY)
        }
        _ => Finding::pass(MEMORY, format!("{what}, and {} MiB are allowed", allowed >> 20)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;

    /// Regression: `doctor` passed a backup directory that the node could not create, and the restart failed.
    #[test]
    fn an_archive_that_cannot_be_created_fails() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::parse("data.directory = 'd'\nnetwork.listen = '127.0.0.1:1'").unwrap();
        config.data.directory = directory.path().to_owned();
        assert!(archive(&config).is_none());
        File::create(directory.path().join("file")).unwrap();
        for (path, status) in [("new/copy", Status::Pass), ("file/copy", Status::Fail)] {
            config.archive.directory = Some(directory.path().join(path));
            assert_eq!(archive(&config).unwrap().status, status, "{path}");
        }
    }

    #[test]
    fn a_limit_that_is_set_too_high_does_not_hide_a_small_host() {
        let text = "data.directory = 'd'\nnetwork.listen = '127.0.0.1:1'\nmemory.state_bytes_max = '1GiB'";
        let config = Config::parse(text).unwrap();
        let status = |needed, host| compare(&config, needed, Some(host)).status;
        assert_eq!(status(1 << 30, 2 << 30), Status::Pass);
        assert_eq!(status(1 << 30, (2 << 30) - 1), Status::Fail);
        assert_eq!(status((1 << 30) + 1, 8 << 30), Status::Fail);
    }
}
