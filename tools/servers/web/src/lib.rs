//! Market data and trading as JSON over WebSocket and REST, in the shapes of the Coinbase Exchange API
//! (`docs/reference/json-feed.md`, `trading-api.md`).
//!
//! ```text
//! upstream      the feed handler's duty cycle, on the caller's thread
//! hub           events and requests in, queued messages out; no I/O
//!   stream        position, time and liveness of the ITCH stream
//!   catalog       the products; paces snapshots
//!   product       one product's channels; with definition, trades, candles and messages
//!   subscribers   their subscriptions and total memory
//! checkpoint    the hub's market as bytes; with state_file, which saves it
//! outbox        one subscriber's queue, between the hub and its connection
//! server        serves connections on its own threads; with rest, websocket and request
//! trading       orders, fills and balances, on a port and threads of their own
//! ```
//! **Invariant:** on an open connection no message of a subscription is missing, unless a `snapshot` or an `error`
//! says so. The hub never waits for a subscriber.
//!
//! This crate uses an async runtime, and is never part of a node.
#![forbid(unsafe_code)]

mod candles;
mod catalog;
mod checkpoint;
mod definition;
mod hub;
mod limits;
mod messages;
mod outbox;
mod product;
mod request;
mod rest;
mod server;
mod state_file;
mod stream;
mod subscribers;
mod trades;
pub mod trading;
mod upstream;
mod websocket;

pub use checkpoint::{Checkpoint, CheckpointError};
pub use hub::{Hub, HubError, SharedHub};
pub use limits::{Limits, Now};
pub use outbox::{Frame, Outbox};
pub use request::{Channel, REQUEST_BYTES_MAX, Request, RequestError, SUBSCRIPTIONS_MAX};
pub use server::{Server, listen};
pub use state_file::StateFile;
pub use subscribers::SubscriberId;
pub use upstream::Upstream;
