//! Finds the `lockstep` binary for the benches that start nodes as processes.

use anyhow::{Result, ensure};
use clap::Args;
use std::path::PathBuf;

#[derive(Clone, Debug, Args)]
pub struct BinaryArgs {
    /// The `lockstep` binary to measure [default: the one in this binary's directory]
    #[arg(long, value_name = "BINARY")]
    binary: Option<PathBuf>,
}

impl BinaryArgs {
    pub fn path(&self) -> Result<PathBuf> {
        let path = match &self.binary {
            Some(path) => std::path::absolute(path)?,
            None => std::env::current_exe()?.with_file_name("lockstep"),
        };
        ensure!(
            path.is_file(),
            "{} is not a file: build the package `lockstep`, or name it with --binary",
            path.display()
        );
        Ok(path)
    }
}
