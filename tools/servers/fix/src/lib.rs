//! FIX 4.4 order entry: a translator in front of the gateway, with one OUCH connection for each FIX session.
//!
//! The protocol logic is sans-I/O and takes bytes and time as arguments:
//! ```text
//! message, fields   decode and encode tag=value messages
//! session           logon, sequence numbers, heartbeats, resends
//! orders            FIX requests to OUCH requests, OUCH responses to FIX reports
//! bridge            session + orders + the position in the OUCH stream
//! journal           the records from which those three are rebuilt after a crash
//! ```
//! The process runs it on tokio:
//! ```text
//! server            listener, TLS, clean stop; `connection` is one task per client; `upstream` logs in to the gateway
//! operator          the operator's commands
//! shared            what all connections use, such as the `connected` sessions
//! registry          each user's checkpoint, journal and lock
//! ```
//! **Invariant:** every fill of the retained streams reaches the client, and a possible repeat is marked. If one cannot
//! be delivered or is void, the client gets a News message.
//!
//! This crate uses an async runtime, and is never part of a node.
#![forbid(unsafe_code)]

mod bridge;
mod config;
mod connected;
mod connection;
pub mod fields;
mod integer;
mod journal;
pub mod message;
mod metrics;
mod operator;
pub mod orders;
mod output;
mod registry;
mod server;
pub mod session;
mod shared;
pub mod testing;
pub mod time;
mod upstream;
pub mod values;

pub use config::{Config, ConfigError, TlsConfig};
pub use connected::Connected;
pub use operator::Operator;
pub use output::Output;
pub use registry::{Registry, Summary};
pub use server::{DrainingMetrics, Server, ServerError, listen};
