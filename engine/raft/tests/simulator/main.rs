//! Groups of simulated nodes with every kind of fault. `world.rs` simulates them, and `rules.rs` says what must always
//! be true.

mod elections;
mod failover;
mod faults;
mod node;
mod planted;
mod policies;
mod random;
mod rules;
mod sites;
mod standby;
mod stories;
mod truncation;
mod world;
