//! Tests the node from outside, run step by step, and compares its documents with its types.
#![expect(clippy::disallowed_methods, reason = "tests may use the host")]

mod audit;
mod by_hand;
mod clocks;
mod cluster;
mod cut_off;
mod disks;
mod failures;
mod features;
mod group;
mod identity;
mod joint_consensus;
mod links;
mod long_batch;
mod poison;
mod policy;
mod pressure;
mod promotion;
mod quick_close;
mod recovery;
mod replacement;
mod site;
mod terms;
mod timeline;
