//! Options and value parsers that several benches use.

use anyhow::{Result, anyhow};
use clap::Args;
use lockstep_config::ValueError;
use lockstep_config::values::units::{Bytes, Unit};
use lockstep_order_entry::passwords::LoginCacheFile;
use lockstep_runtime::notation::{self, NotationError};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::process::create_run_dir;
use lockstep_wire::soup::{CredentialError, Login};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// The longest value of any duration option.
pub const DAY: Duration = Duration::from_secs(86_400);

/// Where a bench keeps its files.
#[derive(Clone, Debug, Args)]
pub struct DirArgs {
    /// New directory for the bench's files, on the disk to measure [default: bench-TIME in the build's target
    /// directory, or lockstep-bench-TIME here]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep the directory after a successful run
    #[arg(long)]
    keep: bool,
}

impl DirArgs {
    /// Creates the directory and calls `bench` with it. After an error other than Ctrl-C, the directory
    /// stays, with the nodes' logs.
    pub fn with<T>(&self, bench: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        let dir = create_run_dir(self.dir.as_deref(), "bench")?;
        let report = bench(&dir).map_err(|error| {
            // `remove_dir` succeeds only if the bench has written nothing.
            let is_unwanted = signals::stop_requested() && !self.keep;
            if (is_unwanted && remove_run_dir(&dir).is_ok()) || std::fs::remove_dir(&dir).is_ok() {
                error
            } else {
                anyhow!("{error} (the files of this run are in {})", dir.display())
            }
        })?;
        if !self.keep {
            // The figures are valid even if the files cannot be removed.
            let _ = remove_run_dir(&dir);
        }
        Ok(report)
    }

    /// A directory below `parent`, which is empty again after the run.
    #[cfg(test)]
    pub(crate) fn below(parent: &Path) -> Self {
        Self { dir: Some(parent.join("bench")), keep: false }
    }
}

/// Removes the directory of a run, and the login caches that its nodes have left in shared memory.
pub fn remove_run_dir(dir: &Path) -> std::io::Result<()> {
    std::fs::remove_dir_all(dir)?;
    for cache in LoginCacheFile::list(Path::new("/dev/shm")).iter().filter(|cache| !cache.is_wanted()) {
        // A failure is ignored, because the file may belong to another user.
        let _ = std::fs::remove_file(&cache.path);
    }
    Ok(())
}

/// Why the value of an option is invalid.
#[derive(Debug, Error)]
pub enum OptionError {
    #[error("a login is USER:PASSWORD")]
    NoPassword,
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(transparent)]
    NotADuration(#[from] NotationError),
    #[error("choose a duration from {} to {}", notation::duration(*.min_ns), notation::duration(*.max_ns))]
    DurationOutOfRange { min_ns: u64, max_ns: u64 },
    #[error(transparent)]
    NotASize(#[from] ValueError),
    #[error("choose a size from {} to {}", Bytes::format(*.min), Bytes::format(*.max))]
    SizeOutOfRange { min: u64, max: u64 },
}

/// Parses `USER:PASSWORD`. The login requests only new messages.
pub fn parse_login(text: &str) -> Result<Login, OptionError> {
    let (user, password) = text.split_once(':').ok_or(OptionError::NoPassword)?;
    Ok(Login::new(user, password, 0)?)
}

/// Parses a duration such as `2s` or `1m30s` that must be within `range`.
pub fn duration_in(range: RangeInclusive<Duration>) -> impl Fn(&str) -> Result<Duration, OptionError> + Clone {
    move |text| {
        let duration = Duration::from_nanos(notation::parse_duration(text)?);
        if !range.contains(&duration) {
            let [min_ns, max_ns] = [range.start(), range.end()].map(|limit| limit.as_nanos() as u64);
            return Err(OptionError::DurationOutOfRange { min_ns, max_ns });
        }
        Ok(duration)
    }
}

/// Parses a size such as `64MiB` that must be within `range`, in bytes.
pub fn size_in(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, OptionError> + Clone {
    move |text| {
        let bytes = Bytes::parse(text)?;
        if !range.contains(&bytes) {
            return Err(OptionError::SizeOutOfRange { min: *range.start(), max: *range.end() });
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_stays_only_on_request_or_after_an_error() {
        for (keep, fails, stays) in [(false, false, false), (true, false, true), (false, true, true)] {
            let parent = tempfile::tempdir().unwrap();
            let args = DirArgs { keep, ..DirArgs::below(parent.path()) };
            let result = args.with(|dir| {
                std::fs::write(dir.join("serve.log"), "")?;
                anyhow::ensure!(!fails, "failed");
                Ok(())
            });
            assert_eq!(result.is_err(), fails);
            assert_eq!(parent.path().join("bench/serve.log").exists(), stays);
            // An existing directory is refused, so that the clean-up never removes the user's files.
            assert_eq!(args.with(|_| Ok(())).is_err(), stays);
        }
    }
}
