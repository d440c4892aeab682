//! Changes of the matching rules through the log: features with their guards, and order rules.
//!
//! The code here changes which rules are in force, and evaluates the order rules. After a revert it removes the orders
//! and the state that need the feature. The behaviour that a feature enables is implemented in the subject that it
//! affects.

pub(crate) mod confirmation;
mod dependent_orders;
pub(crate) mod deployment;
pub(crate) mod feature;
#[cfg(feature = "future")]
pub(crate) mod future;
mod guard;
pub(crate) mod order_rule;
pub(crate) mod rehearsal;
pub(crate) mod revert;
mod rule_fields;
