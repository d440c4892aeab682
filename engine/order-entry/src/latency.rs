//! Records the latency of each client request in the histograms (decision 0093).
//!
//! Order entry knows when it received the requests in the ingress ring, and when it sent their responses. `BatchTimes`
//! supplies the times in between. The two are joined by frame number after the responses have left, so no response
//! waits for its own measurement.

use lockstep_pipeline::status::batch_times::{TIMED_BATCHES_MAX, TimedBatch};
use lockstep_runtime::counters::histogram;
use lockstep_runtime::counters::{Counters, HistogramCells, STAGES};
use std::collections::VecDeque;
use std::ops::Range;

/// Most receipts that wait for their responses.
const RECEIPTS_MAX: usize = 2 * TIMED_BATCHES_MAX;

/// Consecutive requests in the ingress ring that were received at the same time.
#[derive(Debug)]
struct Receipt {
    frames: Range<u64>,
    received_ns: u64,
    /// Number of later requests for which no receipt was free.
    untimed: u64,
}

/// If a stall fills the receipts or the side ring, further requests are not timed. They count with the durations of the
/// last timed request before them, which waited in the same stall. Omitting them would hide the stall from the
/// percentiles.
#[derive(Debug)]
pub(super) struct LatencyRecorder {
    receipts: VecDeque<Receipt>,
    /// The durations of the last timed request, in the order of [`STAGES`].
    last_ns: [u64; 5],
    histograms: [HistogramCells; 5],
}

impl LatencyRecorder {
    pub fn new(counters: &Counters) -> Self {
        Self {
            receipts: VecDeque::with_capacity(RECEIPTS_MAX),
            last_ns: [0; 5],
            histograms: std::array::from_fn(|stage| counters.histogram(STAGES[stage])),
        }
    }

    /// Notes that these frames of the ingress ring are requests.
    #[inline]
    pub fn handle_requests(&mut self, frames: Range<u64>, received_ns: u64) {
        let is_full = self.receipts.len() == RECEIPTS_MAX;
        match self.receipts.back_mut() {
            _ if frames.is_empty() => {}
            Some(last) if last.received_ns == received_ns && last.frames.end == frames.start => {
                last.frames.end = frames.end;
            }
            Some(last) if is_full => last.untimed += frames.end - frames.start,
            _ => self.receipts.push_back(Receipt { frames, received_ns, untimed: 0 }),
        }
    }

    /// Drops the requests of a term that has ended. Their connections are closed, so they get no response from this
    /// node.
    pub fn abandon(&mut self) {
        self.receipts.clear();
    }

    /// Records a batch whose messages have just been sent.
    #[inline(never)]
    pub fn record_batch(&mut self, batch: &TimedBatch, sent_ns: u64) {
        let Range { start, end } = batch.ingress_frames;
        while let Some(receipt) = self.receipts.front_mut()
            && receipt.frames.start < end
        {
            let timed_end = end.min(receipt.frames.end);
            let timed_start = start.max(receipt.frames.start).min(timed_end);
            // The batches of earlier frames found the side ring full.
            let earlier = timed_start - receipt.frames.start;
            record(&self.histograms, &self.last_ns, earlier);
            if timed_start < timed_end {
                self.last_ns = durations_ns(receipt.received_ns, batch, sent_ns);
            }
            let mut requests = timed_end - timed_start;
            receipt.frames.start = timed_end;
            if receipt.frames.is_empty() {
                requests += receipt.untimed;
                self.receipts.pop_front();
            }
            record(&self.histograms, &self.last_ns, requests);
        }
        if self.receipts.is_empty() {
            // This rewinds the queue, so the next receipt is in a cached line.
            self.receipts.clear();
        }
    }
}

#[inline]
fn durations_ns(received_ns: u64, batch: &TimedBatch, sent_ns: u64) -> [u64; 5] {
    // An engine on another thread may stamp a batch after its messages were sent.
    let sent_ns = sent_ns.max(batch.applied_ns);
    [
        batch.sequenced_ns.saturating_sub(received_ns),
        batch.committed_ns.saturating_sub(batch.sequenced_ns),
        batch.applied_ns.saturating_sub(batch.committed_ns),
        sent_ns - batch.applied_ns,
        sent_ns.saturating_sub(received_ns),
    ]
}

#[inline]
fn record(histograms: &[HistogramCells; 5], durations_ns: &[u64; 5], requests: u64) {
    if requests != 0 {
        for (histogram, duration_ns) in histograms.iter().zip(durations_ns) {
            histogram::record(histogram.cells(), *duration_ns, requests);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::counters::histogram::Distribution;
    use std::sync::atomic::Ordering;

    /// Records the requests, then batches that pass all stages at one time. Returns count and sum of the totals.
    fn totals(requests: &[(Range<u64>, u64)], batches: &[(Range<u64>, u64)]) -> (u64, u64) {
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("counters")).unwrap();
        let mut recorder = LatencyRecorder::new(&counters);
        for (frames, received_ns) in requests.iter().cloned() {
            recorder.handle_requests(frames, received_ns);
        }
        assert!(recorder.receipts.len() <= RECEIPTS_MAX);
        for (ingress_frames, at_ns) in batches.iter().cloned() {
            let batch = TimedBatch { ingress_frames, sequenced_ns: at_ns, committed_ns: at_ns, applied_ns: at_ns };
            recorder.record_batch(&batch, at_ns);
        }
        let cells = recorder.histograms[4].cells().iter();
        let totals = Distribution::from_cells(cells.map(|cell| cell.load(Ordering::Relaxed)));
        (totals.count(), totals.sum_ns())
    }

    /// Frame 3 is a login, and the batches split the second receipt.
    #[test]
    fn each_request_has_its_own_receive_time_and_batch() {
        let recorded = totals(&[(0..3, 10), (4..8, 20)], &[(0..5, 100), (5..8, 1_000)]);
        assert_eq!(recorded, (7, 3 * 90 + 80 + 3 * 980));
    }

    #[test]
    fn untimed_batches_count_like_the_last_timed_request() {
        let requests = [(0..2, 10), (2..5, 20), (5..6, 990)];
        assert_eq!(totals(&requests, &[(0..1, 100), (5..6, 1_000)]), (6, 5 * 90 + 10));
    }

    #[test]
    fn requests_without_a_receipt_are_counted() {
        let count = RECEIPTS_MAX as u64 + 50;
        let requests = Vec::from_iter((0..count).map(|n| (n..n + 1, n)));
        assert_eq!(totals(&requests, &[(0..count, count)]).0, count);
    }
}
