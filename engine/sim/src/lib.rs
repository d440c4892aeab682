//! Deterministic simulation: whole nodes, their clients and an operator on one thread, under faults derived from a
//! seed.
//!
//! It runs the production code. `lockstep_node` steps the node, and the simulator supplies time, disk, network and
//! random numbers. `docs/design/simulator.md` explains how to read a failure and how to add a fault, a check or a
//! scenario.
//!
//! | module | subject |
//! |---|---|
//! | `cli`, `runner`, `shrink` | the command; executing a run; searching for a shorter failing run |
//! | `run`, `scenario`, `fault`, `aim` | the inputs of a run: seed, faults, and the steps of cluster commands to aim at |
//! | `world` | the clock, the steps, fault injection, and the fault-free end of a run |
//! | `machine`, `client`, `operator` | a host with its disk and node; a trading client; random admin commands |
//! | `auditor`, `forks`, `log_observer`, `survey`, `message` | the checkers; the stream messages that they compare |
//! | `feed`, `subscriber` | the feed that follows from the log, and its comparison with what was published; a subscriber |
//! | `gateway` | gateway processes, clients without recovery logic, and the checks of their connections |
//! | `invariant`, `trace`, `summaries` | what must hold; the events of a run; fingerprints |
//! | `journals` | a separate simulation of three journals without a venue |
#![forbid(unsafe_code)]

mod aim;
mod auditor;
mod brokers;
mod budgets;
pub mod cli;
mod client;
mod fault;
mod feed;
mod forks;
mod gateway;
mod invariant;
mod journals;
mod lifetimes;
mod log_observer;
mod machine;
mod message;
mod operator;
mod random;
mod release;
mod run;
mod runner;
mod scenario;
mod shrink;
mod subscriber;
mod summaries;
mod survey;
mod trace;
mod venue;
mod world;

pub use aim::{Aim, ClusterCommand, CommandStep};
pub use fault::FaultKind;
pub use invariant::{Invariant, Violation};
pub use run::{Run, Summary, VERSION};
pub use runner::simulate;
pub use scenario::{SCENARIOS, Scenario};
pub use trace::{Seconds, Trace};
pub use world::SERVES_WITHIN;
