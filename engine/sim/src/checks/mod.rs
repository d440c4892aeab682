//! Checks of a run's log and streams. Their verdicts never rely on what a node has concluded.

pub(crate) mod auditor;
mod brokers;
mod budgets;
pub(crate) mod forks;
mod lifetimes;
pub(crate) mod survey;
