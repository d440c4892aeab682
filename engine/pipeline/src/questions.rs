//! Connects the engine with the control thread: queries of the state, and the results of operator
//! records.
//!
//! The engine serves at most one small query per duty cycle, between two batches. Results use a
//! ring of their own. The engine never blocks on the lock or on the ring, so operators cannot delay
//! trading.

use crate::egress::{read_control, write_control};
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
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// Interval at which the caller polls for the response.
const ANSWER_PAUSE: Duration = Duration::from_micros(20);
/// Capacity of the result ring in bytes: enough for the results of all records in flight.
const RESULTS_BYTES: usize = 64 << 10;

/// A query with a preallocated response.
trait Question: Send {
    fn look(&mut self, machine: &StateMachine);
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
}

struct Asked<R, F> {
    response: R,
    look: F,
}

impl<R: Send + 'static, F: FnMut(&StateMachine, &mut R) + Send + 'static> Question for Asked<R, F> {
    fn look(&mut self, machine: &StateMachine) {
        (self.look)(machine, &mut self.response);
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        Box::new(self.response)
    }
}

/// Passes one query at a time from the control thread to the engine, and its response back.
#[derive(Default)]
pub struct Questions {
    asked: AtomicBool,
    question: Mutex<Option<Box<dyn Question>>>,
    answered: AtomicU64,
}

impl std::fmt::Debug for Questions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuerySlot")
            .field("is_pending", &self.asked)
            .finish_non_exhaustive()
    }
}

impl Questions {
    /// Serves the pending query, if any. Only the engine calls this. Returns the work count.
    #[inline(always)]
    pub fn answer(&self, machine: &StateMachine) -> usize {
        if self.asked.load(Ordering::Acquire) {
            self.answer_one(machine)
        } else {
            0
        }
    }

    #[cold]
    fn answer_one(&self, machine: &StateMachine) -> usize {
        // The caller holds this lock only while it cancels the query.
        let Ok(mut question) = self.question.try_lock() else {
            return 0;
        };
        if let Some(question) = question.as_mut() {
            question.look(machine);
        }
        self.answered.fetch_add(1, Ordering::Relaxed);
        // This must happen under the lock. Otherwise a late store could clear the flag of the next
        // query.
        self.asked.store(false, Ordering::Release);
        1
    }

    /// Number of queries served so far.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    fn place(&self, question: Option<Box<dyn Question>>) -> Option<Box<dyn Question>> {
        let mut slot = self.question.lock().unwrap_or_else(|e| e.into_inner());
        std::mem::replace(&mut *slot, question)
    }
}

/// The control thread's handle for querying the engine.
#[derive(Debug)]
pub struct EngineQueries {
    questions: Arc<Questions>,
    steps: Steps,
    /// Wakes the engine's thread, if it may sleep.
    waker: Option<Waker>,
}

impl EngineQueries {
    /// `steps` belongs to the calling task.
    pub fn new(questions: Arc<Questions>, steps: Steps) -> Self {
        Self {
            questions,
            steps,
            waker: None,
        }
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
        look: impl FnMut(&StateMachine, &mut R) + Send + 'static,
    ) -> Option<R> {
        let questions = &*self.questions;
        questions.place(Some(Box::new(Asked { response, look })));
        questions.asked.store(true, Ordering::Release);
        if let Some(waker) = &self.waker {
            waker.wake();
        }
        let until_ns = self.steps.now_ns() + ANSWER_PATIENCE.as_nanos() as u64;
        let answered = || (!questions.asked.load(Ordering::Acquire)).then_some(());
        let steps = &self.steps;
        let _ = steps.wait_until(until_ns, ANSWER_PAUSE, answered).await;
        let question = questions.place(None)?;
        // Whether cancelled or served, the engine no longer uses the query, because it accesses it
        // only under the lock.
        let was_answered = !questions.asked.swap(false, Ordering::AcqRel);
        let response = question.into_any().downcast::<R>().ok()?;
        was_answered.then_some(*response)
    }
}

/// The result of an operator record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordResult {
    pub request: u64,
    pub sequence: Sequence,
    pub refusal: Option<Refusal>,
}

/// The engine's end of the result ring.
#[derive(Debug)]
pub struct RecordResultSender {
    ring: Producer,
    lost: u64,
}

impl RecordResultSender {
    /// Sends the result of a record. If the ring is full, the caller timed out long ago; the result
    /// is dropped and counted.
    pub fn send(&mut self, control: &Control) {
        if !self.ring.push(0, &write_control(control)) {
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
        let control = read_control(frame.payload);
        self.ring.advance();
        self.ring.publish();
        match control {
            Some(Control::OperatorAnswered {
                request,
                sequence,
                refusal,
            }) => Some(RecordResult {
                request,
                sequence,
                refusal,
            }),
            _ => unreachable!("the engine sends nothing else here"),
        }
    }
}

/// Creates the result ring and the query slot.
pub fn create() -> std::io::Result<(RecordResultSender, RecordResultReceiver, Arc<Questions>)> {
    let (ring, mut consumers) = lockstep_runtime::ring::create(RESULTS_BYTES, 1)?;
    let receiver = RecordResultReceiver {
        ring: consumers.remove(0),
    };
    let sender = RecordResultSender { ring, lost: 0 };
    Ok((sender, receiver, Arc::default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_core::Capacity;
    use lockstep_runtime::agent::Now;
    use lockstep_runtime::helper::Turn;
    use lockstep_runtime::task::Task;
    use std::sync::mpsc::{Receiver, channel};

    /// A task that queries the last sequence, and a receiver for its response.
    fn asker(questions: &Arc<Questions>) -> (Task, Receiver<Option<Vec<u64>>>) {
        let (sender, receiver) = channel();
        let steps = Steps::default();
        let queries = EngineQueries::new(Arc::clone(questions), steps.clone());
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
        task.do_work(Now { monotonic_ns }) == Turn::Over
    }

    #[test]
    fn query_is_served_once_when_engine_polls() {
        let questions = Arc::new(Questions::default());
        let machine = StateMachine::new(Capacity::default());
        assert_eq!(questions.answer(&machine), 0, "no query is pending");
        let (mut task, response) = asker(&questions);
        assert!(!step(&mut task, 0) && !step(&mut task, 1));
        assert_eq!(questions.answer(&machine), 1);
        assert!(step(&mut task, 2));
        assert_eq!(response.recv(), Ok(Some(vec![0])));
        assert_eq!(questions.answer(&machine), 0);
        assert_eq!(questions.answered(), 1);
    }

    /// A hung engine must not block the control thread, and must not run the stale query when it
    /// resumes.
    #[test]
    fn query_is_cancelled_on_timeout() {
        let questions = Arc::new(Questions::default());
        let (mut task, response) = asker(&questions);
        assert!(!step(&mut task, 0) && !step(&mut task, 1_999));
        assert!(step(&mut task, 2_000));
        assert_eq!(response.recv(), Ok(None));
        let machine = StateMachine::new(Capacity::default());
        assert_eq!(questions.answer(&machine), 0);
    }

    #[test]
    fn results_are_ordered_and_full_ring_never_blocks() {
        let (mut sender, mut receiver, _) = create().unwrap();
        let result = |request| RecordResult {
            request,
            sequence: Sequence(request + 10),
            refusal: (request % 2 == 1).then_some(Refusal::NoDay),
        };
        let send = |sender: &mut RecordResultSender, request| {
            let RecordResult {
                request,
                sequence,
                refusal,
            } = result(request);
            sender.send(&Control::OperatorAnswered {
                request,
                sequence,
                refusal,
            });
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
