//! The deterministic state machine of the venue: trading days, sessions, order books, matching.
//!
//! The state machine takes committed batches of records and reports events to a sink. The same batches give the same
//! events, digest and state hash on every node and in every build. `docs/reference/matching.md` describes the
//! behaviour.
//!
//! `StateMachine` is one struct, and each operation is a method of it. The modules are layers, and each imports only
//! from those below it:
//!
//! | module | purpose |
//! |---|---|
//! | `image` | the state as bytes, for snapshots and the state hash |
//! | `view` | read-only views for tools and operators; a check of the whole state |
//! | `apply` | applies a batch and sends each record to its handler |
//! | `matching` | the logic: handles records and timers, and sends events |
//! | `state` | the data: tables, their indexes, and queries about them |
//! | `book` | price levels, orders, matching; usable without the rest |
//! | `table`, `error` | tables of bounded size; errors of `apply` |
//!
//! # Subjects
//! `state`, `matching` and `image` have one folder for each subject. The price band, for example, has its data in
//! `state/market/band.rs`, its logic in `matching/market/band.rs` and its part of a snapshot in `image/market/band.rs`.
//!
//! | subject | covers |
//! |---|---|
//! | `request` | a request's options, the checks that all orders share, and rejects; only in `matching` |
//! | `orders` | entering, replacing, modifying and querying orders; reserve, stop and pegged orders |
//! | `execution` | continuous trading, and the stops and pegs that a trade sets off; not in `image` |
//! | `cancels` | cancels, mass cancels and expiry |
//! | `market` | the trading day, trading states, auctions, collars and the price band |
//! | `risk` | limits, positions, trade breaks, market-maker protections and kill switches |
//! | `risk/funds` | balances, holds, fees and transfers |
//! | `sessions` | logins, connections, brokers and drop copies |
//! | `definition` | defining firms, sessions and instruments; staged changes |
//! | `features` | features, their guards, and order rules |
//! | `cluster` | members, changes of leader, timelines and suspensions |
//! | `reports` | the numbering of messages, and market data events; only in `matching` |
//!
//! # Invariants
//! - This crate never reads a clock, does I/O, uses external randomness or floats, iterates over an unordered map or
//!   starts a thread.
//! - This crate allocates only when an operator raises the capacity limits (`Bounds`), stages a definition, deploys an
//!   order rule, transfers funds, changes a session or defines a funded or the first pro-rata instrument, never because
//!   of a client. The publisher's copy also grows between batches.
//! - Only this crate numbers the messages of a client's stream.
//! - No client can make `apply` fail.
//! - The cost of a request depends on what it executes or cancels, plus one search, and not on the number of resting
//!   orders (`docs/reference/matching.md`, "What one request can cost"; `tests/work` counts the steps). The feature
//!   `work_max` bounds what a request executes and triggers.
//! - An order reaches limit totals, positions and balances only through `state/risk/exposure.rs`.
//! - The book counts unsigned ticks from an origin below the lowest price (`state/price.rs`). All other code uses
//!   signed prices.
//! - Each structure of the state has one function in `image` that writes, hashes and reads it.
//! - A login that was verified against a replaced password is rejected.
//!
//! # Example
//! ```
//! use lockstep_core::{Capacity, StateMachine};
//! use lockstep_record::event::NullSink;
//! use lockstep_record::{BatchInfo, LogIndex, Sequence, Term, Timestamp, batch::BatchKind};
//!
//! let mut machine = StateMachine::new(Capacity::default());
//! let tick = BatchInfo {
//!     kind: BatchKind::Commands,
//!     term: Term(1),
//!     index: LogIndex(1),
//!     first_sequence: Sequence(1),
//!     record_count: 0,
//!     timestamp: Timestamp(1),
//!     feature_set_version: 0,
//! };
//! machine.apply(&tick, &[], &mut NullSink).unwrap();
//! assert_eq!(machine.last_index(), LogIndex(1));
//! ```
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::float_arithmetic, clippy::ref_as_ptr)]
// Only the crate in `engine/core/next-release` has this feature.
#![allow(unexpected_cfgs)]

