//! Live market data and drop copy.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod drop_copy_logins;
pub mod publisher;
pub mod server;
pub mod shared;
pub mod store;
