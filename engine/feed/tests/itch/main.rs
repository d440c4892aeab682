//! The ITCH stream against the engine's displayed book, and the drop copy streams against the private ones.
//! `order_options` is here because this is the lowest crate that has both the state machine and the wire protocol.

#[path = "../drop_copy.rs"]
mod drop_copy;
#[path = "../order_options.rs"]
mod order_options;
mod property;
mod reader;
mod replay;
mod scripts;

use lockstep_testkit_core as common;
