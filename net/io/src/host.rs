//! Reads properties of the host: kernel release, limits, whether io_uring is allowed. Used only at the start.
#![allow(unsafe_code)]

use std::fs;
use std::mem;

/// A soft and a hard limit of a resource; `u64::MAX` means none.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct ResourceLimit {
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

pub(crate) fn kernel_release() -> String {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease");
    release.map_or_else(|_| "unknown".into(), |text| text.trim().to_owned())
}

/// The value of `kernel.io_uring_disabled` (Linux 6.6): 0 allowed, 1 only for a group, 2 forbidden.
pub(crate) fn io_uring_disabled() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled")
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// Returns whether this thread has a seccomp filter, as most containers do.
pub(crate) fn has_seccomp_filter() -> bool {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let mode = status
        .lines()
        .find_map(|line| line.strip_prefix("Seccomp:"));
    mode.is_some_and(|mode| mode.trim() == "2")
}

/// The capabilities of this thread, one bit each. `None` if `/proc` does not show them.
pub(crate) fn capabilities() -> Option<u64> {
    let status = fs::read_to_string("/proc/thread-self/status").ok()?;
    let held = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))?;
    u64::from_str_radix(held.trim(), 16).ok()
}

/// The sysctl `net.netfilter.nf_conntrack_NAME` of this network namespace. `None` if conntrack is not loaded.
pub(crate) fn conntrack_value(name: &str) -> Option<u64> {
    let path = format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

pub(crate) fn memory_lock_limit() -> ResourceLimit {
    resource_limit(libc::RLIMIT_MEMLOCK)
}

pub(crate) fn open_files_limit() -> ResourceLimit {
    resource_limit(libc::RLIMIT_NOFILE)
}

#[cfg(target_env = "gnu")]
type Resource = libc::__rlimit_resource_t;
#[cfg(not(target_env = "gnu"))]
type Resource = libc::c_int;

fn resource_limit(resource: Resource) -> ResourceLimit {
    // SAFETY: all-zero bytes are a valid rlimit.
    let mut limit: libc::rlimit = unsafe { mem::zeroed() };
    // SAFETY: the struct lives through the call; on failure it stays zero, which is reported as such.
    unsafe { libc::getrlimit(resource, &mut limit) };
    ResourceLimit {
        soft: limit.rlim_cur,
        hard: limit.rlim_max,
    }
}
