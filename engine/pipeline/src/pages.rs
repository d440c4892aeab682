//! Passes checksums of the engine's state to the scrub (`lockstep_storage::snapshot`), page by
//! page.
//!
//! The engine checksums at most one page per duty cycle, between two batches, and never blocks on
//! the lock.

use lockstep_core::StateMachine;
use lockstep_core::image::{PageCursor, StatePage};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

/// A page of the engine's state after a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageChecksum {
    /// Index of the batch.
    pub index: u64,
    pub place: PageCursor,
    pub page: StatePage,
}

#[derive(Debug, Default)]
struct Request {
    place: PageCursor,
    /// Number of pages still to be checksummed.
    wanted: usize,
    done: Vec<PageChecksum>,
}

/// The scrub's pending request for page checksums, and the engine's results.
#[derive(Debug, Default)]
pub struct StatePages {
    is_requested: AtomicBool,
    request: Mutex<Request>,
}

impl StatePages {
    fn lock(&self) -> MutexGuard<'_, Request> {
        self.request.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Requests `wanted` consecutive pages, or fewer if the pass ends. Only the scrub calls this.
    pub fn ask(&self, place: PageCursor, wanted: usize) {
        let mut request = self.lock();
        request.done.clear();
        // The engine must not allocate.
        request.done.reserve(wanted);
        request.place = place;
        request.wanted = wanted;
        self.is_requested.store(true, Ordering::Release);
    }

    /// The requested pages, once all are ready.
    pub fn take(&self) -> Option<Vec<PageChecksum>> {
        let is_ready = !self.is_requested.load(Ordering::Acquire);
        is_ready.then(|| std::mem::take(&mut self.lock().done))
    }

    /// Checksums one page, if any is requested. Only the engine calls this.
    #[inline(always)]
    pub fn serve(&self, machine: &StateMachine) {
        if self.is_requested.load(Ordering::Acquire) {
            self.serve_one(machine);
        }
    }

    #[cold]
    fn serve_one(&self, machine: &StateMachine) {
        let Ok(mut request) = self.request.try_lock() else {
            return;
        };
        let place = request.place;
        let page = machine.page(place);
        request.done.push(PageChecksum { index: machine.last_index().0, place, page });
        request.place = page.next;
        request.wanted = request.wanted.saturating_sub(1);
        if request.wanted == 0 || page.next == PageCursor::default() {
            self.is_requested.store(false, Ordering::Release);
        }
    }
}
