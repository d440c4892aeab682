//! Sessions: their message numbers, connections, passwords, drop copies and lists of live orders.

mod broker_orders;
pub(crate) mod channel;
pub(crate) mod credential;
pub(crate) mod drop_copy;
pub(crate) mod gateway;
pub(crate) mod session;
