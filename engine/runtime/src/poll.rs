//! Waits for several file descriptors at once.
#![allow(unsafe_code)]

use std::os::fd::RawFd;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Descriptors to wait for, and which of them are ready. The memory is used again for each wait, so an idle node
/// allocates nothing.
pub struct Interests {
    pub(crate) polled: Vec<libc::pollfd>,
}

impl std::fmt::Debug for Interests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Interests")
            .field("count", &self.polled.len())
            .finish()
    }
}

impl Interests {
    pub fn with_capacity(count_max: usize) -> Self {
        Self {
            polled: Vec::with_capacity(count_max),
        }
    }

    pub fn clear(&mut self) {
        self.polled.clear();
    }

    pub fn push(&mut self, descriptor: RawFd, write: bool) {
        self.polled.push(libc::pollfd {
            fd: descriptor,
            events: if write { libc::POLLOUT } else { libc::POLLIN },
            revents: 0,
        });
    }

    /// Waits until a descriptor is ready or has failed, or until `timeout` has passed.
    pub fn wait(&mut self, timeout: Duration) {
        let timeout_ms = timeout.as_millis().min(60_000) as libc::c_int;
        let count = self.polled.len() as libc::nfds_t;
        // SAFETY: the pointer and the count are of one vector that lives through the call.
        let ready = unsafe { libc::poll(self.polled.as_mut_ptr(), count, timeout_ms) };
        if ready <= 0 {
            self.polled.iter_mut().for_each(|polled| polled.revents = 0);
        }
    }

    /// Returns whether the descriptor that was added as the i-th is ready.
    pub fn is_ready(&self, i: usize) -> bool {
        self.polled.get(i).is_some_and(|polled| polled.revents != 0)
    }
}

/// Descriptors shared between a worker and its task: the task registers them, and the worker polls
/// them between its steps.
#[derive(Clone, Debug)]
pub struct SharedInterests(Arc<Mutex<Interests>>);

impl Default for SharedInterests {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Interests::with_capacity(1))))
    }
}

impl SharedInterests {
    pub fn with_capacity(count_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Interests::with_capacity(
            count_max + 1,
        ))))
    }

    /// Locks the list briefly. The worker does not sleep while its task runs, so the lock is never
    /// contended.
    pub fn get(&self) -> MutexGuard<'_, Interests> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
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
