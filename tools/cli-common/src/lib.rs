//! What the commands of the binary and the journal tools share: the configuration file's path, output, prompts, and the
//! files of order rules.

#![cfg_attr(not(test), warn(clippy::print_stdout))]

pub mod config_file;
pub mod output;
pub mod prompt;
pub mod reasons;
pub mod rule;
