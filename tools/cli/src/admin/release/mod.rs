//! The commands that change a node's binary: `admin restart`, `upgrade` and `rollback`.
//!
//! They ask the node through its admin socket. The node's side is in `crate::upgrade`.

pub(crate) mod restart;
pub(crate) mod rollback;
pub(crate) mod upgrade;
mod upgrade_peers;
