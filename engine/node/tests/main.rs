//! Integration tests of complete nodes and clusters, stepped on one thread.
#![expect(clippy::disallowed_methods, reason = "tests may use the host")]

mod addresses;
mod apply;
mod audit;
mod backpressure;
mod bootstrap;
mod capacity;
mod clocks;
mod cluster;
mod definition;
mod disks;
mod encryption;
mod failures;
mod features;
mod fencing;
mod forwarding;
mod harness;
mod health;
mod identity;
mod joint_consensus;
mod links;
mod long_batch;
mod missed_rotation;
mod poison;
mod policy;
mod promotion;
mod quick_close;
mod raw_peer;
mod recovery;
mod repair;
mod replacement;
mod site;
mod stepped;
mod terms;
mod timeline;
mod wake_ups;
