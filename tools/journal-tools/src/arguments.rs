//! The arguments that locate a journal. All journal commands share them.

use crate::print::output::Failure;
use crate::read::journal_dir::{self, ArchiveArguments, OpenedJournal};
use clap::Args;
use lockstep_cli_common::config_file::ConfigFile;
use lockstep_cli_common::output::announce_target;
use lockstep_config::{JOURNAL_DIRECTORY, journal_directory};
use lockstep_runtime::fatal::Fatal;
use std::path::{Path, PathBuf, absolute};

#[derive(Args)]
#[group(skip)]
pub struct Directory {
    /// Data directory, or the journal directory in it [default: from the configuration]
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFile,
}

impl Directory {
    /// The directory for a command that only reads or adds files.
    pub fn path(&self) -> Result<PathBuf, Fatal> {
        if let Some(directory) = &self.directory {
            return Ok(directory.clone());
        }
        let data = self.config.data_directory().map_err(suggest_directory)?;
        Ok(data.join(JOURNAL_DIRECTORY))
    }

    /// The directory for a destructive command, which is also printed. It never comes from an invalid configuration.
    pub fn path_to_modify(&self) -> Result<PathBuf, Fatal> {
        let directory = match &self.directory {
            Some(directory) => directory.clone(),
            None => journal_directory(&self.config.load().map_err(suggest_directory)?),
        };
        announce_target(&directory);
        Ok(directory)
    }

    /// `cluster.partition`, if there is a valid configuration file and `directory` is its data or journal directory.
    pub fn configured_partition(&self, directory: &Path) -> Option<u8> {
        let config = self.config.load().ok()?;
        let own = absolute(journal_directory(&config)).ok()?;
        let directory = absolute(directory).ok()?;
        (own == directory || own == directory.join(JOURNAL_DIRECTORY)).then_some(config.cluster.partition)
    }

    /// The configured admin socket, unless the directory is explicit and so may belong to another node.
    pub fn admin_socket(&self) -> Option<PathBuf> {
        let configured = self.directory.is_none().then(|| self.config.admin_socket());
        configured?.ok()
    }
}

fn suggest_directory(mut fatal: Fatal) -> Fatal {
    fatal.message = format!("{}; or specify the data directory", fatal.message.trim_end());
    fatal
}

#[derive(Args)]
pub struct JournalArguments {
    #[command(flatten)]
    pub directory: Directory,
    /// Log buffer file, if it was moved [default: the path recorded in the journal]
    #[arg(long, value_name = "FILE")]
    pub log_buffer: Option<PathBuf>,
}

impl JournalArguments {
    /// Opens the journal without its archive.
    pub(super) fn open(&self) -> Result<OpenedJournal, Failure> {
        journal_dir::open(&self.directory.path()?, self.log_buffer.as_deref())
    }

    /// Opens the journal together with the archived part of its log.
    pub(super) fn open_with_archive(&self, archive: &ArchiveArguments) -> Result<OpenedJournal, Failure> {
        journal_dir::open_with_archive(&self.directory.path()?, self.log_buffer.as_deref(), archive)
    }
}
