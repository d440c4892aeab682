//! FIX 4.4 order entry: a translator in front of the gateway, with one OUCH connection for each FIX session.
//!
//! The protocol logic is sans-I/O and takes bytes and time as arguments:
//! ```text
//! message, fields   decode and encode tag=value messages
//! session           logon, sequence numbers, heartbeats, resends
//! orders            FIX requests to OUCH requests, OUCH responses to FIX reports
//! bridge            session + orders + the position in the OUCH stream
//! ```
//! The process runs it on tokio:
//! ```text
//! server            listener, TLS, clean stop; `connection` is one task per client; `upstream` logs in to the gateway
//! registry          the state of every session, and the state file
//! ```
//! **Invariant:** reports reach the client without a gap, also across trading sessions. If one cannot be delivered, the client is
//! logged out and has to reset its sequence numbers.
#![forbid(unsafe_code)]

mod bridge;
mod config;
mod connection;
pub mod fields;
pub mod message;
mod metrics;
pub mod orders;
mod output;
mod registry;
mod server;
pub mod session;
pub mod testing;
pub mod time;
mod tls;
mod upstream;

pub use bridge::Stream;
pub use config::{Config, ConfigError, TlsConfig};
pub use output::Output;
pub use server::{Server, ServerError};
