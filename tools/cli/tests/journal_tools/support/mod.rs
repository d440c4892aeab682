//! Helpers that several test files share. No file in this directory has tests.

pub mod book;
pub mod busy;
pub mod days;
pub mod export;
pub mod fixture;
pub mod golden_files;
pub mod golden_journal;
pub mod golden_metrics;
pub mod itch_reader;
pub mod trades;
