//! Poison records: records whose application aborts the process, on every node and at every start.
//!
//! The node persists the record's sequence. After a restart it pauses before the record until an
//! operator has skipped it (`lockstep cluster skip`). A standalone node cannot hold, because no
//! other node would serve its clients, so it refuses to start until then.
//!
//! ```text
//! mark     the record that this thread is applying
//! files    in the journal directory: the record that aborted the last run, and the skipped records
//! skip     rewrites a batch with a `SkipRecord` in place of each skipped record
//! hold     holds the engine before the record
//! ```

mod files;
mod hold;
pub mod mark;
mod skip;

pub use files::{POISON_NAME, Poison, Skip, read_poison, read_skips, remove_poison, write_poison};
pub use files::{add_skip, cut_skips, mark_logged};
pub use hold::{Decision, Hold};
pub use skip::{Body, Exclusions, apply_skips, skip_in, skip_record};
