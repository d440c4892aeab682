//! `bench flow`: compares the order flow model (`lockstep_testkit::model`) with recorded market data.

pub mod compare;
pub mod recorded;
pub mod records;
pub mod statistics;
