//! Helpers that several test files share. No file in this directory has tests.

pub(crate) mod audit;
pub(crate) mod client;
pub(crate) mod days;
pub(crate) mod disks;
pub(crate) mod environment;
pub(crate) mod feed;
pub(crate) mod harness;
pub(crate) mod leadership;
pub(crate) mod login;
pub(crate) mod loss;
pub(crate) mod membership;
pub(crate) mod raw_peer;
pub(crate) mod recovery;
pub(crate) mod rules;
pub(crate) mod site;
pub(crate) mod snapshots;
