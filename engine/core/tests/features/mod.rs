//! Features and order rules.

mod activation;
mod confirmation;
mod guards;
mod migration;
mod named_rules;
pub(crate) mod named_rules_model;
mod order_rules;
mod rehearsal;
