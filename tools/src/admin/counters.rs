//! `lockstep counters`: prints a node's counters from its file, whether or not the node is running.

use crate::config_file::ConfigFile;
use crate::output::print;
use clap::Args;
use lockstep_runtime::counters::help;
use lockstep_runtime::counters::read_counters;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use std::path::PathBuf;

#[derive(Args)]
pub struct CountersArguments {
    /// Data directory, or the file `counters` in it [default: from the configuration]
    #[arg(value_name = "DIR")]
    path: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFile,
    /// Print one JSON object of names and values
    #[arg(long)]
    json: bool,
}

pub fn counters(arguments: &CountersArguments) -> Result<(), Fatal> {
    let file = match &arguments.path {
        Some(path) if path.is_dir() => path.join("counters"),
        Some(path) => path.clone(),
        None => arguments.config.data_directory()?.join("counters"),
    };
    let counters = read_counters(&file)
        .map_err(|e| Fatal::new(ExitCode::Io, format!("counters {}: {e}", file.display())))?;
    let values = counters.iter().map(|c| (c.name.as_str(), c.value));
    if arguments.json {
        print(&format!("{}\n", values.collect::<serde_json::Value>()))
    } else {
        print(&table(values))
    }
}

/// Each counter's name, value and description.
pub fn table<'a>(values: impl Iterator<Item = (&'a str, u64)>) -> String {
    let mut table = Table::default().align_numbers();
    for (name, value) in values {
        table.row([name, &value.to_string(), help(name).unwrap_or_default()]);
    }
    table.to_string()
}
