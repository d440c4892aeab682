//! An open-loop load on a harness, during which features can be activated.
//!
//! Latency runs from a record's due time until its responses are in the egress ring. A stall
//! therefore shows in every record that was due during it (no coordinated omission).

use super::Harness;
use crate::engine::stream::Stream;
use lockstep_api::config::definition::record;
use lockstep_bench::measure::clock::Clock;
use lockstep_core::{Feature, StateMachine};
use lockstep_runtime::fatal::Fatal;
use std::collections::VecDeque;

/// Sentinel due time for operator records, which are not measured.
const NOT_MEASURED: u64 = u64::MAX;

/// A harness with prefilled books, and the records to send to it.
pub(crate) struct Load<'a> {
    harness: Harness,
    stream: &'a Stream,
    clock: Clock,
    /// The next record of the stream.
    next: usize,
    /// Interval between records, or `None` to send none.
    step_ns: Option<u64>,
    due_ns: u64,
    /// Due times of the records that are not applied yet, oldest first.
    sent: VecDeque<u64>,
    /// Number of records that were applied.
    applied: u64,
    /// Operator records that are waiting for space in the ring.
    commands: VecDeque<Vec<u8>>,
}

impl<'a> Load<'a> {
    /// Prefills the books of a new harness as fast as possible.
    pub fn new(mut harness: Harness, stream: &'a Stream) -> Result<Self, Fatal> {
        for at in 0..stream.prefill {
            harness.pass(stream.records.range(at, 1))?;
            harness.ends.drain();
        }
        Ok(Self {
            applied: harness.ends.applied(),
            harness,
            stream,
            clock: Clock::start(),
            next: stream.prefill,
            step_ns: None,
            due_ns: 0,
            sent: VecDeque::with_capacity(1 << 16),
            commands: VecDeque::new(),
        })
    }

    pub fn now_ns(&self) -> u64 {
        self.clock.now_ns()
    }

    /// Sets the rate in records per second; 0 stops sending.
    pub fn set_rate(&mut self, per_s: u32) {
        self.step_ns = 1_000_000_000_u64.checked_div(u64::from(per_s));
        self.due_ns = self.now_ns();
    }

    pub fn machine(&self) -> &StateMachine {
        self.harness.agents.machine()
    }

    /// Activates a feature for the whole venue, ahead of the next client record.
    pub fn activate(&mut self, feature: &Feature, value: u64) {
        let parts = feature.activation_parts();
        let parts = parts.map(|(tag, text)| (tag, text.to_vec()));
        let activation = record(&feature.activation(value), &parts, "bench");
        self.commands.push_back(activation);
    }

    /// Sends the records that are due and runs each agent once. Calls `on_applied` with the due
    /// time and latency of each applied record, in ns. If the engine applied a batch, returns its
    /// CPU time.
    #[inline]
    pub fn cycle(&mut self, on_applied: &mut impl FnMut(u64, u64)) -> Result<Option<u64>, Fatal> {
        self.send();
        let took = self.harness.agents.timed_cycle()?;
        let applied = self.harness.ends.applied();
        if applied != self.applied {
            let now_ns = self.now_ns();
            self.harness.ends.drain();
            let count = (applied - self.applied) as usize;
            for due_ns in self.sent.drain(..count) {
                if due_ns != NOT_MEASURED {
                    on_applied(due_ns, now_ns.saturating_sub(due_ns));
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
            if !self.harness.ends.push(self.stream.records.range(self.next, 1)) {
                break;
            }
            self.sent.push_back(self.due_ns);
            self.next += 1;
            self.due_ns += step_ns;
        }
    }

    /// Returns whether records are in flight.
    pub fn is_waiting(&self) -> bool {
        !self.sent.is_empty() || !self.commands.is_empty()
    }

    /// Flushes the log to disk and shuts the harness down.
    pub fn finish(self) -> anyhow::Result<()> {
        self.harness.agents.finish()
    }
}
