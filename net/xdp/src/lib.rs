//! Kernel bypass with AF_XDP: the frames of latency-sensitive TCP connections go directly between the NIC and this
//! process. The kernel opens and closes every connection, and a connection can fall back to the kernel at any moment.
//!
//! The entry point is [`HostDriver`], a [`lockstep_net::Driver`]. Read the modules in this order:
//! - `data_path`: which connections are bypassed, and the duty cycle
//! - `data_path::attachment`: the XDP program and the sockets on a NIC, which two data paths may share
//! - `data_path::arrivals`: dispatches received frames
//! - `data_path::path_switch`: takes connections from the kernel, and falls back
//! - `flow`: TCP for the common case, as a pure state machine
//! - `frame`: the bytes on the wire
//! - `backoff`: when a connection may be bypassed again
//! - `watcher`: resets the bypassed connections of a killed venue
//!
//! `table` finds a connection by the addresses in a frame. These modules each wrap one kernel interface: `queue`
//! (AF_XDP), `bpf` and `program` (the XDP program), `tcp_repair` (`TCP_REPAIR`), `injector` (passes frames to the
//! kernel), `nic` and `netlink` (properties of a NIC), `capabilities`. `preflight` checks the host before start-up,
//! partly by running the data path once (`self_test`). `capture` copies frames for tcpdump. `loss` and `wire` are for
//! benchmarks and tests.
//!
//! Bypass is optional. It serves clients' sessions, a gateway's links to the leader, and the links between voters.
//! `BypassDriver` wraps the `io_uring` or epoll driver behind the same interface, so its caller only names the
//! connections that are authenticated.
//! Whatever `flow` does not handle causes a *fallback*: the TCP state moves into a new kernel socket, and the packet is
//! injected into the kernel's stack (decision 0035).
//!
//! # Invariants
//! - The kernel has a socket for the connection at every moment, so a late packet never provokes a reset.
//! - Sent bytes stay in the out buffer until they are acknowledged, so a fallback is possible at any moment.
//! - A fallback can fail. It is then counted, logged and retried, and ending a connection never depends on it (decision
//!   0048).
//!
//! # Unsafe
//! Unsafe code is allowed only in `bpf`, `nic`, `queue`, `watcher` and `wire`.

mod backoff;
mod capture;
mod data_path;
mod driver;
mod error;
mod flow;
#[cfg(test)]
mod flow_tests;
mod frame;
#[doc(hidden)]
pub mod fuzz;
mod host_driver;
mod kernel;
mod loss;
mod preflight;
mod requests;
mod self_test;
mod setup;
mod status;
mod table;
mod watcher;
mod wire;

pub use capture::pcap_header;
pub use driver::BypassDriver;
pub use error::BypassError;
pub use frame::FallbackReason;
pub use host_driver::HostDriver;
pub use kernel::bpf::XdpMode;
pub use kernel::capabilities::{Retain, drop_bypass_capabilities};
pub use kernel::nic::{Interface, Nic, NicSettings, interfaces, nic_of};
pub use kernel::tcp_repair::FallbackError;
pub use loss::PacketLoss;
pub use preflight::{PreflightFinding, PreflightStatus, require_bypass, run_preflight};
pub use requests::{BypassCommand, BypassRequests, BypassView};
pub use setup::{BypassSetup, Traffic};
pub use status::{BypassReport, BypassStats, PathStatus};
pub use wire::VirtualWire;
