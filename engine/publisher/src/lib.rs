//! Live market data and drop copy.
#![forbid(unsafe_code)]
pub mod shared;
pub mod store;
