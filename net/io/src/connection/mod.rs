//! The parts of one connection that are the same for every driver: its id, state and buffers.
//!
//! Nothing here touches a socket. `connections` holds the table of all of them.

pub(crate) mod bypass_label;
pub(crate) mod close_reason;
pub(crate) mod closing;
pub(crate) mod id;
pub(crate) mod inbox;
mod outbound;
pub(crate) mod pool;
pub(crate) mod released;
pub(crate) mod slot;
