//! The scrub: continuously compares the engine's memory with the state derived from the log, at a
//! low rate.
//!
//! The snapshot agent has a state copy. The engine checksums some pages; the state copy then
//! follows the log to the same batches and checksums the same pages. A mismatch indicates faulty
//! memory on this machine: a bit has flipped in one of the copies.

use super::state_copy::StateCopy;
use lockstep_core::image::PageCursor;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::pages::{PageChecksum, StatePages};
use lockstep_runtime::counters::Counter;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::collections::VecDeque;
use std::sync::Arc;

/// Pages that are compared in one poll of the state copy.
const PAGES: usize = 16;

/// The progress of the scrub.
#[derive(Debug)]
pub struct Scrub {
    /// `None`: there is no engine.
    pages: Option<Arc<StatePages>>,
    is_requested: bool,
    /// Engine checksums for batches that the state copy has not reached yet.
    waiting: VecDeque<PageChecksum>,
    next: PageCursor,
    passes: Counter,
}

impl Scrub {
    pub fn new(passes: Counter) -> Self {
        Self { pages: None, is_requested: false, waiting: VecDeque::new(), next: PageCursor::default(), passes }
    }

    pub fn begin(&mut self, pages: Arc<StatePages>) {
        self.pages = Some(pages);
    }

    /// The batch after which the state copy must pause to compare a page. Call this before the state copy
    /// follows the log, or it may overshoot.
    pub fn stop(&mut self) -> Option<u64> {
        if self.is_requested
            && let Some(pages) = self.pages.as_ref().and_then(|pages| pages.take())
        {
            self.is_requested = false;
            self.next = pages.last().map_or(self.next, |last| last.page.next);
            self.waiting.extend(pages);
        }
        self.waiting.front().map(|page| page.index)
    }

    /// Compares the pages whose batch the state copy has reached, and requests more from the engine.
    pub fn compare<S: Storage>(&mut self, state_copy: &StateCopy<S>) -> Result<(), Fatal> {
        let at = state_copy.tail().index;
        while let Some(checksum) = self.waiting.front().copied().filter(|page| page.index <= at) {
            self.waiting.pop_front();
            // If the state copy was ahead, the next pass covers this page.
            if checksum.index == at && state_copy.machine().page(checksum.place) != checksum.page {
                return Err(differs(&checksum));
            }
            if checksum.page.next == PageCursor::default() {
                self.passes.add(1);
            }
        }
        if !self.is_requested
            && self.waiting.is_empty()
            && let Some(pages) = &self.pages
        {
            pages.ask(self.next, PAGES);
            self.is_requested = true;
        }
        Ok(())
    }
}

fn differs(checksum: &PageChecksum) -> Fatal {
    let what = format!(
        "the engine's memory does not match the log: {} differs after batch {}. A bit has flipped: test this machine's memory \
         (`dmesg`, `edac-util`, memtest). This node has stopped to contain the corruption; a restart replays the log \
         (docs/reference/recovery.md, \"A bit flips in memory\")",
        checksum.place, checksum.index
    );
    Fatal::new(ExitCode::Diverged, what)
}
