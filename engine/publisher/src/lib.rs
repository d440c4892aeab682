//! Live market data and drop copy.
//!
//! # Invariants
//! - The `publisher` has its own copy of the state machine, and applies only what the engine has applied. It holds
//!   neither the log buffer nor segments, so nothing waits for it. After any failure it resumes from a snapshot.
//! - The feed `store` is a cache of one log, and is never synced. It is cut back to a snapshot before it is read, and
//!   every packet from a file is verified before it is served. Only its worker touches the files, except in a resume.
//! - In the feed `server`, a subscriber is a cursor into the store. A subscriber never gets a gap, and gets no
//!   heartbeat from a node that is not live. The publisher never waits for the server.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod drop_copy_logins;
pub mod publisher;
pub mod server;
pub mod shared;
pub mod snapshot_builder;
pub mod store;
