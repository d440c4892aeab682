//! `lockstep counters`: shows the counters of a node from its file, whether the node runs or not.

use crate::output::print;
use clap::Args;
use lockstep_runtime::counters::read_counters;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::path::PathBuf;

#[derive(Args)]
pub struct CountersArguments {
    /// The node's data directory, or the file `counters` in it
    #[arg(value_name = "DIRECTORY")]
    path: PathBuf,
    /// Print one JSON object with labels and values
    #[arg(long)]
    json: bool,
}

pub fn counters(arguments: &CountersArguments) -> Result<(), Fatal> {
    let file = match arguments.path.is_dir() {
        true => arguments.path.join("counters"),
        false => arguments.path.clone(),
    };
    let values = read_counters(&file)
        .map_err(|e| Fatal::new(ExitCode::Io, format!("counters {}: {e}", file.display())))?;
    if arguments.json {
        let object: serde_json::Map<_, _> = values
            .into_iter()
            .map(|c| (c.label, c.value.into()))
            .collect();
        print(&format!("{}\n", serde_json::Value::Object(object)))
    } else {
        let lines = values
            .iter()
            .map(|counter| format!("{:>20}  {}\n", counter.value, counter.label));
        print(&lines.collect::<String>())
    }
}
