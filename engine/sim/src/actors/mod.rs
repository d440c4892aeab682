//! Those who use the simulated venue: clients, subscribers and an operator. They act only through requests
//! and admin commands.

pub(crate) mod client;
pub(crate) mod operator;
pub(crate) mod subscriber;
