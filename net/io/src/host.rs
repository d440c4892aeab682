//! Reads properties of the host: kernel release, limits, whether io_uring is allowed. Used only at start-up.

use std::fs;

use rustix::process::{Resource, getrlimit};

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

/// The value of `kernel.io_uring_disabled` (Linux 6.6): 0 allowed, 1 only for one Unix group, 2 forbidden.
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

pub(crate) fn memory_lock_limit() -> ResourceLimit {
    resource_limit(Resource::Memlock)
}

pub(crate) fn open_files_limit() -> ResourceLimit {
    resource_limit(Resource::Nofile)
}

fn resource_limit(resource: Resource) -> ResourceLimit {
    let limit = getrlimit(resource);
    ResourceLimit {
        soft: limit.current.unwrap_or(u64::MAX),
        hard: limit.maximum.unwrap_or(u64::MAX),
    }
}
