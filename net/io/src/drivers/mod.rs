//! The drivers that move bytes through the kernel, and the choice among them at start-up.
//!
//! A driver owns its sockets, and reports to the handler only through `delivery`.

pub(crate) mod any;
pub(crate) mod epoll;
pub(crate) mod kind;
pub(crate) mod probe;
pub(crate) mod uring;
