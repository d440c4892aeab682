//! Lets a worker thread sleep until it is woken by a signal, a shutdown, or a ready socket.
//!
//! A worker that polled for work would interrupt other work on its core, such as a client of the
//! venue.

use crate::poll::{Interests, SharedInterests};
use lockstep_net::Waker;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

/// The sleeping side, owned by one thread. A wake-up that arrives while the thread is awake ends
/// its next sleep at once, so none is lost.
#[derive(Debug)]
pub struct Sleeper {
    waker: Waker,
    interests: Interests,
}

impl Sleeper {
    /// # Errors
    /// If the system has no file descriptors left.
    pub fn new() -> io::Result<Self> {
        let waker = Waker::new()?;
        waker.announce();
        Ok(Self {
            waker,
            interests: Interests::with_capacity(1),
        })
    }

    /// The side that wakes the sleeper.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Sleeps until woken, at most `timeout`. Afterwards the thread must check every condition for
    /// which it could have been woken.
    pub fn sleep(&mut self, timeout: Duration) {
        self.interests.clear();
        self.interests.push(self.descriptor(), false);
        self.interests.wait(timeout);
        self.rearm();
    }

    /// A descriptor that is readable after a wake-up, for a thread that also polls other
    /// descriptors. Call [`Self::rearm`] after the wait.
    pub fn descriptor(&self) -> RawFd {
        self.waker.as_raw_fd()
    }

    /// Clears pending wake-ups. Check for work after this, never before it.
    pub fn rearm(&self) {
        self.waker.retract();
        self.waker.announce();
    }
}

impl SharedInterests {
    /// Sleeps until a descriptor is ready, `sleeper` is called, or `timeout` has passed.
    pub fn sleep(&self, sleeper: &Sleeper, timeout: Duration) {
        let mut interests = self.get();
        let count = interests.polled.len();
        interests.push(sleeper.descriptor(), false);
        interests.wait(timeout);
        interests.polled.truncate(count);
        sleeper.rearm();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_call_ends_the_sleep_whether_it_comes_before_or_during_it() {
        let begun = Instant::now();
        let mut sleeper = Sleeper::new().unwrap();
        let waker = sleeper.waker();
        waker.wake();
        sleeper.sleep(LONG);
        let caller = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(5));
            waker.wake();
        });
        sleeper.sleep(LONG);
        caller.join().unwrap();
        assert!(begun.elapsed() < LONG, "a call was lost");
        // The calls are used up, so nothing ends this sleep early.
        let begun = Instant::now();
        sleeper.sleep(Duration::from_millis(20));
        assert!(begun.elapsed() >= Duration::from_millis(20));
    }
}
