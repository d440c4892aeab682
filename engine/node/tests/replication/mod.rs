//! Elections, replication and changes of membership.

mod backpressure;
mod bootstrap;
mod checksums;
mod clocks;
mod cluster;
mod failures;
mod health;
mod identity;
mod joint_consensus;
mod long_batch;
mod policy;
mod replacement;
mod terms;
