//! Shared test support: commands as values, a driver that applies them to the state machine, and
//! its events as comparable values.
//!
//! It is a crate so that it is compiled once for all test binaries, which import it as `common`.
#![allow(missing_debug_implementations)]

mod builders;
mod driver;
mod events;
pub mod flow;
pub mod funded;
mod notation;
pub mod options;
pub mod oracle;
pub mod pair;
mod records;
pub mod released;
pub mod scaled;
pub mod scenario;
pub mod script;
pub mod signed;

pub use builders::*;
pub use driver::*;
pub use events::*;
pub use flow::drop_copy::*;
pub use flow::gateway::*;
pub use notation::*;
pub use records::*;

use lockstep_core::image::{ImageSink, Section};
use lockstep_core::{ApplyError, Capacity, Feature, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::*;
use lockstep_record::event::*;
use lockstep_record::*;
