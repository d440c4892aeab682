//! A venue under test: the demo and the tests over real processes use it.
//!
//! ```text
//! child   child processes with a deadline
//! venue   the shipped binary as a child process, with its folder and configuration
//! flow    clients that trade with it, and exact accounts of what it answered
//! proof   compares the clients' accounts and the venue's state with an independent replay of the journal
//! group   the nodes of a group as child processes
//! site    an operator who looks after the standby of a group
//! returning   clients that find the next leader by themselves, to measure how long that takes
//! ```

pub mod child;
pub mod flow;
pub mod group;
pub mod proof;
pub mod returning;
pub mod site;
pub mod venue;
