//! The test harness shared by the process tests, the benches and `lockstep demo`.
//!
//! It runs the shipped binary as child processes and talks to them as clients and operators do. It never links a node
//! into the test's own process; the simulator (`lockstep-sim`) does that.

pub mod audit;
pub mod child;
pub mod cluster;
pub mod flow;
pub mod gateway;
pub mod model;
pub mod random;
pub mod reconnect;
pub mod standby;
pub mod test_data;
pub mod time_zone;
pub mod venue;
