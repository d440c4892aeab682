//! `lockstep journal buffers`: lists the log buffers in shared memory with their owners, and
//! removes unneeded ones.
//!
//! A log buffer deliberately outlives its process, and occupies memory until the next start of its
//! journal has recovered it. If the journal was deleted, that never happens. The list includes the
//! login caches, one per data directory.

use crate::print::output::Failure;
use clap::Args;
use lockstep_config::ASIDE;
use lockstep_journal::directory::{HardStateLoad, owner_exists, read_meta};
use lockstep_journal::log_buffer::{DEFAULT_DIRECTORY, ObservedLogBuffer, PreviousLogBuffer, list};
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::{LogBufferError, LogBufferId};
use lockstep_order_entry::passwords::LoginCacheFile;
use lockstep_runtime::fatal::ExitCode;
use serde_json::{Value, json};
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub struct BuffersArguments {
    /// Delete log buffers that their journal no longer needs, and login caches and metrics files whose directory is
    /// gone
    #[arg(long)]
    remove_unneeded: bool,
    /// Directory to search
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIRECTORY)]
    dir: PathBuf,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Use {
    Running,
    /// Its node was killed. The next start will recover it.
    Needed,
    /// Its journal no longer references it.
    Unneeded,
    /// `lockstep join` has set its journal aside, and it may have that journal's last batches.
    SetAside,
    /// The directory was moved or deleted, or is not visible from here.
    Orphaned,
}

impl Use {
    fn of(buffer: &ObservedLogBuffer) -> Self {
        let locked = PreviousLogBuffer::open(&buffer.path);
        if matches!(locked, Err(LogBufferError::Locked { .. })) {
            return Self::Running;
        }
        if !owner_exists(&buffer.owner()) {
            return if is_set_aside(buffer) { Self::SetAside } else { Self::Orphaned };
        }
        match named_by(buffer) {
            Some(named) if named != buffer.identity.log_buffer_id => Self::Unneeded,
            _ => Self::Needed,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Needed => "needed",
            Self::Unneeded => "unneeded",
            Self::SetAside => "set_aside",
            Self::Orphaned => "orphaned",
        }
    }

    fn meaning(self) -> &'static str {
        match self {
            Self::Running => "a node is using it",
            Self::Needed => "its node was killed; the next start recovers it",
            Self::Unneeded => "its journal no longer needs it; use --remove-unneeded",
            Self::SetAside => {
                "its journal was set aside; `lockstep cluster loss` reads it, so remove it only after that"
            }
            Self::Orphaned => {
                "its journal was moved (start the node to recover it) or deleted (removing this file loses its last batches)"
            }
        }
    }
}

/// Whether the owner was renamed to `journal.aside-N`.
fn is_set_aside(buffer: &ObservedLogBuffer) -> bool {
    let siblings = buffer.directory.parent().map(std::fs::read_dir);
    let siblings = siblings.into_iter().flatten().flatten().flatten();
    let mut aside = siblings.filter(|entry| entry.file_name().to_string_lossy().contains(ASIDE));
    aside.any(|entry| {
        let mut owner = buffer.owner();
        owner.directory = entry.path();
        owner_exists(&owner)
    })
}

/// The log buffer that the owner's hard state references; zero after a clean stop. `None` if this cannot be read.
fn named_by(buffer: &ObservedLogBuffer) -> Option<LogBufferId> {
    let storage = DirectStorage::open(&buffer.directory).ok()?;
    let meta = read_meta(&storage).ok()?;
    let load = HardStateLoad::read(&storage, &meta).ok()?;
    Some(load.state.log_buffer_id)
}

pub fn run(arguments: &BuffersArguments, out: &mut impl Write) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for buffer in list(&arguments.dir) {
        let state = Use::of(&buffer);
        let remove = arguments.remove_unneeded && state == Use::Unneeded;
        if remove {
            remove_file(&buffer.path)?;
        }
        if arguments.json {
            rows.push(to_json(&buffer, state, remove));
            continue;
        }
        let mib = buffer.identity.ring_length >> 20;
        let path = buffer.path.display();
        writeln!(out, "{path}  {mib} MiB  {}", state.name())?;
        writeln!(out, "    owner: {}", buffer.directory.display())?;
        let message = if remove { "removed" } else { state.meaning() };
        writeln!(out, "    {message}")?;
    }
    if arguments.remove_unneeded {
        lockstep_runtime::counters::remove_orphans(&arguments.dir);
    }
    let logins = logins(arguments, out)?;
    if arguments.json {
        let object = json!({ "log_buffers": rows, "logins": logins });
        writeln!(out, "{object}")?;
    }
    Ok(())
}

fn remove_file(path: &Path) -> Result<(), Failure> {
    std::fs::remove_file(path).map_err(|error| {
        let message = format!("cannot remove {}: {error}", path.display());
        Failure::new(ExitCode::Io, message)
    })
}

/// Lists the login caches. A cache whose directory is gone is useless. Losing a cache costs one
/// password hash per user.
fn logins(arguments: &BuffersArguments, out: &mut impl Write) -> Result<Vec<Value>, Failure> {
    let mut rows = Vec::new();
    for file in LoginCacheFile::list(&arguments.dir) {
        let is_wanted = file.is_wanted();
        let remove = arguments.remove_unneeded && !is_wanted;
        if remove {
            remove_file(&file.path)?;
        }
        let path = file.path.display();
        let directory = file.directory.display();
        let state = if is_wanted { "needed" } else { "orphaned" };
        if arguments.json {
            rows.push(json!({
                "path": path.to_string(),
                "state": state,
                "removed": remove,
                "directory": directory.to_string(),
            }));
            continue;
        }
        let message = match (is_wanted, remove) {
            (true, _) => "returning users can log in without a password hash being computed",
            (false, true) => "removed",
            (false, false) => "its directory was deleted; use --remove-unneeded",
        };
        writeln!(out, "{path}  login cache  {state}\n    owner: {directory}\n    {message}")?;
    }
    Ok(rows)
}

fn to_json(buffer: &ObservedLogBuffer, state: Use, removed: bool) -> Value {
    json!({
        "path": buffer.path.display().to_string(),
        "bytes": buffer.identity.ring_length,
        "state": state.name(),
        "removed": removed,
        "directory": buffer.directory.display().to_string(),
        "process": buffer.identity.process,
        "journal_id": buffer.identity.journal_id.to_string(),
        "commit_index": buffer.commit_index,
    })
}
