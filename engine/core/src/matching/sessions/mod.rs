//! Sessions and their connections: logins, resumes, grace periods, brokers and drop copies.
//!
//! The code here changes who is connected and until when a session may reconnect, and checks the definitions of brokers
//! and drop copy sessions. It removes orders only through `cancels`.

mod broker;
pub(crate) mod connection;
mod drop_copy;
mod grace;
mod resume;
