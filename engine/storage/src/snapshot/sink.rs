//! Derives from the events of a replay what a snapshot holds besides the state: the stream marks and the feed's
//! checkpoint.

use super::content::StreamMarkSink;
use super::coverage::{EndedDay, ItchTypes, MessageTypes};
use crate::replay::Replayer;
use crate::stream_agent::begun_day;
use lockstep_core::StateMachine;
use lockstep_feed::{Checkpoint, Feed, Output};
use lockstep_journal::BatchView;
use lockstep_record::event::{BookEvent, Control, Delivery, Event, EventSink};
use lockstep_record::{FirmId, InstrumentId, Locate, Record, Sequence, SessionId};
use lockstep_runtime::fatal::Fatal;

/// Everything that writes a snapshot applies its batches through this, also on a node whose feed is off. So any
/// snapshot lets a publisher or an export continue with the right numbers.
#[derive(Debug)]
pub struct SnapshotSink {
    pub streams: StreamMarkSink,
    /// The number of orders that were accepted since this sink was created.
    pub orders: u64,
    /// The days that the last batch has ended.
    pub ended: Vec<EndedDay>,
    feed: Feed<ItchTypes>,
}

impl SnapshotSink {
    /// Continues after a snapshot of `machine`. For an empty log, pass the defaults.
    pub fn new(machine: &StateMachine, streams: StreamMarkSink, checkpoint: Checkpoint) -> Self {
        let feed = Feed::resume(machine, checkpoint, ItchTypes::default());
        Self { streams, orders: 0, ended: Vec::new(), feed }
    }

    /// Applies the next batch to `replayer`.
    pub fn apply(&mut self, replayer: &mut Replayer, batch: &BatchView<'_>) -> Result<(), Fatal> {
        self.ended.clear();
        self.streams.index = batch.header.index;
        self.feed.batch(batch.header.timestamp);
        replayer.apply(batch, self)?;
        self.feed.batch_applied(&replayer.machine);
        Ok(())
    }

    /// The feed after the last batch.
    pub fn feed(&self) -> &Feed<impl Output> {
        &self.feed
    }

    pub fn checkpoint(&self) -> &Checkpoint {
        self.feed.checkpoint()
    }

    /// The types of the ITCH messages that this sink has encoded in the current trading session.
    pub fn itch_types(&self) -> MessageTypes {
        self.feed.output().0
    }
}

// A method that is not forwarded would make the checkpoint differ from the publisher's.
#[deny(clippy::missing_trait_methods)]
impl EventSink for SnapshotSink {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.streams.record(sequence, record);
        self.feed.record(sequence, record);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.feed.defined(record);
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.feed.listed(instrument, locate);
    }

    fn wants_final_positions(&self) -> bool {
        self.feed.wants_final_positions()
    }

    fn final_position(&mut self, instrument: InstrumentId, firm: FirmId, net: i128) {
        self.feed.final_position(instrument, firm, net);
    }

    fn wants_book(&self) -> bool {
        self.feed.wants_book()
    }

    fn book(&mut self, locate: Locate, event: &BookEvent) {
        self.feed.book(locate, event);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.orders += u64::from(matches!(event, Event::Accepted(_)));
        self.streams.deliver(to, event);
        self.feed.deliver(to, event);
    }

    fn control(&mut self, control: &Control) {
        if begun_day(control).is_some() && self.streams.marks.day().session_name != [0; 10] {
            self.ended.push(EndedDay { marks: self.streams.marks.clone(), types: self.streams.types });
        }
        self.streams.control(control);
        self.feed.control(control);
    }

    fn progress(&mut self) {}

    fn cancel_pending(&mut self) {}

    fn scanned_in_vain(&mut self, _: SessionId, _: u32) {}

    fn rejected_by(&mut self, _: lockstep_record::event::RejectingRule<'_>) {}
}
