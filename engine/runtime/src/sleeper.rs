//! Lets a worker thread sleep until it is woken by a signal, a shutdown, or a ready socket.
//!
//! A worker that polled for work would interrupt other work on its core, such as a client of the
//! venue.

use lockstep_net::{Interests, Waker};
use std::io;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, MutexGuard};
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
        Ok(Self { waker, interests: Interests::with_capacity(1) })
    }

    /// The side that wakes the sleeper.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Sleeps until woken, at most `timeout`. Afterwards the thread must check every condition for
    /// which it could have been woken.
    pub fn sleep(&mut self, timeout: Duration) {
        sleep(&self.waker, &mut self.interests, timeout);
    }
}

/// Waits for `interests` and `waker`, then clears pending wake-ups. The caller checks for work afterwards, so none is
/// lost.
fn sleep(waker: &Waker, interests: &mut Interests, timeout: Duration) {
    let count = interests.descriptors().len();
    interests.push(waker.as_raw_fd(), false);
    interests.wait(timeout);
    interests.truncate(count);
    waker.retract();
    waker.announce();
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
        Self(Arc::new(Mutex::new(Interests::with_capacity(count_max + 1))))
    }

    /// Locks the list briefly. The worker does not sleep while its task runs, so the lock is never
    /// contended.
    pub fn get(&self) -> MutexGuard<'_, Interests> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Sleeps until a descriptor is ready, `sleeper` is woken, or `timeout` has passed.
    pub fn sleep(&self, sleeper: &Sleeper, timeout: Duration) {
        sleep(&sleeper.waker, &mut self.get(), timeout);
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
