//! Read-only views of the state for tools, tests and operators, and a check of the whole state.
//!
//! Nothing here runs on the hot path or changes the state.

mod displayed;
mod dry_run;
mod funds;
mod instruments;
pub(crate) mod invariants;
mod obstacles;
mod orders;
mod risk;
mod venue;

pub use crate::book::allocation::Allocation;
pub use crate::state::market::band::{HaltedAuction, ReferenceParameters};
pub use crate::state::market::collar::AuctionParameters;
pub use crate::state::market::schedule::Schedule;
pub use crate::state::market::statistics::Statistics;
pub use crate::state::market::trading_state::TradingState;
pub use crate::state::price::OptionalPrice;
pub use crate::state::risk::EntryState;
pub use dry_run::DryRunResult;
pub use funds::{AssetView, BalanceView};
pub use instruments::{AuctionView, CollarView, InstrumentView, OrderLimits, OutcomeView, PhaseView};
pub use obstacles::{BandEffect, Obstacle};
pub use orders::{DepthView, LevelView, OrderView};
pub use risk::{PositionView, ProtectionView, ThrottleView, TradeSideView, TradeView};
pub use venue::{DayView, FirmView, SessionView};
