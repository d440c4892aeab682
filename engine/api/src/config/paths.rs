//! The layout of the data directory.

use super::Config;
use std::path::PathBuf;

/// Name of the journal's subdirectory.
pub const JOURNAL_DIRECTORY: &str = "journal";
/// Name of the stream files' subdirectory.
pub const STREAM_DIRECTORY: &str = "streams";

pub fn journal_directory(config: &Config) -> PathBuf {
    config.data.directory.join(JOURNAL_DIRECTORY)
}

pub fn stream_directory(config: &Config) -> PathBuf {
    config.data.directory.join(STREAM_DIRECTORY)
}

pub fn counters_file(config: &Config) -> PathBuf {
    config.data.directory.join("counters")
}
