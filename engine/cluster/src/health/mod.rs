//! Health checks of this node, and its comparison with its peers: state digests, log positions and clocks.

pub mod check;
pub mod cluster_time;
pub mod feed;
pub mod monitor;
pub mod peer_reports;
