//! Connects the engine with the operator's helper: questions about the state, and the results of the operator's
//! records.
//!
//! The engine answers at most one small question in each duty cycle, between two batches. Results go through a ring of
//! their own. The engine never waits for the lock or for room in the ring, so operators cannot delay trading.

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

/// Highest number of entries in one answer. It bounds the time that the engine spends on a question.
pub const PAGE_ENTRIES: usize = 32;
/// Highest number of ids that one question may skip without finding an entry.
pub const PAGE_SCAN: u32 = 256;
/// A question without an answer is withdrawn after this time.
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// Pause between two checks for the answer.
const ANSWER_PAUSE: Duration = Duration::from_micros(20);
/// Size of the ring for results, in bytes. It has room for the results of all records in flight.
const RESULTS_BYTES: usize = 64 << 10;

/// A question with room for its answer.
trait Question: Send {
    fn look(&mut self, machine: &StateMachine);
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
}

struct Asked<R, F> {
    answer: R,
    look: F,
}

impl<R: Send + 'static, F: FnMut(&StateMachine, &mut R) + Send + 'static> Question for Asked<R, F> {
    fn look(&mut self, machine: &StateMachine) {
        (self.look)(machine, &mut self.answer);
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        Box::new(self.answer)
    }
}

/// Passes one question at a time from the operator's side to the engine, and its answer back.
#[derive(Default)]
pub struct Questions {
    asked: AtomicBool,
    question: Mutex<Option<Box<dyn Question>>>,
    answered: AtomicU64,
}

impl std::fmt::Debug for Questions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Questions")
            .field("asked", &self.asked)
            .finish_non_exhaustive()
    }
}

impl Questions {
    /// Answers the waiting question, if there is one. Only the engine calls this. Returns the number of answers.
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
        // The asker holds this lock only while it withdraws the question.
        let Ok(mut question) = self.question.try_lock() else {
            return 0;
        };
        if let Some(question) = question.as_mut() {
            question.look(machine);
        }
        self.answered.fetch_add(1, Ordering::Relaxed);
        // This must happen under the lock. Otherwise a late store could clear the flag of the next question.
        self.asked.store(false, Ordering::Release);
        1
    }

    /// Number of questions answered so far.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    fn place(&self, question: Option<Box<dyn Question>>) -> Option<Box<dyn Question>> {
        let mut slot = self.question.lock().unwrap_or_else(|e| e.into_inner());
        std::mem::replace(&mut *slot, question)
    }
}

/// The operator's side of the questions.
#[derive(Debug)]
pub struct EngineQueries {
    questions: Arc<Questions>,
    steps: Steps,
    /// Wakes the engine's thread, if it may sleep.
    waker: Option<Waker>,
}

impl EngineQueries {
    /// `steps` belongs to the task that asks.
    pub fn new(questions: Arc<Questions>, steps: Steps) -> Self {
        Self {
            questions,
            steps,
            waker: None,
        }
    }

    /// Adds the waker of the engine's thread. Without it, a question waits until the thread wakes by itself.
    pub fn with_waker(mut self, waker: Option<Waker>) -> Self {
        self.waker = waker;
        self
    }

    /// The steps of the task that asks.
    pub fn steps(&self) -> &Steps {
        &self.steps
    }

    /// Lets the engine run `look` on the state, and returns the answer. `None` if the engine does not answer in time.
    ///
    /// `look` runs between two batches. It must be short (bounded by [`PAGE_ENTRIES`] and [`PAGE_SCAN`]), must not
    /// panic, and must fill `answer` within its capacity.
    pub async fn ask<R: Send + 'static>(
        &self,
        answer: R,
        look: impl FnMut(&StateMachine, &mut R) + Send + 'static,
    ) -> Option<R> {
        let questions = &*self.questions;
        questions.place(Some(Box::new(Asked { answer, look })));
        questions.asked.store(true, Ordering::Release);
        if let Some(waker) = &self.waker {
            waker.wake();
        }
        let until_ns = self.steps.now_ns() + ANSWER_PATIENCE.as_nanos() as u64;
        let answered = || (!questions.asked.load(Ordering::Acquire)).then_some(());
        let steps = &self.steps;
        let _ = steps.wait_until(until_ns, ANSWER_PAUSE, answered).await;
        let question = questions.place(None)?;
        // Withdrawn or answered, the engine does not use the question any more, because it reads it only under the
        // lock.
        let was_answered = !questions.asked.swap(false, Ordering::AcqRel);
        let answer = question.into_any().downcast::<R>().ok()?;
        was_answered.then_some(*answer)
    }
}

/// The result of an operator's record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordResult {
    pub request: u64,
    pub sequence: Sequence,
    pub refusal: Option<Refusal>,
}

/// The engine's end of the ring of results.
#[derive(Debug)]
pub struct RecordResultSender {
    ring: Producer,
    lost: u64,
}

impl RecordResultSender {
    /// Sends the result of a record. If the ring is full, the asker has given up long ago; the result is dropped and
    /// counted.
    pub fn send(&mut self, control: &Control) {
        if !self.ring.push(0, &write_control(control)) {
            self.lost += 1;
        }
    }
}

/// The operator's end of the ring of results.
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

/// Creates the ring of results and the place for questions.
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

    /// A task that asks for the last sequence, and its answer.
    fn asker(questions: &Arc<Questions>) -> (Task, Receiver<Option<Vec<u64>>>) {
        let (told, answer) = channel();
        let steps = Steps::default();
        let queries = EngineQueries::new(Arc::clone(questions), steps.clone());
        let task = Task::new(steps, async move {
            let asked = queries.ask(Vec::with_capacity(1), |machine, answer| {
                answer.push(machine.last_sequence().0);
            });
            told.send(asked.await).unwrap();
        });
        (task, answer)
    }

    fn step(task: &mut Task, ms: u64) -> bool {
        let monotonic_ns = ms * 1_000_000;
        task.do_work(Now { monotonic_ns }) == Turn::Over
    }

    #[test]
    fn a_question_is_answered_once_and_only_when_the_engine_looks() {
        let questions = Arc::new(Questions::default());
        let machine = StateMachine::new(Capacity::default());
        assert_eq!(questions.answer(&machine), 0, "nobody asked");
        let (mut task, answer) = asker(&questions);
        assert!(!step(&mut task, 0) && !step(&mut task, 1));
        assert_eq!(questions.answer(&machine), 1);
        assert!(step(&mut task, 2));
        assert_eq!(answer.recv(), Ok(Some(vec![0])));
        assert_eq!(questions.answer(&machine), 0);
        assert_eq!(questions.answered(), 1);
    }

    /// An engine that hangs must not block the operator's side. When it continues, it must not find the old question.
    #[test]
    fn a_question_without_an_answer_is_withdrawn() {
        let questions = Arc::new(Questions::default());
        let (mut task, answer) = asker(&questions);
        assert!(!step(&mut task, 0) && !step(&mut task, 1_999));
        assert!(step(&mut task, 2_000));
        assert_eq!(answer.recv(), Ok(None));
        let machine = StateMachine::new(Capacity::default());
        assert_eq!(questions.answer(&machine), 0);
    }

    #[test]
    fn results_come_in_order_and_a_full_ring_never_blocks_the_engine() {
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
