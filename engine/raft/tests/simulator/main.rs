//! A deterministic simulator for the Raft core, with fault injection. `world.rs` simulates the
//! cluster, and `invariants.rs` has the checks.

mod elections;
mod failover;
mod faults;
#[path = "../invalid_messages.rs"]
mod invalid_messages;
mod invariants;
mod mutants;
mod node;
mod policies;
mod random;
mod scenarios;
mod sites;
mod standby;
mod truncation;
mod world;
