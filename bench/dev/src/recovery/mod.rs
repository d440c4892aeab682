//! The benches of a node whose journal is generated like that of `bench replay`.

pub mod restore;
pub mod start;

use anyhow::Result;
use lockstep_bench::preset::{Preset, Service};
use lockstep_bench::replay::{self, JournalSize};
use lockstep_bench::runner::file_error;
use std::path::Path;
use std::process::Command;

/// Writes the preset's configuration into the new directory `path`, for a journal from [`generate`].
fn venue(binary: &Path, path: &Path) -> Result<Preset> {
    let mut venue = Preset::single(binary, path)?;
    venue.set_policy("local")?;
    Ok(venue)
}

/// Writes the node's journal, with the features of its own configuration. Returns the log's changes to that.
fn generate(node: &Service, records: u64, live_orders: u32) -> Result<Vec<String>> {
    let preset = std::fs::read_to_string(&node.config).map_err(file_error(&node.config))?;
    replay::generate(&preset, JournalSize { records, live_orders, seed: 1 }, &node.data())
}

/// Starts the node, and waits until it listens.
fn start(node: &mut Service) -> Result<()> {
    // The log's orders are from a past day.
    Ok(node.spawn(Command::new(&node.binary), &["--accept-clock"])?.wait_listening()?)
}
