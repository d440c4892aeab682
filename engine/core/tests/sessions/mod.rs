//! Sessions and their connections.

mod access;
mod brokers;
mod disconnect;
mod drop_copy;
mod firm_sessions;
mod gateway;
mod lifecycle;
