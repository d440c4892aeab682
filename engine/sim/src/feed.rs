//! Market data and drop copy: what the log says they must be, and the comparison with what was published.
//!
//! ```text
//! committed log ─▶ Reference ──────────────▶ logged facts ───┐
//! nodes ─────────▶ SimSubscriber, wiretap ─▶ observed facts ─┴─▶ Facts
//! ```
//! `world/feed.rs` connects them to the nodes and injects the faults.

mod facts;
mod reference;

pub use facts::{Fact, Facts, Subject};
pub use reference::{Reference, book_fact, book_rows};
