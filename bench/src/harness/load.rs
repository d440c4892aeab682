//! Puts records into a harness at a fixed rate, however long it takes to answer, while an operator changes its features.
//!
//! The time of a record runs from the moment at which it was due until its answers are in the egress ring. So if the harness
//! stands still, every record that was due in this time shows it.

use super::Harness;
use crate::engine::stream::Stream;
use crate::measure::clock::Clock;
use lockstep_api::config::definition::record;
use lockstep_core::{Feature, StateMachine};
use lockstep_record::command::RevertFeature;
use lockstep_runtime::fatal::Fatal;
use std::collections::VecDeque;

/// Stands for the due time of an operator's record, which is not measured.
const NOT_MEASURED: u64 = u64::MAX;

/// A harness with full books, and the records that it gets.
pub(crate) struct Load<'a> {
    harness: Harness,
    stream: &'a Stream,
    clock: Clock,
    /// The next record of the stream.
    next: usize,
    /// Time between two records; `None`: none is sent.
    step_ns: Option<u64>,
    due_ns: u64,
    /// Due times of the records that are not applied yet, oldest first.
    sent: VecDeque<u64>,
    /// Number of records that were applied.
    applied: u64,
    /// Operators' records for which the ring has had no room yet.
    commands: VecDeque<Vec<u8>>,
    /// Whether to measure the processor time of each batch, which costs two system calls.
    pub is_timed: bool,
}

impl<'a> Load<'a> {
    /// Fills the books of a new harness, as fast as possible.
    pub fn new(mut harness: Harness, stream: &'a Stream) -> Result<Self, Fatal> {
        for at in 0..stream.filling {
            harness.pass(stream.records.range(at, 1))?;
            harness.ends.drain();
        }
        Ok(Self {
            applied: harness.ends.applied(),
            harness,
            stream,
            clock: Clock::start(),
            next: stream.filling,
            step_ns: None,
            due_ns: 0,
            sent: VecDeque::with_capacity(1 << 16),
            commands: VecDeque::new(),
            is_timed: false,
        })
    }

    pub fn now_ns(&self) -> u64 {
        self.clock.now_ns()
    }

    /// Sends this number of records a second from now on; 0 = none.
    pub fn set_rate(&mut self, per_s: u32) {
        self.step_ns = 1_000_000_000_u64.checked_div(u64::from(per_s));
        self.due_ns = self.now_ns();
    }

    pub fn machine(&self) -> &StateMachine {
        self.harness.agents.machine()
    }

    /// Activates a feature for the whole venue, before the next record of a client.
    pub fn activate(&mut self, feature: &Feature, value: u64) {
        let parts = feature.activation_parts();
        let parts = parts.map(|(tag, text)| (tag, text.to_vec()));
        let activation = record(&feature.activation(value), &parts, "bench");
        self.commands.push_back(activation);
    }

    pub fn revert(&mut self, feature: &Feature) {
        let body = RevertFeature {
            feature: feature.number,
            instrument: 0,
        };
        self.commands.push_back(record(&body, &[], "bench"));
    }

    /// Sends what is due, and runs each agent once. Reports for each record that was applied when it was due and how long it
    /// took, in ns. Returns the processor time of the engine if it has applied a batch (0 if this is not measured).
    #[inline]
    pub fn cycle(&mut self, heard: &mut impl FnMut(u64, u64)) -> Result<Option<u64>, Fatal> {
        self.send();
        let agents = &mut self.harness.agents;
        let took = match self.is_timed {
            true => agents.timed_cycle()?,
            false => agents.cycle()?.then_some(0),
        };
        let applied = self.harness.ends.applied();
        if applied != self.applied {
            let now_ns = self.now_ns();
            self.harness.ends.drain();
            let count = (applied - self.applied) as usize;
            for due_ns in self.sent.drain(..count) {
                if due_ns != NOT_MEASURED {
                    heard(due_ns, now_ns.saturating_sub(due_ns));
                }
            }
            self.applied = applied;
        }
        Ok(took)
    }

    #[inline]
    fn send(&mut self) {
        while let Some(command) = self.commands.front()
            && self.harness.ends.push(command)
        {
            self.commands.pop_front();
            self.sent.push_back(NOT_MEASURED);
        }
        let Some(step_ns) = self.step_ns else {
            return;
        };
        let now_ns = self.now_ns();
        while self.due_ns <= now_ns && self.next < self.stream.records.len() {
            if !self
                .harness
                .ends
                .push(self.stream.records.range(self.next, 1))
            {
                break;
            }
            self.sent.push_back(self.due_ns);
            self.next += 1;
            self.due_ns += step_ns;
        }
    }

    /// Returns whether records are on their way.
    pub fn is_waiting(&self) -> bool {
        !self.sent.is_empty() || !self.commands.is_empty()
    }

    /// Writes the log to disk, and ends the harness.
    pub fn finish(self) -> anyhow::Result<()> {
        self.harness.agents.finish()
    }
}
