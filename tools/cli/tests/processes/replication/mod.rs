//! Clusters and sites.

mod addresses;
mod checksums;
mod forwarding;
mod key_rotation;
mod polling;
mod replace;
mod setup;
mod site;
mod standbys;
mod state_sync;
