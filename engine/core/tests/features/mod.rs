//! Features and order rules.

mod activation;
mod confirmation;
mod guards;
mod migration;
mod order_rules;
mod rehearsal;
