//! Connects the engine with the control thread: queries of the state, and the results of operator
//! records.
//!
//! The engine serves at most one small query per duty cycle, between two batches. Results use a
//! ring of their own. The engine never blocks on the lock or on the ring, so operators cannot delay
//! trading.

use crate::egress::{CONTROL_LENGTH, read_control, write_control};
use lockstep_core::StateMachine;
use lockstep_net::Waker;
use lockstep_record::Sequence;
use lockstep_record::event::{Control, Refusal};
use lockstep_runtime::ring::{Consumer, Producer};
use lockstep_runtime::task::Steps;
use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Most entries in one response. Limits the time that the engine spends on a query.
pub const PAGE_ENTRIES: usize = 32;
/// Most ids that one query may scan without finding an entry.
pub const PAGE_SCAN: u32 = 256;
/// An unserved query is cancelled after this time.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which the caller polls for the response.
const POLL_INTERVAL: Duration = Duration::from_micros(20);
/// Capacity of the result ring in bytes: enough for the results of all records in flight.
const RESULTS_BYTES: usize = 64 << 10;

/// A query with a preallocated response.
trait Query: Send {
    fn read(&mut self, machine: &StateMachine);
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
}

struct PendingQuery<R, F> {
    response: R,
    read: F,
}

impl<R: Send + 'static, F: FnMut(&StateMachine, &mut R) + Send + 'static> Query for PendingQuery<R, F> {
    fn read(&mut self, machine: &StateMachine) {
        (self.read)(machine, &mut self.response);
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        Box::new(self.response)
    }
}

/// Passes one query at a time from the control thread to the engine, and its response back.
#[derive(Default)]
pub struct QuerySlot {
    is_pending: AtomicBool,
    query: Mutex<Option<Box<dyn Query>>>,
    served: AtomicU64,
}

impl std::fmt::Debug for QuerySlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuerySlot").field("is_pending", &self.is_pending).finish_non_exhaustive()
    }
}

impl QuerySlot {
    /// Serves the pending query, if any. Only the engine calls this. Returns the work count.
    #[inline(always)]
    pub fn serve(&self, machine: &StateMachine) -> usize {
        if self.is_pending.load(Ordering::Acquire) { self.serve_one(machine) } else { 0 }
    }

    #[cold]
    fn serve_one(&self, machine: &StateMachine) -> usize {
        // The caller holds this lock only while it cancels the query.
        let Ok(mut query) = self.query.try_lock() else {
            return 0;
        };
        if let Some(query) = query.as_mut() {
            query.read(machine);
        }
        self.served.fetch_add(1, Ordering::Relaxed);
        // This must happen under the lock. Otherwise a late store could clear the flag of the next
        // query.
        self.is_pending.store(false, Ordering::Release);
        1
    }

    /// Number of queries served so far.
    pub fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }

    fn replace(&self, query: Option<Box<dyn Query>>) -> Option<Box<dyn Query>> {
        let mut pending = self.query.lock().unwrap_or_else(|e| e.into_inner());
        std::mem::replace(&mut *pending, query)
    }
}

/// The control thread's handle for querying the engine.
#[derive(Debug)]
pub struct EngineQueries {
    slot: Arc<QuerySlot>,
    steps: Steps,
    /// Wakes the engine's thread, if it may sleep.
    waker: Option<Waker>,
}

impl EngineQueries {
    /// `steps` belongs to the calling task.
    pub fn new(slot: Arc<QuerySlot>, steps: Steps) -> Self {
        Self { slot, steps, waker: None }
    }

    /// Sets the waker of the engine's thread. Without it, a query waits until the thread wakes by
    /// itself.
    pub fn with_waker(mut self, waker: Option<Waker>) -> Self {
        self.waker = waker;
        self
    }

    /// The steps of the calling task.
    pub fn steps(&self) -> &Steps {
        &self.steps
    }

    /// Has the engine run `read` on the state, and returns the response. `None` on timeout.
    ///
    /// `read` runs between two batches. It must be short (limited by [`PAGE_ENTRIES`] and
    /// [`PAGE_SCAN`]), must not panic, and must not grow `response` beyond its capacity.
    pub async fn ask<R: Send + 'static>(
        &self,
        response: R,
        read: impl FnMut(&StateMachine, &mut R) + Send + 'static,
    ) -> Option<R> {
        let slot = &*self.slot;
        slot.replace(Some(Box::new(PendingQuery { response, read })));
        slot.is_pending.store(true, Ordering::Release);
        if let Some(waker) = &self.waker {
            waker.wake();
        }
        let until_ns = self.steps.now_ns() + QUERY_TIMEOUT.as_nanos() as u64;
        let served = || (!slot.is_pending.load(Ordering::Acquire)).then_some(());
        let steps = &self.steps;
        let _ = steps.wait_until(until_ns, POLL_INTERVAL, served).await;
        let query = slot.replace(None)?;
        // Whether cancelled or served, the engine no longer uses the query, because it accesses it
        // only under the lock.
        let was_served = !slot.is_pending.swap(false, Ordering::AcqRel);
        let response = query.into_any().downcast::<R>().ok()?;
        was_served.then_some(*response)
    }
}

/// The result of an operator record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordResult {
    pub request: u64,
    pub sequence: Sequence,
    pub refusal: Option<Refusal>,
    /// `None` if the removal of the cancelled orders continues after the record.
    pub orders_canceled: Option<u64>,
}

