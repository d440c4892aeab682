//! The scrub: compares the engine's memory with the state that the log gives, slowly and all the time.
//!
//! The shadow has a second copy of the state. Some of the engine's pages are summed up, then the shadow follows the log to the
//! same batches, and sums up the same pages. A difference means that the memory of this machine is at fault: a bit has flipped
//! in one of the copies.

use super::shadow::Shadow;
use lockstep_core::image::PagePlace;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::pages::{PageChecksum, StatePages};
use lockstep_runtime::counters::Counter;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::collections::VecDeque;
use std::sync::Arc;

/// Pages that are compared in one poll of the shadow.
const PAGES: usize = 16;

/// See the module.
#[derive(Debug)]
pub struct Scrub {
    /// `None`: there is no engine.
    pages: Option<Arc<StatePages>>,
    is_asked: bool,
    /// Pages of the engine that the shadow has not come to yet.
    waiting: VecDeque<PageChecksum>,
    next: PagePlace,
    passes: Counter,
}

impl Scrub {
    pub fn new(passes: Counter) -> Self {
        Self {
            pages: None,
            is_asked: false,
            waiting: VecDeque::new(),
            next: PagePlace::default(),
            passes,
        }
    }

    pub fn begin(&mut self, pages: Arc<StatePages>) {
        self.pages = Some(pages);
    }

    /// The batch after which the shadow must stop to compare a page. Call this before the shadow follows the log, or it is too
    /// far already.
    pub fn stop(&mut self) -> Option<u64> {
        if self.is_asked
            && let Some(pages) = self.pages.as_ref().and_then(|pages| pages.take())
        {
            self.is_asked = false;
            self.next = pages.last().map_or(self.next, |last| last.page.next);
            self.waiting.extend(pages);
        }
        self.waiting.front().map(|page| page.index)
    }

    /// Compares what the shadow has come to, and asks the engine for further pages.
    pub fn compare<S: Storage>(&mut self, shadow: &Shadow<S>) -> Result<(), Fatal> {
        let at = shadow.tail().index;
        while let Some(summed) = self
            .waiting
            .front()
            .copied()
            .filter(|page| page.index <= at)
        {
            self.waiting.pop_front();
            // If the shadow was ahead, the next pass comes to this page again.
            if summed.index == at && shadow.machine().page(summed.place) != summed.page {
                return Err(differs(&summed));
            }
            if summed.page.next == PagePlace::default() {
                self.passes.add(1);
            }
        }
        if !self.is_asked
            && self.waiting.is_empty()
            && let Some(pages) = &self.pages
        {
            pages.ask(self.next, PAGES);
            self.is_asked = true;
        }
        Ok(())
    }
}

fn differs(summed: &PageChecksum) -> Fatal {
    let what = format!(
        "the engine's memory is not what the log gives: {} differs after batch {}. A bit has flipped: test this machine's memory \
         (`dmesg`, `edac-util`, memtest). This node has stopped before more of it could be used; a start applies the log again \
         (docs/disaster.md, \"A bit flips in memory\")",
        summed.place, summed.index
    );
    Fatal::new(ExitCode::Diverged, what)
}
