//! The simulator: whole nodes, their clients and an operator on one thread, under faults that follow from a seed.
//!
//! It runs the same code as production: `lockstep_node::by_hand` runs the node step by step, and the simulator
//! supplies time, disk, network and random numbers. The same seed gives the same run. `docs/simulator.md` says how to
//! read a failure and how to add a fault, a check or a scenario.
//!
//! ```text
//! world      time, steps, the end of a run       trouble    what goes wrong, and when
//! machine    a host: disk, clocks, its node      scenario   named sets of troubles
//! member     a client that remembers             operator   commands at random moments
//! auditor    replays the log and compares        rule       what must hold
//! run        one run from its seed               shrink     looks for a shorter one
//! diary      the last events, and the digest     venue      the configuration that is simulated
//! journals   three journals without a venue      aim        the steps of cluster commands
//! log_observer  the batch headers in a node's log buffer
//! ```
#![forbid(unsafe_code)]

mod aim;
mod auditor;
pub mod cli;
mod diary;
mod forks;
mod journals;
mod log_observer;
mod machine;
mod member;
mod operator;
mod random;
mod release;
mod rule;
mod run;
mod scenario;
mod shrink;
mod trouble;
mod venue;
mod world;

pub use aim::{Aim, ClusterCommand, CommandStep};
pub use diary::{Diary, Seconds};
pub use rule::{Broken, Rule};
pub use run::{Run, Summary, VERSION, simulate};
pub use scenario::{SCENARIOS, Scenario, Trouble};
pub use world::SERVES_WITHIN;
