//! The sections of a node's own settings. They are read at start-up, and may differ between nodes.

pub(crate) mod admin;
pub(crate) mod cluster;
pub(crate) mod cluster_ids;
pub(crate) mod feed;
pub(crate) mod logins;
pub(crate) mod monitor;
pub(crate) mod network;
pub(crate) mod seed;
pub(crate) mod storage;
pub(crate) mod threads;
