//! Wakes a waiting thread from another thread: an eventfd, and a flag that saves the system call when no thread waits.
//!
//! The waiting side sets the flag, checks once more for work, then waits. The other side makes its work visible, then
//! checks the flag. Each side has a fence between its two steps, so at least one of them sees the other.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use rustix::event::{EventfdFlags, eventfd};

#[derive(Debug)]
struct Shared {
    event: OwnedFd,
    /// True if the other side waits or is about to wait.
    waiting: AtomicBool,
}

/// Wakes one waiter. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Waker {
    shared: Arc<Shared>,
}

impl Waker {
    /// Creates a waker for one waiter.
    ///
    /// # Errors
    /// If the system has no file descriptors left.
    pub fn new() -> io::Result<Self> {
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { shared: Arc::new(Shared { event, waiting: AtomicBool::new(false) }) })
    }

    /// Wakes the waiter, if it waits. Call this after the work was made visible. Otherwise it costs
    /// only a fence and a load.
    #[inline]
    pub fn wake(&self) {
        fence(Ordering::SeqCst);
        if self.shared.waiting.load(Ordering::Relaxed) {
            self.signal();
        }
    }

    #[cold]
    fn signal(&self) {
        if !self.shared.waiting.swap(false, Ordering::AcqRel) {
            return;
        }
        // This fails only if the counter is full, and then the waiter is awake.
        let _ = rustix::io::write(self, &1u64.to_ne_bytes());
    }

    /// Called by the waiter before it waits. It must then check for work once more.
    pub fn announce(&self) {
        self.shared.waiting.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Called by the waiter after its wait, so that further wake-ups cost no system call. Returns whether one was
    /// signalled.
    pub(crate) fn end_wait(&self) -> bool {
        !self.shared.waiting.swap(false, Ordering::Relaxed)
    }

    /// Ends the announcement, and discards earlier wake-ups.
    pub fn retract(&self) {
        self.end_wait();
        // EAGAIN means that there was no wake-up.
        let _ = rustix::io::read(self, &mut [0u8; size_of::<u64>()]);
    }
}

/// Readable after a wake-up.
impl AsFd for Waker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.event.as_fd()
    }
}

impl AsRawFd for Waker {
    fn as_raw_fd(&self) -> RawFd {
        self.shared.event.as_raw_fd()
    }
}