extern crate alloc;

mod apply;
pub mod book;
mod error;
pub mod image;
mod matching;
mod state;
mod table;
mod view;

pub use error::{ApplyError, InvariantError, ShortText, TooSmall};
pub use matching::features::confirmation::{CONFIRMATION_TIME, operator_name};
pub use matching::features::feature::Changes;
#[cfg(feature = "future")]
pub use matching::features::future::SetOrderCount;
pub use matching::features::rehearsal::RuleRefusal;
pub use matching::features::revert::UNDO_TIME;
pub use matching::risk::funds::transfer::UNREPORTED_MAX;
pub use state::bounds::{Bounds, Capacity, Growth, SESSIONS_MAX, balances_bytes, state_bytes, state_bytes_required};
pub use state::cluster::admin_commands::{COMMAND_RESULTS_MAX, CommandResult};
pub use state::cluster::leader_state::LeaderState;
pub use state::cluster::member::BACK_OUT_COMMAND;
pub use state::cluster::member::{FEATURES_MAX, MEMBERS_MAX, Member, supported_features};
pub use state::cluster::suspension::{SUSPENDED_KEY, SUSPENSION_ENDED_KEY, halted_key};
pub use state::definition::directory::{DirectoryEntry, FeatureLimits};
pub use state::definition::firm::FirmDefaults;
pub use state::definition::staging::STAGED_BYTES_MAX;
pub use state::definition::tick::{TICK_BANDS_MAX, TickBand};
pub use state::features::active::{
    AT_DAY_OPEN, Active, FeatureState, OVERRIDES_MAX, Override, Planned, PreviousValue, Since,
};
pub use state::features::confirmation::UnconfirmedChange;
pub use state::features::guard::{FirmCount, GUARD_FIRMS_MAX, GUARDS_MAX, Guard, Guarded, Guards};
pub use state::features::order_rule::{RULE_BUDGET, RULES_MAX};
pub use state::features::registry::{Feature, FeatureType, REGISTRY};
pub use state::features::stored_rule::{RuleStatus, StoredRule};
pub use state::features::values::Features;
pub use state::features::values::{OUCH_QUANTITY_MAX, QUANTITY_CEILING, RULE_SLOTS};
pub use state::machine::{Counters, StateMachine};
pub use state::market::calendar::{Calendar, HALF_DAYS_MAX, HOLIDAYS_MAX, TIME_ZONE_MAX};
pub use state::market::day::ClockChange;
pub use state::price::PRICE_CEILING;
pub use state::risk::bounds::{POSITIONS_MAX, PROTECTIONS_MAX, TRADES_MAX};
pub use state::risk::conversion::{LIMIT_DECIMALS, Notional, QUANTITY_DECIMALS};
pub use state::risk::funds::{
    ASSETS_DEFAULT, ASSETS_MAX, StoredTransfer, TRANSFERS_KEPT, TRANSFERS_KEPT_MAX, TransferState,
};
pub use state::risk::instrument_limits::InstrumentLimits;
pub use state::risk::limits::Limits;
pub use state::risk::rates::{RATE_DECIMALS, RATE_MAX, RATES_MAX, Rates};
pub use state::risk::{EntryState, Exposure, RiskBounds, Scope};
pub use state::sessions::credential::{Access, Credential, PASSWORD_HASH_MAX, PasswordHash};
pub use state::sessions::drop_copy::{DROP_COPY_SESSIONS_MAX, DropCopy};
pub use state::sessions::session::PERMITTED_FIRMS_MAX;
pub use view::invariants::{Part, PartTotals};

/// Read-only views of the state, for tools, tests and administration.
pub mod inspect {
    pub use crate::view::*;
}
