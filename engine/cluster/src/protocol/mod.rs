//! What nodes send each other and store about each other, as bytes. No I/O. `docs/reference/cluster-protocol.md` is
//! normative.

pub mod address;
pub mod capabilities;
pub mod channel;
pub mod control;
pub mod frame;
pub mod members;
pub mod release;
