//! Thin wrappers of the kernel's interfaces, and what this host allows. They know nothing of drivers.

pub(crate) mod endpoint;
pub(crate) mod host;
pub mod sockopt;
pub(crate) mod unavailable;
