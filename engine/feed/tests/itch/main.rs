//! The ITCH stream against the engine's displayed book, and the drop copy streams against the private ones.

#[path = "../drop_copy.rs"]
mod drop_copy;
mod property;
mod reader;
mod replay;
mod scripts;

use lockstep_testkit_core as common;
