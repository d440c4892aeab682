//! Membership changes: bootstrapping, adding and removing nodes, forced recovery and forced promotion.

pub mod bootstrap;
pub mod change;
pub mod loss;
pub mod promotion;
