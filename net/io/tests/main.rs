//! The same tests for every driver: io_uring, epoll, memory, and the first two with kernel bypass.
//!
//! The files that are not listed here are binaries of their own, because they measure or limit their whole process.

#[macro_use]
mod common;

mod bytes;
mod chaos;
mod close;
mod cost;
mod datagram;
mod handover;
mod lifecycle;
mod memory;
mod waker;
