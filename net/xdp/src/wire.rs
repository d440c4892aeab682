//! Two network namespaces with a pair of NICs between them, to show and test the bypass: a venue on one side,
//! clients on the other. The NICs are virtual, or two real ones that a cable connects.
//!
//! It needs root and `ip`. The namespaces have no names. So the kernel removes them when the last thread in them ends,
//! even if it is killed. Virtual NICs are then gone, and real ones are back on the host.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::process::Command;

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

/// The two sides. The thread that creates this is on the venue's side from then on, with the processes and threads that
/// it starts.
#[derive(Debug)]
pub struct VirtualWire {
    venue: File,
    client: File,
}

fn run(line: &str) -> io::Result<()> {
    let mut words = line.split_whitespace();
    let program = words.next().unwrap_or_default();
    let named = |error| io::Error::other(format!("{line}: {error}"));
    let output = Command::new(program).args(words).output();
    let output = output.map_err(|error| named(error.to_string()))?;
    if output.status.success() { Ok(()) } else { Err(named(String::from_utf8_lossy(&output.stderr).into_owned())) }
}

/// The network namespace of this thread.
fn here() -> io::Result<File> {
    File::open("/proc/thread-self/ns/net")
}

/// Moves a NIC of this thread's side to another one.
fn move_nic(nic: &str, to: &File) -> io::Result<()> {
    let process = std::process::id();
    let side = format!("/proc/{process}/fd/{}", to.as_raw_fd());
    run(&format!("ip link set {nic} netns {side}"))
}

fn enter(side: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(side.as_fd(), Some(LinkNameSpaceType::Network))?)
}

fn set_up(nic: &str, address: &str) -> io::Result<()> {
    run("ip link set lo up")?;
    run(&format!("ip address add {address}/24 dev {nic}"))?;
    run(&format!("ip link set {nic} up"))
}

impl VirtualWire {
    /// Addresses of the two sides.
    pub const VENUE: &str = "10.77.0.1";
    pub const CLIENT: &str = "10.77.0.2";
    /// Names of their NICs.
    pub const NIC: &str = "venue0";
    pub const CLIENT_NIC: &str = "client0";

    /// Moves this thread into a new network namespace, and returns the namespace.
    ///
    /// # Errors
    /// `PermissionDenied` without root.
    pub fn new_namespace() -> io::Result<File> {
        // SAFETY: only `FILES` is unsound, because it would separate this thread's descriptor table.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
        here()
    }

    /// Each NIC has `queues` queues in both directions, because native XDP needs as many receive queues as the other
    /// NIC has send queues.
    ///
    /// # Errors
    /// The error of the system or of `ip`. Without root this is `PermissionDenied`.
    pub fn new(queues: u32) -> io::Result<Self> {
        let client = Self::new_namespace()?;
        let venue = Self::new_namespace()?;
        let wire = Self { venue, client };
        let nic = Self::NIC;
        let client_nic = Self::CLIENT_NIC;
        let queues = format!("numtxqueues {queues} numrxqueues {queues}");
        run(&format!("ip link add {nic} {queues} type veth peer name {client_nic} {queues}"))?;
        move_nic(client_nic, &wire.client)?;
        set_up(nic, Self::VENUE)?;
        wire.as_client(|| set_up(client_nic, Self::CLIENT))??;
        Ok(wire)
    }

    /// Uses two NICs of this machine that a cable connects: the first for the venue, the second for the clients. They
    /// lose their addresses, and nothing else on the host can use them until this ends.
    ///
    /// # Errors
    /// The error of the system or of `ip`.
    pub fn over_cable(nics: [&str; 2]) -> io::Result<Self> {
        let host = here()?;
        let client = Self::new_namespace()?;
        let venue = Self::new_namespace()?;
        let wire = Self { venue, client };
        enter(&host)?;
        for (nic, side) in nics.into_iter().zip([&wire.venue, &wire.client]) {
            move_nic(nic, side)?;
        }
        enter(&wire.venue)?;
        set_up(nics[0], Self::VENUE)?;
        wire.as_client(|| set_up(nics[1], Self::CLIENT))??;
        Ok(wire)
    }

    /// Runs `job` on the clients' side. Sockets that it creates stay there.
    ///
    /// # Errors
    /// The error of the system.
    pub fn as_client<T>(&self, job: impl FnOnce() -> T) -> io::Result<T> {
        enter(&self.client)?;
        let result = job();
        enter(&self.venue)?;
        Ok(result)
    }
}
