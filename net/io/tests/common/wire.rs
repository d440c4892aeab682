//! The veth pair on which the drivers with kernel bypass are tested.
#![allow(dead_code, reason = "each test binary uses its part")]

use lockstep_xdp::VirtualWire;
use std::thread;

pub const VENUE: &str = VirtualWire::VENUE;
pub const NIC: &str = VirtualWire::NIC;
pub const CLIENT_NIC: &str = VirtualWire::CLIENT_NIC;

/// A [`VirtualWire`] that works, or the test fails.
#[derive(Debug)]
pub struct Wire(VirtualWire);

/// Returns whether these tests were requested and namespaces are possible. If not, prints why. The tests attach XDP
/// programs and need root, so `cargo test` alone does not run them.
pub fn allowed() -> bool {
    if std::env::var_os("LOCKSTEP_BYPASS").is_none() {
        eprintln!("SKIP: kernel bypass is tested with LOCKSTEP_BYPASS=1, as root");
        return false;
    }
    let tried = thread::spawn(VirtualWire::new_namespace).join().unwrap();
    if let Err(error) = &tried {
        eprintln!("SKIP: no network namespaces (they need root): {error}");
    }
    tried.is_ok()
}

impl Wire {
    pub fn new() -> Self {
        Self::with_queues(1)
    }

    pub fn with_queues(queues: u32) -> Self {
        Self(VirtualWire::new(queues).expect("a virtual network"))
    }

    /// Runs `job` on the clients' side. Sockets that it creates stay there.
    pub fn as_client<T>(&self, job: impl FnOnce() -> T) -> T {
        self.0.as_client(job).expect("the clients' side")
    }
}
