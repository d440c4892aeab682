//! Injects packet loss on a NIC, for demos and tests.

use std::io;
use std::os::fd::OwnedFd;

use crate::kernel::bpf::{Program, ProgramKind};
use crate::kernel::nic::Nic;
use crate::kernel::program;

/// While this value exists, a NIC loses packets at random, received and sent ones.
#[derive(Debug)]
pub struct PacketLoss {
    _attached: [OwnedFd; 2],
}

impl PacketLoss {
    /// Loses `lost` of 1,000,000 packets of `nic`. Needs Linux 6.6 and the same rights as the bypass.
    ///
    /// # Errors
    /// The error of the system, for example if there is no such NIC.
    pub fn new(nic: &str, lost: u32) -> io::Result<Self> {
        let nic = Nic::named(nic)?;
        let program = Program::load(ProgramKind::Scheduler, &program::random_drop(lost))?;
        Ok(Self { _attached: program.attach_both_ways(nic.index)? })
    }
}
