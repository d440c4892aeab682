//! Applies each batch of a replay to a second state machine, which has the change, and compares the responses of both.
//!
//! Pairs are ordered as recorded, rehearsed.

use super::change::Change;
use super::observer::{Instrument, Observer, Response};
use super::tally::{Counts, Tally};
use crate::print::output::Failure;
use crate::replay::LogSink;
use lockstep_core::StateMachine;
use lockstep_journal::BatchView;
use lockstep_record::event::{Control, Delivery, Event, EventSink, NullSink};
use lockstep_record::{InstrumentId, Kind, Locate, Record, Sequence};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::utc::Utc;
use lockstep_storage::replay::Replayer;
use std::collections::{BTreeMap, BTreeSet};

/// A record and the time of its batch.
#[derive(Clone, Copy, Default)]
pub struct Point {
    pub sequence: u64,
    pub time_ns: u64,
}

pub struct Difference {
    pub at: Point,
    /// `None` if the record caused no further response in this instrument.
    pub responses: [Option<Response>; 2],
}

#[derive(Default)]
pub struct Findings {
    pub first: Point,
    pub last: Point,
    /// The first difference of each instrument.
    pub differences: BTreeMap<Instrument, Difference>,
    pub totals: [Counts; 2],
    /// By firm code.
    pub firms: BTreeMap<([u8; 4], Instrument), [Tally; 2]>,
    /// Sequences of the logins and operator commands that may have had another effect.
    pub unreliable: BTreeSet<u64>,
}

impl Findings {
    /// The number of recorded orders and replacements.
    pub fn orders(&self) -> u64 {
        self.totals[0].accepted + self.totals[0].reject_count()
    }

    /// `machine` is the recorded state after the batch.
    fn add_batch(&mut self, observers: &[Observer; 2], machine: &StateMachine) {
        self.last = Point { sequence: machine.last_sequence().0, time_ns: machine.last_timestamp().0 };
        for (side, observer) in observers.iter().enumerate() {
            for response in &observer.responses {
                self.totals[side].add(response.outcome);
                self.firms.entry((response.firm(machine), response.order.instrument)).or_default()[side].add(response);
            }
            self.unreliable.extend(observer.refused.iter().filter(|it| !observers[1 - side].refused.contains(it)));
        }
        if observers[0].responses != observers[1].responses {
            self.find_differences(observers);
        }
        if !self.differences.is_empty() {
            self.unreliable.extend(&observers[0].numbered);
        }
    }

    fn find_differences(&mut self, observers: &[Observer; 2]) {
        let mut by_instrument = BTreeMap::<Instrument, [Vec<Response>; 2]>::new();
        for (side, observer) in observers.iter().enumerate() {
            for response in observer.responses.iter().filter(|it| !self.differences.contains_key(&it.order.instrument))
            {
                by_instrument.entry(response.order.instrument).or_default()[side].push(*response);
            }
        }
        for (instrument, [recorded, rehearsed]) in by_instrument {
            let equal = recorded.iter().zip(&rehearsed).take_while(|(one, other)| one == other).count();
            let next = [recorded.get(equal).copied(), rehearsed.get(equal).copied()];
            if let Some(sequence) = next.iter().flatten().map(|response| response.sequence).min() {
                let responses = next.map(|response| response.filter(|response| response.sequence == sequence));
                self.differences.insert(instrument, Difference { at: Point { sequence, ..self.last }, responses });
            }
        }
    }
}

/// The sink of the recorded replay.
pub struct Rehearsal<'a> {
    second: Replayer,
    change: &'a mut Change,
    /// The change is made after this batch, and not before `from_time`.
    after_index: u64,
    from_time: Option<Utc>,
    /// `None` until the change is made.
    comparison: Option<([Observer; 2], Findings)>,
    /// Why the second state machine could not apply the current batch.
    stopped: Option<Fatal>,
}

impl<'a> Rehearsal<'a> {
    /// `second` must be at the start of the replay.
    pub fn new(second: Replayer, change: &'a mut Change, after_index: u64, from_time: Option<Utc>) -> Self {
        // Its digests differ from the logged ones, which only the replay of a cluster's log tolerates.
        let second = second.clustered(true);
        Self { second, change, after_index, from_time, comparison: None, stopped: None }
    }

    /// `None` if the change was never made.
    pub fn finish(self) -> Option<Findings> {
        self.comparison.map(|(_, findings)| findings)
    }

    fn recorded(&mut self, observe: impl FnOnce(&mut Observer)) {
        if let Some(([recorded, _], _)) = &mut self.comparison {
            observe(recorded);
        }
    }
}

impl LogSink for Rehearsal<'_> {
    fn before_batch(&mut self, batch: &BatchView<'_>, recorded: &StateMachine) {
        let header = &batch.header;
        let second = &mut self.second.machine;
        let is_due = header.index > self.after_index && self.from_time.is_none_or(|from| from <= Utc(header.timestamp));
        // The change is repeated for each batch, because a revert that the venue refused undoes the change in the
        // second machine.
        let has_changed = is_due && recorded.day().open && self.change.rehearse(second);
        if has_changed && self.comparison.is_none() {
            let first = Point { sequence: header.first_sequence, time_ns: header.timestamp };
            let findings = Findings { first, ..Findings::default() };
            let observers = [recorded, second].map(|machine| Observer::new(machine, self.change.feature));
            self.comparison = Some((observers, findings));
        }
        let applied = match &mut self.comparison {
            Some(([_, rehearsed], _)) => {
                copy_recorded_state(batch, recorded, second);
                self.second.apply(batch, rehearsed)
            }
            None => self.second.apply(batch, &mut NullSink),
        };
        self.stopped = applied.err();
    }

    fn batch_applied(&mut self, recorded: &StateMachine) -> Result<(), Failure> {
        if let Some(fatal) = self.stopped.take() {
            return Err(Failure::new(fatal.code, format!("with the change, {}", fatal.message)));
        }
        if let Some((observers, findings)) = &mut self.comparison {
            // `--until` may end the recorded replay within the batch.
            observers[1].truncate(recorded.last_sequence().0);
            findings.add_batch(observers, recorded);
            observers.iter_mut().for_each(Observer::clear);
        }
        Ok(())
    }
}

/// Lets the logins, resumes and requests for a second operator in a batch succeed in `second` as they did in the
/// recording.
fn copy_recorded_state(batch: &BatchView<'_>, recorded: &StateMachine, second: &mut StateMachine) {
    if second.pending_change() != recorded.pending_change() {
        second.copy_pending_change(recorded);
    }
    let mut rest = batch.body();
    while let Ok((record, after)) = Record::parse(rest) {
        if matches!(record.header().kind, Kind::LOGIN | Kind::RESUME) {
            second.copy_stream_numbers(recorded, record.header().source.session);
        }
        rest = after;
    }
}

impl EventSink for Rehearsal<'_> {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.recorded(|observer| observer.record(sequence, record));
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.recorded(|observer| observer.defined(record));
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.recorded(|observer| observer.listed(instrument, locate));
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.recorded(|observer| observer.deliver(to, event));
    }

    fn control(&mut self, control: &Control) {
        self.recorded(|observer| observer.control(control));
    }
}
