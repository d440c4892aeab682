//! Turns a failure to create an io_uring ring into a cause and a remedy for the operator.

use std::fmt;
use std::io;

use crate::kernel::host::{self, ResourceLimit, show_limit};

/// Why io_uring cannot be used, and what to do about it.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct Unavailable {
    what: String,
    remedy: String,
}

impl Unavailable {
    pub(crate) fn new(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: remedy.into() }
    }

    /// What is missing or forbidden.
    #[must_use]
    pub fn what(&self) -> &str {
        &self.what
    }

    /// What an operator can do about it.
    #[must_use]
    pub fn remedy(&self) -> &str {
        &self.remedy
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what, self.remedy)
    }
}

/// Why a ring cannot be used.
#[derive(Debug)]
pub(crate) enum SetupError {
    /// `io_uring_setup` failed.
    Setup(io::Error),
    /// The kernel lacks an operation or feature.
    Missing(&'static str),
}

/// Explains why a ring could not be created on this host.
pub(crate) fn explain(error: &SetupError) -> Unavailable {
    match error {
        SetupError::Missing(what) => Unavailable::new(
            format!("the kernel's io_uring lacks {what}"),
            "use Linux 6.1 or later, or the epoll driver",
        ),
        SetupError::Setup(error) => {
            explain_errno(error, host::io_uring_disabled(), host::has_seccomp_filter(), host::memory_lock_limit())
        }
    }
}

fn explain_errno(error: &io::Error, disabled: Option<u32>, seccomp: bool, memory_lock: ResourceLimit) -> Unavailable {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM | libc::EACCES), Some(2)) => Unavailable::new(
            "the sysctl kernel.io_uring_disabled is 2: forbidden for every process",
            "sysctl -w kernel.io_uring_disabled=0",
        ),
        (Some(libc::EPERM | libc::EACCES), Some(1)) => Unavailable::new(
            "the sysctl kernel.io_uring_disabled is 1: only for the Unix group kernel.io_uring_group",
            "sysctl -w kernel.io_uring_disabled=0, or run in that group or with CAP_SYS_ADMIN",
        ),
        (Some(libc::EPERM | libc::EACCES | libc::ENOSYS), _) if seccomp => Unavailable::new(
            "a seccomp filter forbids io_uring_setup (containers do by default)",
            "allow io_uring_setup, io_uring_enter and io_uring_register in the container's profile",
        ),
        (Some(libc::EPERM | libc::EACCES), _) => Unavailable::new(
            "io_uring_setup is not permitted (a security module?)",
            "check the kernel's audit log for a denial",
        ),
        (Some(libc::ENOSYS), _) => {
            Unavailable::new("the kernel has no io_uring", "use Linux 6.1 or later with CONFIG_IO_URING")
        }
        (Some(libc::EINVAL), _) => {
            Unavailable::new("the kernel refuses SINGLE_ISSUER, DEFER_TASKRUN or SUBMIT_ALL", "use Linux 6.1 or later")
        }
        (Some(libc::ENOMEM), _) => Unavailable::new(
            format!("no memory for the ring (locked memory limit: {})", show_limit(memory_lock.soft)),
            "raise RLIMIT_MEMLOCK (ulimit -l) or free memory",
        ),
        (Some(libc::EMFILE | libc::ENFILE), _) => {
            Unavailable::new("no file descriptor is left for the ring", "raise RLIMIT_NOFILE (ulimit -n)")
        }
        _ => Unavailable::new(format!("io_uring_setup failed: {error}"), "use the epoll driver"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK: ResourceLimit = ResourceLimit { soft: 65_536, hard: u64::MAX };

    #[test]
    fn each_refusal_names_its_cause_and_a_remedy() {
        let cases = [
            (libc::EPERM, Some(2), false, "io_uring_disabled is 2", "io_uring_disabled=0"),
            (libc::EPERM, Some(1), true, "io_uring_disabled is 1", "CAP_SYS_ADMIN"),
            (libc::EPERM, Some(0), true, "seccomp", "profile"),
            (libc::ENOSYS, None, true, "seccomp", "profile"),
            (libc::EPERM, None, false, "not permitted", "audit"),
            (libc::ENOSYS, None, false, "no io_uring", "6.1"),
            (libc::EINVAL, Some(0), false, "DEFER_TASKRUN", "6.1"),
            (libc::ENOMEM, Some(0), false, "65536", "RLIMIT_MEMLOCK"),
            (libc::EMFILE, Some(0), false, "descriptor", "RLIMIT_NOFILE"),
            (libc::EIO, Some(0), false, "failed", "epoll"),
        ];
        for (errno, disabled, seccomp, what, remedy) in cases {
            let error = io::Error::from_raw_os_error(errno);
            let cause = explain_errno(&error, disabled, seccomp, LOCK);
            assert!(cause.what().contains(what), "{errno}: {cause}");
            assert!(cause.remedy().contains(remedy), "{errno}: {cause}");
        }
        let cause = explain(&SetupError::Missing("RECV"));
        assert!(cause.to_string().contains("RECV") && cause.to_string().contains("6.1"), "{cause}");
    }
}
