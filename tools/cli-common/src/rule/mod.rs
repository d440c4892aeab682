//! Reads the file of an order rule, and shows where it is invalid.

pub mod diagnostic;

use crate::output::shown;
use lockstep_rule::SOURCE_BYTES_MAX;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Reads at most one byte more than a rule may have, which the checker then refuses.
pub fn read(path: &Path) -> Result<Vec<u8>, Fatal> {
    let mut source = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SOURCE_BYTES_MAX as u64 + 1).read_to_end(&mut source));
    read.map_err(|error| Fatal::new(ExitCode::Usage, format!("cannot read {}: {error}", shown(path))))?;
    Ok(source)
}
