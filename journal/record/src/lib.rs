//! Ids, units and record types shared by all other crates.
//!
//! A *record* is one input of the state machine: a fixed header, the rkyv archive of one body type, then zero or more
//! extension parts. The order entry agent, the journal and a replay all use the same bytes;
//! `docs/reference/journal-format.md` defines their layout. This crate never reads a clock, does I/O, or depends on
//! another crate of the workspace.
//!
//! # Invariants
//! - The number of a kind, tag, counter or exit code never gets a second meaning.
//! - Sizes and offsets are checked at compile time.
//! - There is deliberately no enum over all record types.
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]
#![deny(clippy::float_arithmetic, clippy::ref_as_ptr)]

#[cfg(test)]
extern crate alloc;

pub mod amount;
pub mod batch;
mod client_order_id;
pub mod codes;
#[expect(clippy::disallowed_macros, reason = "rkyv's derives project pointers to fields")]
pub mod command;
pub mod event;
pub mod field;
pub mod funds;
pub mod gateway;
pub mod idempotency;
pub mod ids;
mod letter_enum;
pub mod ouch;
mod quantity;
pub mod record;
pub mod reference_data;
pub mod session_name;

pub use amount::{Amount, AmountError};
pub use batch::BatchInfo;
pub use client_order_id::ClientOrderId;
pub use funds::{Direction, Funding, SERIES_MAX, TransferTerms};
pub use gateway::{CONFIRM_INTERVAL, GatewayLogin, ResumeRefusal, STALE_PART_LENGTH, mark_stale};
pub use idempotency::Idempotency;
pub use ids::*;
pub use record::{
    Body, Gateway, Kind, PART_HEADER_LENGTH, Part, PartTag, Parts, Policy, RECORD_HEADER_LENGTH, RECORD_LENGTH_MAX,
    Record, RecordError, RecordHeader, RecordWriter, Source, write_part,
};
pub use reference_data::{Currency, InstrumentName, Isin, ReferenceData, Scale};
pub use session_name::SessionName;
