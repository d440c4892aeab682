//! The venue's rules: one file for each rule, as methods of `StateMachine`.
//!
//! `apply/records.rs` calls them. The data of a rule is in `state`, in the file of the same name.

pub(crate) mod account_query;
pub(crate) mod admission;
pub(crate) mod attribution;
pub(crate) mod auction;
pub(crate) mod calendar;
pub(crate) mod call;
pub(crate) mod cancel;
pub(crate) mod collar;
pub(crate) mod confirmation;
pub(crate) mod connection;
pub(crate) mod day;
pub(crate) mod definition;
pub(crate) mod entry;
pub(crate) mod entry_state;
pub(crate) mod execution;
pub(crate) mod expired;
pub(crate) mod expiry;
pub(crate) mod feature;
#[cfg(feature = "future")]
pub(crate) mod future;
pub(crate) mod grace;
mod guard;
pub(crate) mod handover;
pub(crate) mod limits;
pub(crate) mod mass_cancel;
pub(crate) mod member;
pub(crate) mod minimum;
pub(crate) mod modify;
pub(crate) mod notional;
pub(crate) mod operator_cancel;
pub(crate) mod operator_parts;
pub(crate) mod options;
pub(crate) mod outbox;
pub(crate) mod peg;
pub(crate) mod positions;
pub(crate) mod post_only;
pub(crate) mod protection;
pub(crate) mod reduction;
pub(crate) mod reject;
pub(crate) mod replace;
pub(crate) mod retire;
pub(crate) mod revert;
pub(crate) mod risk_bounds;
pub(crate) mod schedule;
pub(crate) mod settle;
pub(crate) mod skip;
pub(crate) mod staging;
pub(crate) mod stop;
pub(crate) mod sweep;
pub(crate) mod timeline;
pub(crate) mod trade_or_rest;
pub(crate) mod trading_state;
pub(crate) mod user_ref;
pub(crate) mod withdrawal;
