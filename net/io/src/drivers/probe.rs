//! Detects which driver this host allows. If io_uring is unavailable, it reports the cause and the
//! remedy.

use std::fmt;

use crate::drivers::kind::DriverKind;
use crate::drivers::uring::Ring;
use crate::kernel::host::{self, ResourceLimit, show_limit};
use crate::kernel::unavailable::{Unavailable, explain};

/// What the host allows. It is found by creating a small ring in the same way as the driver.
#[derive(Clone, Debug)]
pub struct ProbeReport {
    /// The running kernel's release.
    pub kernel: String,
    /// `Ok` if the io_uring driver works here.
    pub io_uring: Result<(), Unavailable>,
    open_files: ResourceLimit,
    memory_lock: ResourceLimit,
}

/// Tries to create a ring, and reports the result. It is cheap; used at start-up and by `doctor`.
#[must_use]
pub fn probe() -> ProbeReport {
    ProbeReport {
        kernel: host::kernel_release(),
        io_uring: Ring::new(8, 16, false).map(drop).map_err(|error| explain(&error)),
        open_files: host::open_files_limit(),
        memory_lock: host::memory_lock_limit(),
    }
}

impl ProbeReport {
    /// The driver that [`DriverKind::Auto`] chooses on this host.
    #[must_use]
    pub fn chosen(&self) -> DriverKind {
        if self.io_uring.is_ok() { DriverKind::IoUring } else { DriverKind::Epoll }
    }

    /// Highest number of connections that the limit of open files allows, with some files reserved for everything else.
    #[must_use]
    pub fn connections_possible(&self) -> u64 {
        const OTHER_FILES: u64 = 64;
        self.open_files.soft.saturating_sub(OTHER_FILES)
    }
}

impl fmt::Display for ProbeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "driver {} (Linux {})", self.chosen(), self.kernel)?;
        if let Err(cause) = &self.io_uring {
            write!(f, "\n  io_uring is not used: {}\n  to use it: {}", cause.what(), cause.remedy())?;
        }
        write!(
            f,
            "\n  open files: {} (enough for {} connections; ulimit -n raises it to at most {})",
            show_limit(self.open_files.soft),
            show_limit(self.connections_possible()),
            show_limit(self.open_files.hard)
        )?;
        write!(f, "\n  locked memory: {} bytes", show_limit(self.memory_lock.soft))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_names_driver_and_cause() {
        let mut report = probe();
        report.io_uring = Ok(());
        assert!(report.to_string().starts_with("driver io_uring (Linux "), "{report}");
        report.io_uring = Err(Unavailable::new("a seccomp filter", "allow it"));
        let text = report.to_string();
        assert!(text.starts_with("driver epoll (Linux "), "{text}");
        assert!(text.contains("io_uring is not used: a seccomp filter"), "{text}");
        assert!(text.contains("to use it: allow it"), "{text}");
        assert_eq!(report.chosen(), DriverKind::Epoll);
    }
}
