//! Lets one thread sleep until any of its event sources is ready: sockets, disk completions or other threads.
//!
//! A wait has three steps: [`WaitSet::begin`], a last check for work during which each source adds itself, and
//! [`WaitSet::wait`]. An event after `begin` ends the wait, so none is lost.
//!
//! A driver in such a wait must have been created with [`crate::Limits::shares_wait`].
#![allow(unsafe_code)]

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use crate::waker::Waker;

/// Enough for the drivers of one thread and the queues of a NIC, so that a wait does not allocate.
const DESCRIPTORS_RESERVED: usize = 256;

/// The descriptors and the timeout of one thread's next wait.
pub struct WaitSet {
    waker: Waker,
    /// The first one is the waker's.
    descriptors: Vec<libc::pollfd>,
    timeout: Duration,
}

impl std::fmt::Debug for WaitSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WaitSet")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl WaitSet {
    /// Creates a set whose waits also end when `waker` is called. No other thread may wait for `waker`.
    #[must_use]
    pub fn new(waker: Waker) -> Self {
        let mut descriptors = Vec::with_capacity(DESCRIPTORS_RESERVED);
        descriptors.push(readable(waker.as_fd()));
        Self {
            waker,
            descriptors,
            timeout: Duration::ZERO,
        }
    }

    /// Begins a wait of at most `timeout`, and discards earlier wake-ups. The caller must then check for work once more.
    pub fn begin(&mut self, timeout: Duration) {
        self.descriptors.truncate(1);
        self.timeout = timeout;
        self.waker.retract();
        self.waker.announce();
    }

    /// Ends the wait when `descriptor` is readable. It must stay open until then.
    pub fn watch(&mut self, descriptor: BorrowedFd<'_>) {
        self.descriptors.push(readable(descriptor));
    }

    /// Ends the wait after `timeout` at the latest.
    pub fn limit(&mut self, timeout: Duration) {
        self.timeout = self.timeout.min(timeout);
    }

    /// Skips the wait, because there is work.
    pub fn skip(&mut self) {
        self.timeout = Duration::ZERO;
    }

    /// The longest time for which the wait may block.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The waker that ends the wait.
    #[must_use]
    pub fn waker(&self) -> &Waker {
        &self.waker
    }

    /// The descriptors that end the wait.
    pub(crate) fn descriptors(&self) -> impl ExactSizeIterator<Item = RawFd> {
        self.descriptors.iter().map(|polled| polled.fd)
    }

    /// Blocks until a source is ready, the timeout has passed, or a signal arrives.
    pub fn wait(&mut self) {
        if !self.timeout.is_zero() {
            let timeout = libc::timespec {
                tv_sec: self.timeout.as_secs().min(u32::MAX.into()) as _,
                tv_nsec: self.timeout.subsec_nanos().into(),
            };
            let count = self.descriptors.len() as libc::nfds_t;
            let descriptors = self.descriptors.as_mut_ptr();
            // SAFETY: the pointer and the count are of one vector, which outlives the call, as does the timeout.
            // The result is ignored: the next duty cycle finds the work, whatever ended the wait.
            unsafe { libc::ppoll(descriptors, count, &raw const timeout, std::ptr::null()) };
        }
        self.waker.withdraw();
    }
}

fn readable(descriptor: BorrowedFd<'_>) -> libc::pollfd {
    libc::pollfd {
        fd: descriptor.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    }
}
