//! Deterministic simulation: whole nodes, their clients and an operator on one thread, under faults derived from a
//! seed.
//!
//! A run executes the production code. `lockstep_node` steps the node, and the simulator supplies time, disk, network
//! and random numbers. `docs/design/simulator.md` explains how to read a failure and how to add a fault, a check or a
//! scenario.
//!
//! | module | subject |
//! |---|---|
//! | `cli`, `runner`, `shrink` | the command; executing a run; searching for a shorter failing run |
//! | `plan` | the inputs of a run: seed, faults, and the steps of cluster commands to aim at |
//! | `world` | the clock, the steps, fault injection, and the fault-free end of a run |
//! | `machine` | a host with its disk and node |
//! | `actors` | trading clients, subscribers, and an operator with random admin commands |
//! | `checks`, `message` | the checkers; the stream messages that they compare |
//! | `feed` | the feed that follows from the log, and its comparison with what was published |
//! | `gateway` | gateway processes, clients without recovery logic, and the checks of their connections |
//! | `invariant`, `trace`, `summaries` | what must hold; the events of a run; fingerprints |
//! | `journals` | a separate simulation of three journals without a venue |
#![forbid(unsafe_code)]

mod actors;
mod checks;
pub mod cli;
mod feed;
mod gateway;
mod invariant;
mod journals;
mod machine;
mod message;
mod plan;
mod random;
mod release;
mod runner;
mod shrink;
mod summaries;
mod trace;
mod venue;
mod world;

pub use invariant::{Invariant, Violation};
pub use plan::aim::{Aim, ClusterCommand, CommandStep};
pub use plan::fault::FaultKind;
pub use plan::run::{Run, Summary, VERSION};
pub use plan::scenario::{SCENARIOS, Scenario};
pub use runner::simulate;
pub use trace::{Seconds, Trace};
pub use world::SERVES_WITHIN;
