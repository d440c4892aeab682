//! Tests of the hub without I/O, and of the server over loopback. `tools/cli/tests/processes/market_data/json_feed.rs`
//! adds real nodes.

mod channels;
mod harness;
mod reports;
mod sessions;
mod sockets;
