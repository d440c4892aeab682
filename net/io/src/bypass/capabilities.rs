//! Drops the capabilities that only kernel bypass needs (decision 0049).
//!
//! Capabilities belong to a thread, and a thread can change only its own. Other capabilities are never touched: a venue
//! may rely on them for file access, scheduling, locked memory or a privileged port.
#![allow(unsafe_code)]

use std::io;

pub(super) const CAP_NET_ADMIN: u64 = 1 << 12;
pub(super) const CAP_NET_RAW: u64 = 1 << 13;
pub(super) const CAP_IPC_LOCK: u64 = 1 << 14;
pub(super) const CAP_SYS_ADMIN: u64 = 1 << 21;
const CAP_PERFMON: u64 = 1 << 38;
pub(super) const CAP_BPF: u64 = 1 << 39;

/// The capabilities of kernel bypass that a thread keeps.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Retain {
    Nothing,
    /// For the thread that polls an attached bypass. Every fallback needs `CAP_NET_ADMIN` (`TCP_REPAIR`) and
    /// `CAP_NET_RAW` (to unbind a socket from an interface). Updates of an existing BPF map need no capability since
    /// Linux 5.19, even with `kernel.unprivileged_bpf_disabled`.
    Fallback,
}

/// `cap_user_header_t` of capget(2).
#[repr(C)]
struct Header {
    version: u32,
    /// 0 is the calling thread.
    thread: i32,
}

/// The effective, permitted and inheritable set, first for capabilities 0 to 31, then for 32 to 63.
type Sets = [[u32; 3]; 2];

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
    let mut before = Sets::default();
    call(libc::SYS_capget, &mut before)?;
    let mut after = [
        before[0].map(|set| set & !(dropped as u32)),
        before[1].map(|set| set & !((dropped >> 32) as u32)),
    ];
    // The seccomp filter of an unprivileged service may kill a process that calls `capset`.
    if after == before {
        return Ok(());
    }
    call(libc::SYS_capset, &mut after)
}

/// Drops every capability of the calling thread. Does not allocate.
pub(super) fn drop_all() -> io::Result<()> {
    call(libc::SYS_capset, &mut Sets::default())
}

/// `number` is `SYS_capget` or `SYS_capset`.
fn call(number: libc::c_long, sets: &mut Sets) -> io::Result<()> {
    const VERSION_3: u32 = 0x2008_0522;
    let mut header = Header {
        version: VERSION_3,
        thread: 0,
    };
    // SAFETY: with version 3, both calls access one header and two triples of sets, which live through the call.
    match unsafe { libc::syscall(number, &raw mut header, &raw mut *sets) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
