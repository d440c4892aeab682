//! A poison record: applying it aborts the process, on every node and at every start.
//!
//! The node remembers which record it was. It does not apply it again, but waits before it until an operator has taken it out
//! of the log (`lockstep cluster skip`). A node alone cannot wait, because nobody else would answer its clients: its start is
//! refused until then.
//!
//! ```text
//! mark     which record this thread applies
//! files    what the journal folder says: the record that ended the last run, and the records that were taken out
//! rest     the records of a batch, with others in the place of those that were taken out
//! hold     the engine waits before the record
//! ```

mod files;
mod hold;
pub mod mark;
mod rest;

pub use files::{POISON_NAME, Poison, Skip, forget_poison, read_poison, read_skips, write_poison};
pub use files::{add_skip, note_logged};
pub use hold::{Decision, Hold};
pub use rest::{Body, LeftOut, skip_in, skip_record, without};
