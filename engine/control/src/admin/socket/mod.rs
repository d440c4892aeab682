//! The path of a request: from the admin socket to the node that executes it, and to the event log.
//!
//! The code here decides who may run a command and where. What a command does is in `commands`, `node` and `views`.

pub mod command_log;
mod dispatch;
mod forward;
pub mod os;
mod request;
pub mod server;
