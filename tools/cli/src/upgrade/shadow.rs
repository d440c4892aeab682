//! `lockstep shadow`: every check of a new binary that needs no restart (decisions 0114 and 0144).
//!
//! It changes nothing of the node. Its snapshot goes into a temporary directory, where no start would load it.

use crate::config_file::ConfigFile;
use crate::journal::commands::shadow::{Passed, ReplaySpeed, Report, ShadowOptions, WayBack, compare};
use crate::output::print;
use crate::upgrade::restart::Binary;
use crate::upgrade::scratch::Scratch;
use crate::upgrade::self_test;
use clap::Args;
use lockstep_config::{Config, journal_directory};
use lockstep_journal::directory::{META_NAME, read_meta};
use lockstep_journal::snapshot::{self, SnapshotFile, SnapshotInfo};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::Deserialize;
use std::error::Error;
use std::ffi::OsStr;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

/// The replays that are timed cover at least this many records, if the shadow has replayed as many.
const SPEED_RECORDS_MIN: u64 = 1_000_000;
/// The time limit for one replay, and for loading one snapshot.
const TOOL_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Args)]
pub struct ShadowArguments {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    options: ShadowOptions,
}

/// What is needed of the output of `journal replay --json`.
#[derive(Deserialize)]
struct Replayed {
    index: u64,
    state_hash: String,
    records: u64,
    records_per_second: u64,
}

pub fn run(arguments: &ShadowArguments) -> Result<(), Fatal> {
    let report = shadow(arguments).map_err(|why| Fatal::new(why.code, format!("shadow: {}", why.message)))?;
    if !arguments.options.json {
        return print(&report.to_string());
    }
    let json = serde_json::to_string(&report).map_err(|e| Fatal::new(ExitCode::Io, e.to_string()))?;
    print(&(json + "\n"))
}

/// Returns a report only if the shadow has passed.
fn shadow(arguments: &ShadowArguments) -> Result<Report, Fatal> {
    let config = arguments.config.load()?;
    crate::journal::commands::shadow::yield_to_node(&config);
    let requests = self_test::run(self_test::Scope::WithTranslators)?;
    let Passed { mut report, shadow, process } = compare(&config, &arguments.options)?;
    let io = |error: &dyn Error| {
        Fatal::new(ExitCode::Io, format!("cannot write a snapshot for the running release: {error}"))
    };
    let scratch = Scratch::create(&[config.data.directory.clone(), std::env::temp_dir()]).map_err(|e| io(&e))?;
    std::fs::copy(journal_directory(&config).join(META_NAME), scratch.path().join(META_NAME)).map_err(|e| io(&e))?;
    let target = DirectStorage::open(scratch.path()).map_err(|e| io(&e))?;
    // The state is dropped here, so that the replays need no further memory.
    let saved = shadow.saving_to(target).save()?.info;
    report.requests = Some(requests);
    report.way_back = Some(match Binary::of_node(process) {
        Ok(running) => {
            let speed = prove_way_back(&running, &config, scratch.path(), &saved, report.from_index)?;
            WayBack::Proven { speed }
        }
        Err(why) => WayBack::NotChecked(why),
    });
    Ok(report)
}

/// Checks that the `running` release loads this binary's snapshot, and replays the log to the same state hash. Returns
/// the replay speeds of both.
///
/// `directory` has this binary's snapshot `saved`. The shadow has replayed the log after the batch `from_index`.
fn prove_way_back(
    running: &Binary,
    config: &Config,
    directory: &Path,
    saved: &SnapshotInfo,
    from_index: u64,
) -> Result<ReplaySpeed, Fatal> {
    running.load_snapshot(directory, saved.tail.index, TOOL_TIMEOUT).map_err(no_way_back)?;
    let journal = journal_directory(config);
    let mut words = vec!["--json".to_owned(), format!("--until-time={}", saved.tail.timestamp)];
    let start = replay_start(&journal, saved, from_index).map_err(no_way_back)?;
    words.extend(start.map(|index| format!("--from-snapshot={index}")));
    let mut arguments = vec![OsStr::new("journal"), OsStr::new("replay"), journal.as_os_str()];
    arguments.extend(words.iter().map(OsStr::new));
    let replay = |binary: &Binary| -> Result<Replayed, Box<dyn Error>> {
        let output = binary.run_tool(&arguments, TOOL_TIMEOUT)?;
        Ok(serde_json::from_str(output.lines().find(|line| line.starts_with('{')).unwrap_or_default())?)
    };
    let theirs = replay(running).map_err(no_way_back)?;
    let hash = hex::encode(saved.state_hash);
    check_same_state(&theirs, saved.tail.index, &hash)?;
    let own = replay(&Binary::running().map_err(no_way_back)?).map_err(no_way_back)?;
    Ok(ReplaySpeed {
        records: own.records,
        records_per_second: own.records_per_second,
        running_records_per_second: theirs.records_per_second,
    })
}

/// Compares the running release's replay with this binary's state, which has the hash `hash` after the batch `index`.
fn check_same_state(theirs: &Replayed, index: u64, hash: &str) -> Result<(), Fatal> {
    let Replayed { index: their_index, state_hash, .. } = theirs;
    if *their_index != index {
        let what = format!(
            "the way back cannot be checked, because the running release has replayed the log to batch {their_index} \
             instead of {index}. It reads the newest batches from the node's shared memory, so run this command on \
             the node's host, with the same /dev/shm and /proc/sys/kernel/random/boot_id"
        );
        return Err(Fatal::new(ExitCode::CheckFailed, what));
    }
    if state_hash != hash {
        return Err(no_way_back(format_args!(
            "its snapshot after batch {index} has the state hash {hash}, and the running release has {state_hash}"
        )));
    }
    Ok(())
}

fn no_way_back(why: impl Display) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, format!("there is no way back from this binary: {why}. Do not install it"))
}

/// The newest intact snapshot that leaves enough records until `end`, or else the oldest since the shadow's start.
/// `None`: the beginning of the log.
fn replay_start(journal: &Path, end: &SnapshotInfo, from_index: u64) -> Result<Option<u64>, Box<dyn Error>> {
    let storage = DirectStorage::open(journal)?;
    let cluster_id = read_meta(&storage)?.cluster_id;
    let mut oldest = None;
    for index in snapshot::list(&storage)?.into_iter().rev().filter(|it| (from_index..=end.tail.index).contains(it)) {
        let Ok(file) = SnapshotFile::open(&storage, index, cluster_id) else { continue };
        if file.verify().is_err() {
            continue;
        }
        oldest = Some(index);
        if file.header().info.tail.next_sequence + SPEED_RECORDS_MIN <= end.tail.next_sequence {
            return Ok(oldest);
        }
    }
    if from_index == 0 { Ok(None) } else { Ok(oldest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a replay ended one batch early, and its hash was reported as a difference between the releases.
    #[test]
    fn only_states_after_the_same_batch_can_differ() {
        let theirs = Replayed { index: 68, state_hash: "aa".to_owned(), records: 0, records_per_second: 0 };
        let error = |index, hash| check_same_state(&theirs, index, hash).unwrap_err().message;
        check_same_state(&theirs, 68, "aa").unwrap();
        assert!(error(68, "bb").starts_with("there is no way back"));
        for hash in ["aa", "bb"] {
            assert!(error(69, hash).starts_with("the way back cannot be checked"));
        }
    }
}
