//! Groups of simulated nodes with every kind of fault. `world.rs` simulates them, and `rules.rs` says what must always
//! be true.

mod elections;
mod failover;
mod faults;
mod mutants;
mod node;
mod policies;
mod random;
mod rules;
mod scenarios;
mod sites;
mod standby;
mod truncation;
mod world;
