//! Waits for several file descriptors at once, with `ppoll(2)`.
#![allow(unsafe_code)]

use std::os::fd::RawFd;
use std::time::Duration;

/// Descriptors to wait for, and which of them are ready. The memory is used again for each wait, so an idle node
/// allocates nothing.
pub struct Interests {
    polled: Vec<libc::pollfd>,
}

impl std::fmt::Debug for Interests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Interests").field("count", &self.polled.len()).finish()
    }
}

impl Interests {
    /// An empty list that holds `count_max` descriptors without allocating.
    #[must_use]
    pub fn with_capacity(count_max: usize) -> Self {
        Self { polled: Vec::with_capacity(count_max) }
    }

    /// Removes all descriptors.
    pub fn clear(&mut self) {
        self.polled.clear();
    }

    /// Keeps only the first `count` descriptors.
    pub fn truncate(&mut self, count: usize) {
        self.polled.truncate(count);
    }

    /// Waits for `descriptor` to become writable if `write` is true, else readable. A negative one is ignored.
    pub fn push(&mut self, descriptor: RawFd, write: bool) {
        self.polled.push(libc::pollfd {
            fd: descriptor,
            events: if write { libc::POLLOUT } else { libc::POLLIN },
            revents: 0,
        });
    }

    /// The descriptors, in the order in which they were added.
    pub fn descriptors(&self) -> impl ExactSizeIterator<Item = RawFd> {
        self.polled.iter().map(|polled| polled.fd)
    }

    /// Waits until a descriptor is ready or has failed, `timeout` has passed, or a signal arrives.
    pub fn wait(&mut self, timeout: Duration) {
        let timeout = libc::timespec {
            tv_sec: timeout.as_secs().min(u32::MAX.into()) as _,
            tv_nsec: timeout.subsec_nanos().into(),
        };
        let polled = self.polled.as_mut_ptr();
        let count = self.polled.len() as libc::nfds_t;
        // SAFETY: the pointer and the count are of one vector, which outlives the call, as does the timeout.
        let ready = unsafe { libc::ppoll(polled, count, &raw const timeout, std::ptr::null()) };
        if ready <= 0 {
            self.polled.iter_mut().for_each(|polled| polled.revents = 0);
        }
    }

    /// Returns whether the descriptor that was added as the i-th is ready.
    #[must_use]
    pub fn is_ready(&self, i: usize) -> bool {
        self.polled.get(i).is_some_and(|polled| polled.revents != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    #[test]
    fn waiting_ends_with_the_byte_and_names_the_socket() {
        let (a, mut a_far) = UnixStream::pair().unwrap();
        let (b, _b_far) = UnixStream::pair().unwrap();
        let mut interests = Interests::with_capacity(2);
        interests.push(a.as_raw_fd(), false);
        interests.push(b.as_raw_fd(), false);
        interests.wait(Duration::ZERO);
        assert!(!interests.is_ready(0) && !interests.is_ready(1));
        a_far.write_all(b"x").unwrap();
        interests.wait(Duration::from_secs(60));
        assert!(interests.is_ready(0) && !interests.is_ready(1));
    }
}
