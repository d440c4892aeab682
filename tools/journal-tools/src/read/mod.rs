//! Finds a journal and reads its files, also if they are damaged. Nothing here writes to a journal.

pub(crate) mod cursor;
pub(crate) mod finding;
pub(crate) mod integrity;
pub(crate) mod journal_dir;
pub(crate) mod log_end;
pub(crate) mod progress;
mod read_ahead;
pub(crate) mod segment_table;
pub(crate) mod walk;