/// Stands for an `orders_canceled` of `None` in the result ring.
const NO_COUNT: u64 = u64::MAX;

/// The engine's end of the result ring.
#[derive(Debug)]
pub struct RecordResultSender {
    ring: Producer,
    lost: u64,
}

impl RecordResultSender {
    /// Sends the result of a record. If the ring is full, the caller timed out long ago; the result
    /// is dropped and counted.
    pub fn send(&mut self, control: &Control, orders_canceled: Option<u64>) {
        let mut frame = [0; CONTROL_LENGTH + 8];
        frame[..CONTROL_LENGTH].copy_from_slice(&write_control(control));
        frame[CONTROL_LENGTH..].copy_from_slice(&orders_canceled.unwrap_or(NO_COUNT).to_le_bytes());
        if !self.ring.push(0, &frame) {
            self.lost += 1;
        }
    }
}

/// The control thread's end of the result ring.
#[derive(Debug)]
pub struct RecordResultReceiver {
    ring: Consumer,
}

impl RecordResultReceiver {
    pub fn next_result(&mut self) -> Option<RecordResult> {
        let frame = self.ring.peek()?;
        let (control, count) = frame.payload.split_last_chunk().expect("a frame ends with the count");
        let control = read_control(control);
        let orders_canceled = match u64::from_le_bytes(*count) {
            NO_COUNT => None,
            count => Some(count),
        };
        self.ring.advance();
        self.ring.publish();
        match control {
            Some(Control::OperatorResult { request, sequence, refusal }) => {
                Some(RecordResult { request, sequence, refusal, orders_canceled })
            }
            _ => unreachable!("the engine sends nothing else here"),
        }
    }
}

/// Creates the result ring and the query slot.
pub fn create() -> std::io::Result<(RecordResultSender, RecordResultReceiver, Arc<QuerySlot>)> {
    let (ring, mut consumers) = lockstep_runtime::ring::create(RESULTS_BYTES, 1)?;
    let receiver = RecordResultReceiver { ring: consumers.remove(0) };
    let sender = RecordResultSender { ring, lost: 0 };
    Ok((sender, receiver, Arc::default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_core::Capacity;
    use lockstep_runtime::agent::Now;
    use lockstep_runtime::task::Task;
    use lockstep_runtime::worker::Wake;
    use std::sync::mpsc::{Receiver, channel};

    /// A task that queries the last sequence, and a receiver for its response.
    fn query_task(slot: &Arc<QuerySlot>) -> (Task, Receiver<Option<Vec<u64>>>) {
        let (sender, receiver) = channel();
        let steps = Steps::default();
        let queries = EngineQueries::new(Arc::clone(slot), steps.clone());
        let task = Task::new(steps, async move {
            let response = queries.ask(Vec::with_capacity(1), |machine, response| {
                response.push(machine.last_sequence().0);
            });
            sender.send(response.await).unwrap();
        });
        (task, receiver)
    }

    fn step(task: &mut Task, ms: u64) -> bool {
        let monotonic_ns = ms * 1_000_000;
        task.do_work(Now { monotonic_ns }) == Wake::Over
    }

    #[test]
    fn query_is_served_once_when_engine_polls() {
        let slot = Arc::new(QuerySlot::default());
        let machine = StateMachine::new(Capacity::default());
        assert_eq!(slot.serve(&machine), 0, "no query is pending");
        let (mut task, response) = query_task(&slot);
        assert!(!step(&mut task, 0) && !step(&mut task, 1));
        assert_eq!(slot.serve(&machine), 1);
        assert!(step(&mut task, 2));
        assert_eq!(response.recv(), Ok(Some(vec![0])));
        assert_eq!(slot.serve(&machine), 0);
        assert_eq!(slot.served(), 1);
    }

    /// A hung engine must not block the control thread, and must not run the stale query when it
    /// resumes.
    #[test]
    fn query_is_cancelled_on_timeout() {
        let slot = Arc::new(QuerySlot::default());
        let (mut task, response) = query_task(&slot);
        assert!(!step(&mut task, 0) && !step(&mut task, 1_999));
        assert!(step(&mut task, 2_000));
        assert_eq!(response.recv(), Ok(None));
        let machine = StateMachine::new(Capacity::default());
        assert_eq!(slot.serve(&machine), 0);
    }

    #[test]
    fn results_are_ordered_and_full_ring_never_blocks() {
        let (mut sender, mut receiver, _) = create().unwrap();
        let result = |request| RecordResult {
            request,
            sequence: Sequence(request + 10),
            refusal: (request % 2 == 1).then_some(Refusal::NoDay),
            orders_canceled: (request != 2).then_some(request + 20),
        };
        let send = |sender: &mut RecordResultSender, request| {
            let RecordResult { request, sequence, refusal, orders_canceled } = result(request);
            sender.send(&Control::OperatorResult { request, sequence, refusal }, orders_canceled);
        };
        for request in 1..=3 {
            send(&mut sender, request);
        }
        for request in 1..=3 {
            assert_eq!(receiver.next_result(), Some(result(request)));
        }
        assert_eq!(receiver.next_result(), None);
        for request in 1..=10_000 {
            send(&mut sender, request);
        }
        assert!(sender.lost > 0);
        let received = std::iter::from_fn(|| receiver.next_result()).count() as u64;
        assert_eq!(received + sender.lost, 10_000);
    }
}
