//! Lets one thread sleep until any of its event sources is ready: sockets, disk completions or other threads.
//!
//! A wait has three steps: [`WaitSet::begin`], a last check for work during which each source adds itself, and
//! [`WaitSet::wait`]. An event after `begin` ends the wait, so none is lost.
//!
//! A driver in such a wait must have been created with [`crate::Limits::shares_wait`].

pub(crate) mod interests;
pub(crate) mod waker;

use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use crate::wait::interests::Interests;
use crate::wait::waker::Waker;

/// Enough for the drivers of one thread and the queues of a NIC, so that a wait does not allocate.
const DESCRIPTORS_RESERVED: usize = 256;

/// The descriptors and the timeout of one thread's next wait.
#[derive(Debug)]
pub struct WaitSet {
    waker: Waker,
    /// The first one is the waker's.
    interests: Interests,
    timeout: Duration,
    /// Whether the waker's eventfd may be readable. If this misses a late signal, one wait ends early and finds it.
    may_be_signalled: bool,
}

impl WaitSet {
    /// Creates a set whose waits also end when `waker` is called. No other thread may wait for `waker`.
    #[must_use]
    pub fn new(waker: Waker) -> Self {
        let mut interests = Interests::with_capacity(DESCRIPTORS_RESERVED);
        interests.push(waker.as_raw_fd(), false);
        Self { waker, interests, timeout: Duration::ZERO, may_be_signalled: true }
    }

    /// Begins a wait of at most `timeout`, and discards earlier wake-ups. The caller must then check for work once
    /// more.
    pub fn begin(&mut self, timeout: Duration) {
        self.interests.truncate(1);
        self.timeout = timeout;
        if std::mem::take(&mut self.may_be_signalled) {
            self.waker.retract();
        }
        self.waker.announce();
    }

    /// Ends the wait when `descriptor` is readable. It must stay open until then.
    pub fn watch(&mut self, descriptor: BorrowedFd<'_>) {
        self.interests.push(descriptor.as_raw_fd(), false);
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
        self.interests.descriptors()
    }

    /// Blocks until a source is ready, the timeout has passed, or a signal arrives.
    pub fn wait(&mut self) {
        if !self.timeout.is_zero() {
            self.interests.wait(self.timeout);
        }
        // The kernel signals the eventfd too, and a driver that skips this wait may have waited for it itself.
        self.may_be_signalled = self.waker.end_wait() || self.timeout.is_zero() || self.interests.is_ready(0);
    }

    /// Abandons the wait that [`Self::begin`] announced, so that producers make no system call to end it.
    pub fn cancel(&mut self) {
        self.may_be_signalled = self.waker.end_wait();
    }
}
