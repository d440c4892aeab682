//! The ITCH stream against the engine's displayed book.
#![expect(clippy::disallowed_methods, reason = "tests may use the host")]

#[path = "../../../core/tests/common/mod.rs"]
mod common;

mod property;
mod reader;
mod replay;
mod scripts;
