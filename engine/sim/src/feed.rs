//! Market data and drop copy: what the log says they must be, who receives them, and the comparison of the two.
//!
//! ```text
//! committed log ─▶ Reference ──────────────▶ logged facts ───┐
//! nodes ─────────▶ SimSubscriber, wiretap ─▶ observed facts ─┴─▶ Facts
//! ```
//! `world/feed.rs` connects them to the nodes and injects the faults.

mod facts;
mod reference;
mod subscriber;

pub use facts::{Fact, Facts, Subject};
pub use reference::Reference;
pub use subscriber::{Kind, SimSubscriber};
