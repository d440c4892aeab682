//! The kernel's interfaces that the bypass uses: BPF, AF_XDP queues, netlink, `TCP_REPAIR` and capabilities.
//!
//! The code here changes the host's NIC and sockets when it is told to. `data_path` decides when.

pub(crate) mod bpf;
pub(crate) mod capabilities;
pub(crate) mod injector;
pub(crate) mod netlink;
pub(crate) mod nic;
pub(crate) mod program;
pub(crate) mod queue;
pub(crate) mod tcp_repair;
