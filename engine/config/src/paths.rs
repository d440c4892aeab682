//! The layout of the data directory.

use super::Config;
use lockstep_runtime::counters::counters_path;
use std::path::PathBuf;

/// Name of the journal's subdirectory.
pub const JOURNAL_DIRECTORY: &str = "journal";
/// Name of the stream files' subdirectory.
pub const STREAM_DIRECTORY: &str = "streams";
/// Name of the feed store's subdirectory.
pub const FEED_DIRECTORY: &str = "feed";
/// Name of the subdirectory that is the archive if `archive.directory` is not set. The first day roll creates it.
pub const ARCHIVE_DIRECTORY: &str = "archive";
/// Comes between the name of a directory that `lockstep join` has set aside and the id of its node.
pub const ASIDE: &str = ".aside-";

pub fn default_archive_directory(config: &Config) -> PathBuf {
    config.data.directory.join(ARCHIVE_DIRECTORY)
}

pub fn journal_directory(config: &Config) -> PathBuf {
    config.data.directory.join(JOURNAL_DIRECTORY)
}

pub fn stream_directory(config: &Config) -> PathBuf {
    config.data.directory.join(STREAM_DIRECTORY)
}

pub fn feed_directory(config: &Config) -> PathBuf {
    config.data.directory.join(FEED_DIRECTORY)
}

/// The metrics file. It is beside the log buffer, because write-back of a mapped file on a disk stalls its writers.
pub fn counters_file(config: &Config) -> PathBuf {
    counters_path(&config.data.directory, config.data.log_buffer.as_deref())
}
