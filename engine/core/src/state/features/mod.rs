//! The matching rules in force: all known features, their values, history and guards, and the order rules.

pub(crate) mod active;
pub(crate) mod confirmation;
mod corrections;
pub(crate) mod guard;
pub(crate) mod order_rule;
pub(crate) mod registry;
pub(crate) mod rule_states;
pub(crate) mod stored_rule;
pub(crate) mod values;
