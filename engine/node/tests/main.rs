//! Integration tests of complete nodes and clusters, stepped on one thread.
#![expect(clippy::disallowed_methods, reason = "tests may use the host")]

mod admin;
mod disaster;
mod feed;
mod latency;
mod network;
mod order_path;
mod quick_close;
mod replication;
mod stepped;
mod storage;
mod support;
mod wake_ups;
