//! Definitions of instruments, sessions and the calendar: their fields, and the records that store them.
//!
//! A definition record replaces the whole definition. A change therefore reads the current definition from the state,
//! overrides the given fields and writes all of them back (decision 0021).

mod calendar;
mod expiry;
mod features;
mod funding;
mod instrument;
mod instrument_fields;
mod instrument_limits;
mod record;
mod reference_fields;
mod reference_price;
mod schedule;
mod session;
mod text;

pub use expiry::Expiry;
pub use features::{Requirement, activations};
pub use instrument::InstrumentDefinition;
pub use instrument_fields::{AllocationMethod, CollarAction, InstrumentFields, TickBand};
pub use record::{add_key, record, redacted, signed, staged};
pub use schedule::ScheduleTimes;
pub use session::{DropCopyScope, PermittedFirms, SelfTradeMode, SessionDefinition, SessionFields, permitted_firms};
pub use text::{Entries, List, changes, entries, padded, parse_list, trimmed};
