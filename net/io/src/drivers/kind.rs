//! The names of the kernel's drivers in configurations and reports.

use std::fmt;
use std::str::FromStr;

/// Which driver to use.
#[derive(Copy, Clone, Default, Eq, PartialEq, Debug)]
pub enum DriverKind {
    /// io_uring if the host allows it, else epoll.
    #[default]
    Auto,
    /// io_uring, or an error if the host does not allow it.
    IoUring,
    /// epoll.
    Epoll,
}

impl DriverKind {
    /// The name in configurations and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

impl fmt::Display for DriverKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The name is not `auto`, `io_uring` or `epoll`.
#[derive(Clone, Debug, thiserror::Error)]
#[error("unknown driver {0:?}; choose auto, io_uring or epoll")]
pub struct UnknownDriver(pub String);

impl FromStr for DriverKind {
    type Err = UnknownDriver;

    fn from_str(name: &str) -> Result<Self, UnknownDriver> {
        [Self::Auto, Self::IoUring, Self::Epoll]
            .into_iter()
            .find(|kind| kind.name() == name)
            .ok_or_else(|| UnknownDriver(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_others_are_refused() {
        for kind in [DriverKind::Auto, DriverKind::IoUring, DriverKind::Epoll] {
            assert_eq!(kind.to_string().parse::<DriverKind>().unwrap(), kind);
        }
        let error = "kqueue".parse::<DriverKind>().unwrap_err();
        assert!(error.to_string().contains("choose auto, io_uring or epoll"), "{error}");
    }
}
