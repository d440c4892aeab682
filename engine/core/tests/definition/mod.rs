//! Firms, sessions, instruments and capacities.

mod capacity;
mod contracts;
mod definitions;
mod operator_results;
mod sign_up;
mod staging;
mod units;
