//! `lockstep cluster rejoin`: prepares a fenced node to rejoin the cluster after a forced
//! promotion.
//!
//! Its log may have diverged, so it cannot become a follower. The journal is set aside for audit,
//! and an empty one is formatted for state sync. The command can be repeated after a crash at any
//! step.

use super::ClientOptions;
use crate::output::print;
use lockstep_api::config::{Config, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_cluster::fencing::marker;
use lockstep_cluster::membership::bootstrap::REJOINED_NAME;
use lockstep_journal::directory::{HardState, HardStateLoad, read_meta};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

const META: &str = "journal.meta";
/// Limit on set-aside journals. Reaching it indicates another problem.
const ASIDE_MAX: u32 = 1000;

pub fn rejoin(options: &ClientOptions) -> Result<(), Fatal> {
    if options.socket.is_some() {
        let what =
            "`cluster rejoin` acts on a stopped node, so --socket cannot select it: use --config";
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    let config = options.config.load()?;
    crate::output::announce_target(&config.data.directory);
    lockstep_node::refuse_second_start(&config)?;
    print(&prepare(&config, options.yes, &mut || Ok(()))?)
}

/// Returns the operator's next steps. `before_step` runs before each change to the disk; an error
/// from it simulates a crash.
fn prepare(
    config: &Config,
    is_confirmed: bool,
    before_step: &mut dyn FnMut() -> Result<(), Fatal>,
) -> Result<String, Fatal> {
    let data = config.data.directory.clone();
    let (journal, streams) = (data.join(JOURNAL_DIRECTORY), data.join(STREAM_DIRECTORY));
    let aside = |number: u32| data.join(format!("{JOURNAL_DIRECTORY}.aside-{number}"));
    let buffer = |number| {
        let buffer = config.data.log_buffer.as_ref();
        buffer.map(|buffer| buffer_aside(buffer, number))
    };
    let is_free = |number: &u32| !aside(*number).exists();
    let free = (1..ASIDE_MAX).find(is_free);
    let free = free.ok_or_else(|| failed(&data, "too many set-aside journals"))?;
    let last = if !journal.exists() || free > 1 && !journal.join(META).exists() {
        // An earlier run was interrupted before it completed the new journal. `journal.meta` is
        // written last.
        free - 1
    } else if is_unused(&journal)? {
        return Ok(next_steps(&aside(free - 1), buffer(free - 1), config));
    } else {
        refuse_if_needed(&journal, is_confirmed)?;
        before_step()?;
        // Written first, so that a node of a lost site never bootstraps an empty venue.
        mark(&data, config.cluster.node)?;
        if streams.exists() {
            before_step()?;
            let to = data.join(format!("{STREAM_DIRECTORY}.aside-{free}"));
            rename(&streams, &to)?;
        }
        // Without a configured name, each journal has a log buffer of its own.
        if let Some(buffer) = config.data.log_buffer.as_ref().filter(|b| b.exists()) {
            before_step()?;
            rename(buffer, &buffer_aside(buffer, free))?;
        }
        before_step()?;
        rename(&journal, &aside(free))?;
        free
    };
    let like = aside(last).join(META);
    if last == 0 || !like.is_file() {
        return Err(failed(&journal, "there is no journal to set aside"));
    }
    before_step()?;
    lockstep_node::format_journal(config, Some(&like))?;
    Ok(next_steps(&aside(last), buffer(last), config))
}

/// Persists the node's previous id.
fn mark(data: &Path, node: u64) -> Result<(), Fatal> {
    let preparing = data.join(format!("{REJOINED_NAME}.preparing"));
    let written = File::create(&preparing).and_then(|mut file| {
        file.write_all(node.to_string().as_bytes())?;
        file.sync_all()
    });
    written.map_err(|e| failed(&preparing, &e.to_string()))?;
    rename(&preparing, &data.join(REJOINED_NAME))
}

fn buffer_aside(buffer: &Path, number: u32) -> PathBuf {
    let mut name = buffer.as_os_str().to_owned();
    name.push(format!(".aside-{number}"));
    PathBuf::from(name)
}

/// Refuses to set aside a journal that the cluster may still need. A node with a fencing marker
/// needs no confirmation.
fn refuse_if_needed(journal: &Path, is_confirmed: bool) -> Result<(), Fatal> {
    if journal.join(marker::NAME).exists() {
        return Ok(());
    }
    let why = match hard_state(journal)?.membership.timeline_id {
        0 if is_confirmed => return Ok(()),
        0 => {
            "this node has not been notified that it is fenced. If the cluster is only down, start its nodes: nothing is lost"
        }
        _ => "this node has run since a forced promotion, so its journal may be the only valid one",
    };
    let remedy = if !is_confirmed {
        "If another site was force-promoted, start this node: it is notified that it is fenced, and exits. If it cannot reach that site, add --yes"
    } else {
        "If another site was force-promoted later, start this node: it is notified that it is fenced, and exits. Then repeat the command"
    };
    let what = format!(
        "cluster: {}: {why}. Nothing was done. {remedy}",
        journal.display()
    );
    Err(Fatal::new(ExitCode::CheckFailed, what))
}

/// Whether no node has ever run with this journal.
fn is_unused(journal: &Path) -> Result<bool, Fatal> {
    Ok(hard_state(journal)?.policy.is_none())
}

fn hard_state(journal: &Path) -> Result<HardState, Fatal> {
    let text = |e: &dyn std::fmt::Display| failed(journal, &e.to_string());
    let storage = DirectStorage::open(journal).map_err(|e| text(&e))?;
    let meta = read_meta(&storage).map_err(|e| text(&e))?;
    let load = HardStateLoad::read(&storage, &meta).map_err(|e| text(&e))?;
    Ok(load.state)
}

fn rename(from: &Path, to: &Path) -> Result<(), Fatal> {
    let renamed = fs::rename(from, to);
    let directory = from.parent().unwrap_or(from);
    let synced = renamed.and_then(|()| File::open(directory)?.sync_all());
    synced.map_err(|e| failed(from, &e.to_string()))
}

fn failed(path: &Path, why: &str) -> Fatal {
    Fatal::new(ExitCode::Io, format!("cluster: {}: {why}", path.display()))
}

fn next_steps(aside: &Path, buffer: Option<PathBuf>, config: &Config) -> String {
    let archive = config.archive.directory.as_ref();
    let archive = archive.map_or(String::new(), |archive| {
        format!(
            "The archive {} belongs to the old journal: set `archive.directory` to an empty directory.\n",
            archive.display()
        )
    });
    let buffer = buffer.filter(|buffer| buffer.exists());
    let buffer = buffer.map_or(String::new(), |buffer| {
        format!(" (with `--log-buffer {}`)", buffer.display())
    });
    format!(
        "The old journal is kept in {}; `lockstep cluster loss` lists what was lost with it{buffer}. This node now has an empty journal.\n\
         Run `lockstep cluster add` on the leader, with `--standby` for a non-voting node. Here, set `cluster.node` to the id \
         that it prints, and `cluster.nodes` to the current members. Then run `lockstep serve --config venue.toml`.\n\
         {archive}To undo this before the node rejoins: remove the directory `{JOURNAL_DIRECTORY}` and the file `{REJOINED_NAME}` beside it, and restore the \
         original names of everything that was set aside.\n",
        aside.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::directory::{AcknowledgementPolicy, HARD_STATE_NAME, HardStateFile};
    use tempfile::TempDir;

    /// A node of an old site, with a journal, streams and a log buffer.
    fn old_node() -> (TempDir, Config) {
        let directory = tempfile::tempdir().unwrap();
        let text = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"";
        let mut config = Config::parse(text).unwrap();
        config.data.directory = directory.path().join("data");
        config.data.log_buffer = Some(directory.path().join("buffer"));
        config.cluster.node = 3;
        let journal = lockstep_node::format_journal(&config, None).unwrap();
        let storage = DirectStorage::open(&journal).unwrap();
        let meta = read_meta(&storage).unwrap();
        let mut file = HardStateFile::open(&storage, &meta).unwrap();
        let has_run = HardState {
            policy: Some(AcknowledgementPolicy::Durable),
            ..*file.state()
        };
        file.store(&has_run).unwrap();
        fs::create_dir(config.data.directory.join(STREAM_DIRECTORY)).unwrap();
        fs::write(config.data.log_buffer.as_ref().unwrap(), "orders").unwrap();
        (directory, config)
    }

    /// Crashes before each step in turn, then repeats the command.
    #[test]
    fn interrupted_rejoin_resumes() {
        let crash = || Fatal::new(ExitCode::Io, "a power cut");
        for crashes_at in 0.. {
            let (directory, config) = old_node();
            let data = &config.data.directory;
            let journal = data.join(JOURNAL_DIRECTORY);
            let meta = fs::read(journal.join(META)).unwrap();
            let mut steps = 0;
            let first = prepare(&config, true, &mut || {
                steps += 1;
                if steps > crashes_at {
                    Err(crash())
                } else {
                    Ok(())
                }
            });
            let is_complete = first.is_ok();
            if crashes_at == 4 {
                // Simulate a partly formatted journal: `journal.meta` is written last.
                assert!(!journal.exists());
                fs::create_dir(&journal).unwrap();
                fs::write(journal.join(HARD_STATE_NAME), "a part").unwrap();
            }
            let printed = prepare(&config, true, &mut || Ok(())).unwrap();
            assert!(printed.contains("journal.aside-1"), "{printed}");
            assert!(is_unused(&journal).unwrap(), "crash {crashes_at}");
            let kept = data.join("journal.aside-1");
            assert_eq!(fs::read(kept.join(META)).unwrap(), meta);
            assert_ne!(fs::read(journal.join(META)).unwrap(), meta);
            let marker = fs::read_to_string(data.join(REJOINED_NAME)).unwrap();
            assert_eq!(marker, "3");
            assert!(!data.join("journal.aside-2").exists());
            assert!(data.join(format!("{STREAM_DIRECTORY}.aside-1")).exists());
            assert!(directory.path().join("buffer.aside-1").exists());
            if is_complete {
                assert_eq!(crashes_at, 5, "a step was not tried");
                return;
            }
        }
    }
}
