//! Market data as JSON over WebSocket and REST, in the shapes of the Coinbase Exchange feed (`docs/how-to/market-data.md`).
//!
//! ```text
//! upstream      the feed handler's duty cycle, on the caller's thread
//! hub           events and requests in, queued messages out; no I/O
//!   stream        position, time and liveness of the ITCH stream
//!   catalog       the products; paces snapshots
//!   product       one product's channels; with definition, trades and messages
//!   subscribers   their subscriptions and total memory
//! outbox        one subscriber's queue, between the hub and its connection
//! server        accepts connections on its own threads; with rest, websocket, request and throttle
//! ```
//! **Invariant:** on an open connection no message of a subscription is missing, unless a `snapshot` or an `error`
//! says so. The hub never waits for a subscriber.
#![forbid(unsafe_code)]

mod catalog;
mod definition;
mod hub;
mod limits;
mod messages;
mod outbox;
mod product;
mod request;
mod rest;
mod server;
mod stream;
mod subscribers;
mod throttle;
mod trades;
mod upstream;
mod websocket;

pub use hub::{Hub, HubError, SharedHub};
pub use limits::{Limits, Now};
pub use outbox::{Frame, Outbox};
pub use request::{Channel, REQUEST_BYTES_MAX, Request, RequestError, SUBSCRIPTIONS_MAX};
pub use server::Server;
pub use subscribers::SubscriberId;
pub use upstream::Upstream;
