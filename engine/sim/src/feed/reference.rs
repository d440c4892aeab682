//! The feed of the auditor's log. It runs from the first batch and never resumes from a snapshot, as nodes do.

use super::{Fact, Subject};
use crate::invariant::{Invariant, Violation};
use crate::summaries::fingerprint;
use lockstep_client::feed::Book;
use lockstep_core::StateMachine;
use lockstep_feed::{Checkpoint, Feed, FeedDay, Mark, Output, StreamId};
use lockstep_journal::{BatchHeader, BatchView};
use lockstep_record::event::{BookEvent, Control, Delivery, Event, EventSink};
use lockstep_record::{Locate, Record, Sequence, Side};
use lockstep_runtime::fatal::Fatal;
use lockstep_storage::replay::Replayer;
use std::collections::BTreeMap;

/// Locate, side, reference, price and quantity.
type Row = (u32, Side, u64, i64, u32);

const SIDES: [Side; 2] = [Side::Buy, Side::Sell];

/// The orders of a subscriber's book, by locate and side, in priority order.
pub fn book_rows(book: &Book) -> Vec<Row> {
    let sides = book.instruments().flat_map(|it| SIDES.map(|side| it.orders(side)));
    let orders = sides.flatten();
    orders.map(|it| (it.locate.into(), it.side, it.reference.0, it.price.0, it.quantity.0)).collect()
}

/// The same for the engine's displayed orders.
fn engine_rows(machine: &StateMachine) -> Vec<Row> {
    let mut rows = Vec::new();
    for view in machine.instruments() {
        for side in SIDES {
            let locate = view.locate.0;
            let orders = machine.displayed_orders(view.instrument, side);
            rows.extend(orders.map(|it| (locate, side, it.reference.0, it.price.0, it.quantity.0)));
        }
    }
    rows.sort_by_key(|row| row.0);
    rows
}

pub fn book_fact(session: [u8; 10], next_number: u64, rows: &[Row]) -> Fact {
    let add = |hash: u64, &(locate, side, reference, price, quantity): &Row| {
        let place = u64::from(locate) << 40 | (side as u64) << 32 | u64::from(quantity);
        let words = [hash, place, reference, price.cast_unsigned()];
        fingerprint(words.map(u64::to_le_bytes).as_flattened())
    };
    Fact { session, subject: Subject::Book(next_number), value: Some(rows.iter().fold(0, add)) }
}

/// Turns the messages into facts and a book.
#[derive(Debug, Default)]
struct Recorder {
    session: [u8; 10],
    /// The last number of each stream that has not ended.
    counts: BTreeMap<StreamId, u64>,
    facts: Vec<Fact>,
    book: Book,
    error: Option<String>,
}

impl Output for Recorder {
    fn begin_day(&mut self, day: &FeedDay) {
        if !day.is_rolled {
            self.end_session();
            (self.session, self.book) = (day.session_name, Book::default());
        }
    }

    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]) {
        let number = mark.count;
        let last = self.counts.insert(stream, number).unwrap_or(0);
        if number != last + 1 {
            let what = format!("in stream {}, message {number} follows {last}", stream.0);
            self.error.get_or_insert(what);
        }
        if stream == StreamId::ITCH
            && let Err(error) = self.book.apply(message)
        {
            self.error.get_or_insert(format!("ITCH message {number}: {error}"));
        }
        (self.facts).push(Fact::message(self.session, stream, number, message));
    }

    fn end_session(&mut self) {
        for (stream, count) in std::mem::take(&mut self.counts) {
            self.facts.push(Fact::exists(self.session, Subject::End(stream, count + 1)));
        }
    }
}

#[derive(Debug)]
pub struct Reference {
    feed: Feed<Recorder>,
    /// The checksum of all streams after each batch, from the first one.
    checksums: Vec<u64>,
    /// The facts of batches that no later header shows as committed, with the batch index.
    unproven: Vec<(u64, Fact)>,
    /// The facts since they were last taken.
    pub logged: Vec<Fact>,
    /// The facts that were unproven when a timeline started, since they were last taken.
    pub fork_tail: Vec<Fact>,
}

