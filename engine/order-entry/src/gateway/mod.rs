//! The node's side of its gateways: one watch connection for each gateway, and one link for each of its clients.

pub(crate) mod link;
pub(crate) mod watch;
