//! Lets a helper thread sleep until it is needed: because of a signal, the end of the node, or a peer at a socket.
//!
//! A helper that wakes up regularly to look for work would interrupt other work on its core, such as a client of the
//! venue.

use crate::poll::Interests;
use lockstep_net::Waker;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

/// The side that sleeps, owned by one thread. If a call comes while the thread is awake, its next sleep ends at once,
/// so that no call is lost.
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

    /// Sleeps until somebody calls, at most `timeout`. Afterwards the thread must check everything for which it could
    /// have been called.
    pub fn sleep(&mut self, timeout: Duration) {
        self.interests.clear();
        self.interests.push(self.descriptor(), false);
        self.interests.wait(timeout);
        self.listen_again();
    }

    /// A descriptor which is readable after a call, for a thread that also waits for other descriptors. Call
    /// [`Self::listen_again`] after the wait.
    pub fn descriptor(&self) -> RawFd {
        self.waker.as_raw_fd()
    }

    /// Forgets the calls so far. Check for work after this, never before it.
    pub fn listen_again(&self) {
        self.waker.retract();
        self.waker.announce();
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
