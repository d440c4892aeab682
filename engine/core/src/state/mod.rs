//! The data of the state machine: one file for each table or value.
//!
//! The code here makes no decision about orders and sends no events; `matching` does that.

pub(crate) mod active;
pub(crate) mod band;
pub(crate) mod book_kind;
pub(crate) mod bounds;
pub(crate) mod broker_orders;
pub(crate) mod calendar;
pub(crate) mod channel;
pub(crate) mod client_order_ids;
pub(crate) mod confirmation;
pub(crate) mod credential;
pub(crate) mod day;
pub(crate) mod deadlines;
pub(crate) mod digest;
pub(crate) mod directory;
pub(crate) mod drop_copy;
pub(crate) mod executions;
pub(crate) mod expired_orders;
pub(crate) mod expiry;
pub(crate) mod extension;
pub(crate) mod features;
pub(crate) mod firm;
pub(crate) mod gateway;
pub(crate) mod guard;
pub(crate) mod handover;
pub(crate) mod initial_quantity;
pub(crate) mod instrument;
pub(crate) mod instrument_limits;
pub(crate) mod live_order;
pub(crate) mod locates;
pub(crate) mod machine;
pub(crate) mod member;
pub(crate) mod name_index;
pub(crate) mod order;
pub(crate) mod order_counts;
pub(crate) mod order_rule;
pub(crate) mod ouch;
pub(crate) mod peg;
pub(crate) mod price;
pub(crate) mod registry;
pub(crate) mod reserved;
pub(crate) mod risk;
pub(crate) mod schedule;
pub(crate) mod session;
pub(crate) mod staging;
pub(crate) mod statistics;
pub(crate) mod stop;
pub(crate) mod suspension;
pub(crate) mod sweep;
pub(crate) mod tick;
pub(crate) mod timers;
pub(crate) mod touched;
pub(crate) mod trading_state;
pub(crate) mod used_ids;
pub(crate) mod work;

use lockstep_record::Timestamp;

/// The value of a deadline that is not set.
pub(crate) const NEVER: Timestamp = Timestamp(u64::MAX);
