//! Health checks of this node, and its comparison with its peers: state digests, log positions and clocks.

pub mod check;
pub mod cluster_time;
mod divergence;
pub mod feed;
pub mod monitor;
pub mod peer_reports;
mod reference;
pub mod slow_link;
