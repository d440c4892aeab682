//! Reads properties of the host: kernel release, limits, whether io_uring is allowed. Also resolves host names. No
//! agent calls it.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::{fs, io};

use rustix::process::{Resource, getrlimit};

/// A soft and a hard limit of a resource; `u64::MAX` means none.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct ResourceLimit {
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

/// Formats the value of a resource limit for a message.
pub(crate) fn show_limit(limit: u64) -> String {
    if limit >= u64::MAX / 2 { "unlimited".into() } else { limit.to_string() }
}

pub(crate) fn kernel_release() -> String {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease");
    release.map_or_else(|_| "unknown".into(), |text| text.trim().to_owned())
}

/// The value of `kernel.io_uring_disabled` (Linux 6.6): 0 allowed, 1 only for one Unix group, 2 forbidden.
pub(crate) fn io_uring_disabled() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

/// Returns whether this thread has a seccomp filter, as most containers do.
pub(crate) fn has_seccomp_filter() -> bool {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let mode = status.lines().find_map(|line| line.strip_prefix("Seccomp:"));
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
    ResourceLimit { soft: limit.current.unwrap_or(u64::MAX), hard: limit.maximum.unwrap_or(u64::MAX) }
}

/// Looks up a host name in `/etc/hosts` and in DNS. It blocks until a name server responds, or all have timed out.
///
/// # Errors
/// The error of `getaddrinfo`.
pub fn resolve(name: &str) -> io::Result<Vec<IpAddr>> {
    Ok(resolve_address((name, 0))?.iter().map(SocketAddr::ip).collect())
}

/// Like [`resolve`], for `HOST:PORT`.
///
/// # Errors
/// The error of `getaddrinfo`, or `InvalidInput` without a port.
#[expect(clippy::disallowed_methods, reason = "the name services are restricted first")]
pub fn resolve_address(address: impl ToSocketAddrs) -> io::Result<Vec<SocketAddr>> {
    crate::kernel::sockopt::use_built_in_name_services();
    Ok(address.to_socket_addrs()?.collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn resolves_localhost() {
        let found = super::resolve("localhost").unwrap();
        assert!(found.first().is_some_and(|ip| ip.is_loopback()), "{found:?}");
    }
}
