//! What the commands of the binary and the journal tools share: the configuration file's path, output, prompts, the
//! files of order rules, and the allocator.

#![cfg_attr(not(test), warn(clippy::print_stdout))]

pub mod config_file;
pub mod output;
pub mod prompt;
pub mod reasons;
pub mod rule;

use lockstep_runtime::allocation::CountingAllocator;

/// It is here because the entry points of every allocation are compiled with it, and the binary's crate is not
/// optimised.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;
