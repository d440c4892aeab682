//! Replaces a running binary: the checks of the new one, the restart of a node, and the draining of a service.
//!
//! The commands that ask a node for this are in `admin/release`.

pub(crate) mod drain;
pub(crate) mod restart;
mod scratch;
pub(crate) mod self_test;
pub(crate) mod shadow;
