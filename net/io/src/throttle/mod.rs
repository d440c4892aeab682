//! Limits on how fast a driver accepts and reads, so that no client takes all of a duty cycle.

pub(crate) mod accepts;
pub(crate) mod budget;
