//! The folders and files of a node below its data directory.

use super::Config;
use std::path::PathBuf;

/// Name of the journal's folder in the data directory.
pub const JOURNAL_FOLDER: &str = "journal";
/// Name of the folder of stream files in the data directory.
pub const STREAM_FOLDER: &str = "streams";

/// The journal folder of a configuration.
pub fn journal_folder(config: &Config) -> PathBuf {
    config.data.directory.join(JOURNAL_FOLDER)
}

/// The folder of stream files of a configuration.
pub fn stream_folder(config: &Config) -> PathBuf {
    config.data.directory.join(STREAM_FOLDER)
}

/// The counters file of a configuration.
pub fn counters_file(config: &Config) -> PathBuf {
    config.data.directory.join("counters")
}
