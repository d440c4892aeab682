//! Carries one request at a time from one thread to another, and the response back. Neither side blocks.

use lockstep_net::Waker;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;

#[derive(Debug)]
enum State<Q, A> {
    Empty,
    Pending(Q),
    /// The responder is handling the request.
    Taken,
    Done(A),
}

#[derive(Debug)]
struct Slot<Q, A> {
    state: Mutex<State<Q, A>>,
    /// Whether a request is pending. It lets the responder poll without the lock.
    has_request: AtomicBool,
    /// Woken when there is a request.
    worker: OnceLock<Thread>,
    /// Wakes the requester when there is a response.
    requester: OnceLock<Waker>,
}

impl<Q, A> Slot<Q, A> {
    fn state(&self) -> MutexGuard<'_, State<Q, A>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The end that sends requests.
#[derive(Debug)]
pub struct Requester<Q, A> {
    requests: Arc<Slot<Q, A>>,
    is_waiting: bool,
}

/// The end that sends responses.
#[derive(Debug)]
pub struct Responder<Q, A>(Arc<Slot<Q, A>>);

pub fn create<Q, A>() -> (Requester<Q, A>, Responder<Q, A>) {
    let requests = Arc::new(Slot {
        state: Mutex::new(State::Empty),
        has_request: AtomicBool::new(false),
        worker: OnceLock::new(),
        requester: OnceLock::new(),
    });
    let requester = Requester { requests: Arc::clone(&requests), is_waiting: false };
    (requester, Responder(requests))
}

impl<Q, A> Requester<Q, A> {
    /// Whether a request is outstanding: its response has not been polled yet.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// The responder calls `waker` after each response.
    pub fn set_waker(&self, waker: &Waker) {
        let _ = self.requests.requester.set(waker.clone());
    }

    /// Call it only if [`Self::is_waiting`] is false.
    pub fn send(&mut self, request: Q) {
        assert!(!self.is_waiting, "one request at a time");
        self.is_waiting = true;
        *self.requests.state() = State::Pending(request);
        self.requests.has_request.store(true, Ordering::Release);
        // Either the worker sees the request before it first parks, or its thread handle is visible
        // here.
        fence(Ordering::SeqCst);
        if let Some(worker) = self.requests.worker.get() {
            worker.unpark();
        }
    }

    pub fn poll(&mut self) -> Option<A> {
        if !self.is_waiting {
            return None;
        }
        let mut state = self.requests.state();
        if !matches!(*state, State::Done(_)) {
            return None;
        }
        self.is_waiting = false;
        match std::mem::replace(&mut *state, State::Empty) {
            State::Done(response) => Some(response),
            _ => None,
        }
    }
}

impl<Q, A> Responder<Q, A> {
    /// Makes the current thread the one that is woken for a request.
    pub fn wake_this_thread(&self) {
        let _ = self.0.worker.set(std::thread::current());
        fence(Ordering::SeqCst);
    }

    #[inline]
    pub fn take(&self) -> Option<Q> {
        if !self.0.has_request.load(Ordering::Acquire) {
            return None;
        }
        self.0.has_request.store(false, Ordering::Relaxed);
        let mut state = self.0.state();
        if !matches!(*state, State::Pending(_)) {
            return None;
        }
        match std::mem::replace(&mut *state, State::Taken) {
            State::Pending(request) => Some(request),
            _ => None,
        }
    }

    pub fn respond(&self, response: A) {
        let before = std::mem::replace(&mut *self.0.state(), State::Done(response));
        assert!(matches!(before, State::Taken), "a response without a request");
        if let Some(waker) = self.0.requester.get() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_has_one_response() {
        let (mut requester, responder) = create::<u32, u32>();
        for request in 0..3 {
            assert!(responder.take().is_none() && requester.poll().is_none());
            requester.send(request);
            assert_eq!(responder.take(), Some(request));
            assert!(responder.take().is_none() && requester.poll().is_none());
            assert!(requester.is_waiting());
            responder.respond(request + 10);
            assert_eq!(requester.poll(), Some(request + 10));
            assert!(!requester.is_waiting());
        }
    }
}
