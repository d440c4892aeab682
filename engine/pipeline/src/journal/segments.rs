//! The worker that preallocates the journal's next segments.

use lockstep_journal::segment::SegmentPreparer;
use lockstep_journal::storage::Storage;
use lockstep_runtime::agent::Now;
use lockstep_runtime::process::affinity;
use lockstep_runtime::worker::{Wake, Worker};
use std::time::Duration;

/// Retry interval while the disk is full. Otherwise the worker sleeps until the writer needs a
/// segment, because it may share its core.
const RETRY: Duration = Duration::from_secs(1);

/// Zero-fills segments in advance. It uses a tenth of the disk's time, unless a segment is needed
/// soon. It runs until all agents have stopped, because a stopping writer may still need the next
/// segment.
#[derive(Debug)]
pub struct SegmentWorker<S: Storage> {
    preparer: SegmentPreparer<S>,
    nice: Option<i32>,
    tried_ns: u64,
}

impl<S: Storage> SegmentWorker<S> {
    /// `nice` should equal that of the thread that would wait for segments.
    pub fn new(preparer: SegmentPreparer<S>, nice: Option<i32>) -> Self {
        Self { preparer, nice, tried_ns: 0 }
    }
}

impl<S: Storage> Worker for SegmentWorker<S>
where
    SegmentPreparer<S>: Send,
{
    fn name(&self) -> &'static str {
        "segments"
    }

    fn begin(&mut self) {
        affinity::take_nice(self.nice);
        self.preparer.wake_this_thread();
    }

    fn do_work(&mut self, now: Now) -> Wake {
        if now.monotonic_ns.saturating_sub(self.tried_ns) >= RETRY.as_nanos() as u64 {
            self.tried_ns = now.monotonic_ns;
            self.preparer.try_again();
        }
        if self.preparer.do_work() == 0 {
            if self.preparer.has_failed() { Wake::After(RETRY) } else { Wake::WhenWoken }
        } else if self.preparer.is_urgent() {
            Wake::AtOnce
        } else {
            Wake::Paced
        }
    }
}
