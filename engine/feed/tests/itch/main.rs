//! The ITCH stream against the engine's displayed book.

#[path = "../../../core/tests/common/mod.rs"]
mod common;

mod property;
mod reader;
mod replay;
mod scripts;
