//! Small venues, clusters and gateways for the process tests, and the paths of test data.
//!
//! No binary contains this crate. Benches and demos start from the preset (`bench/load/src/preset.rs`).

pub mod cluster;
pub mod gateway;
pub mod standby;
pub mod test_data;
pub mod venue;