impl Reference {
    /// `machine` must have applied nothing.
    pub fn new(machine: &StateMachine) -> Self {
        Self {
            feed: Feed::resume(machine, Checkpoint::default(), Recorder::default()),
            checksums: Vec::new(),
            unproven: Vec::new(),
            logged: Vec::new(),
            fork_tail: Vec::new(),
        }
    }

    pub fn checkpoint(&self) -> &Checkpoint {
        self.feed.checkpoint()
    }

    /// The checksum of all streams after a batch, if that batch was read.
    pub fn checksum_after(&self, index: u64) -> Option<u64> {
        self.checksums.get(index.checked_sub(1)? as usize).copied()
    }

    /// Applies a batch, and passes its events to `sink` too. Call [`Self::check_batch`] next.
    pub fn apply(
        &mut self,
        replayer: &mut Replayer,
        batch: &BatchView<'_>,
        sink: &mut dyn EventSink,
    ) -> Result<(), Fatal> {
        self.feed.batch(batch.header.timestamp);
        replayer.apply(batch, &mut Both(&mut self.feed, sink))?;
        self.feed.batch_applied(&replayer.machine);
        self.checksums.push(self.checkpoint().checksum());
        Ok(())
    }

    /// Compares the book that ITCH has built with the engine's. `is_fork`: the batch has started a timeline.
    pub fn check_batch(
        &mut self,
        machine: &StateMachine,
        header: &BatchHeader,
        is_fork: bool,
    ) -> Result<(), Violation> {
        let index = header.index;
        let is_open = self.checkpoint().is_open;
        let next_number = self.checkpoint().mark(StreamId::ITCH).count + 1;
        let recorder = self.feed.output_mut();
        // Between sessions nothing is published, and a snapshot is empty.
        let rows = is_open.then(|| engine_rows(machine));
        let difference = rows.as_ref().and_then(|rows| compare(&recorder.book, rows));
        if let Some(what) = recorder.error.take().or(difference) {
            let what = format!("after batch {index}: {what}");
            return Err(Violation::new(Invariant::Feed, what));
        }
        if !recorder.facts.is_empty() {
            let rows = rows.unwrap_or_default();
            recorder.facts.push(book_fact(recorder.session, next_number, &rows));
        }
        self.unproven.retain(|(at, _)| *at > header.commit_index);
        if is_fork {
            self.fork_tail.extend(self.unproven.drain(..).map(|(_, fact)| fact));
        }
        (self.unproven).extend(recorder.facts.iter().map(|fact| (index, *fact)));
        self.logged.append(&mut recorder.facts);
        Ok(())
    }

    /// The first difference between `book` and the engine's displayed orders.
    pub fn difference(book: &Book, machine: &StateMachine) -> Option<String> {
        compare(book, &engine_rows(machine))
    }
}

fn compare(book: &Book, engine: &[Row]) -> Option<String> {
    let book = book_rows(book);
    let at = (0..book.len().max(engine.len())).find(|at| book.get(*at) != engine.get(*at))?;
    let ours = book.get(at);
    let theirs = engine.get(at);
    Some(format!(
        "order {at} (locate, side, reference, price, quantity) is {ours:?} by ITCH, and {theirs:?} in the engine"
    ))
}

/// Passes events to the feed and to the auditor's own sink.
struct Both<'a>(&'a mut Feed<Recorder>, &'a mut dyn EventSink);

impl EventSink for Both<'_> {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.0.record(sequence, record);
        self.1.record(sequence, record);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.0.defined(record);
    }

    fn wants_book(&self) -> bool {
        true
    }

    fn book(&mut self, locate: Locate, event: &BookEvent) {
        self.0.book(locate, event);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.0.deliver(to, event);
        self.1.deliver(to, event);
    }

    fn control(&mut self, control: &Control) {
        self.0.control(control);
        self.1.control(control);
    }
}
