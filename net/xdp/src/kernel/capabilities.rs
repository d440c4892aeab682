//! Drops the capabilities that only kernel bypass needs (decision 0049).
//!
//! Capabilities belong to a thread, and a thread can change only its own. Other capabilities are never touched: a venue
//! may rely on them for file access, scheduling, locked memory or a privileged port.

use std::io;

use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

pub(crate) const CAP_NET_ADMIN: u64 = CapabilitySet::NET_ADMIN.bits();
pub(crate) const CAP_NET_RAW: u64 = CapabilitySet::NET_RAW.bits();
pub(crate) const CAP_IPC_LOCK: u64 = CapabilitySet::IPC_LOCK.bits();
pub(crate) const CAP_SYS_ADMIN: u64 = CapabilitySet::SYS_ADMIN.bits();
const CAP_PERFMON: u64 = CapabilitySet::PERFMON.bits();
pub(crate) const CAP_BPF: u64 = CapabilitySet::BPF.bits();

/// The capabilities of kernel bypass that a thread keeps.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Retain {
    Nothing,
    /// For the thread that polls an attached bypass. Every fallback needs `CAP_NET_ADMIN` (`TCP_REPAIR`) and
    /// `CAP_NET_RAW` (to unbind a socket from an interface). Updates of an existing BPF map need no capability since
    /// Linux 5.19, even with `kernel.unprivileged_bpf_disabled`.
    Fallback,
}

/// Irrevocably drops `CAP_BPF`, `CAP_PERFMON`, `CAP_NET_ADMIN` and `CAP_NET_RAW` on the calling thread, except for
/// those that it retains. The kernel removes them from the ambient set, too. Does not allocate.
///
/// # Errors
/// The error of the system, if a seccomp filter or a security module forbids `capget` or `capset`.
pub fn drop_bypass_capabilities(retain: Retain) -> io::Result<()> {
    let dropped = match retain {
        Retain::Nothing => CAP_BPF | CAP_PERFMON | CAP_NET_ADMIN | CAP_NET_RAW,
        Retain::Fallback => CAP_BPF | CAP_PERFMON,
    };
    let dropped = CapabilitySet::from_bits_retain(dropped);
    let before = capabilities(None)?;
    let after = CapabilitySets {
        effective: before.effective - dropped,
        permitted: before.permitted - dropped,
        inheritable: before.inheritable - dropped,
    };
    // The seccomp filter of an unprivileged service may kill a process that calls `capset`.
    if after == before {
        return Ok(());
    }
    Ok(set_capabilities(None, after)?)
}

/// Drops every capability of the calling thread. Does not allocate.
pub(crate) fn drop_all() -> io::Result<()> {
    let none = CapabilitySet::empty();
    Ok(set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?)
}

/// The effective capabilities of the calling thread, one bit each.
pub(crate) fn effective() -> Option<u64> {
    capabilities(None).ok().map(|sets| sets.effective.bits())
}
