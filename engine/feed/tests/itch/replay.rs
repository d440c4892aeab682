//! Applies a log to a state machine with a feed, and checks the feed after every batch.

use crate::common::{Driver, Records};
use crate::reader::{Order, Reader};
use lockstep_core::{EntryState, StateMachine};
use lockstep_feed::{Checkpoint, Feed, FeedDay, Mark, Output, StreamId};
use lockstep_record::event::DisplayedOrder;
use lockstep_record::{BatchInfo, Sequence, Side};
use lockstep_wire::itch::EndOfSnapshot;

/// The ITCH messages that have not been checked yet.
#[derive(Default)]
pub struct Tape {
    pub messages: Vec<Vec<u8>>,
    count: u64,
}

impl Output for Tape {
    fn begin_day(&mut self, day: &FeedDay) {
        if !day.is_rolled {
            self.count = 0;
        }
    }

    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]) {
        self.count += 1;
        assert_eq!((stream, mark.count), (StreamId::ITCH, self.count));
        self.messages.push(message.to_vec());
    }

    fn end_session(&mut self) {}
}

pub struct Node {
    driver: Driver,
    pub feed: Feed<Tape>,
}

impl Default for Node {
    fn default() -> Self {
        let driver = Driver::default();
        let feed = Feed::resume(&driver.machine, Checkpoint::default(), Tape::default());
        Self { driver, feed }
    }
}

impl Node {
    pub fn machine(&self) -> &StateMachine {
        &self.driver.machine
    }

    /// Returns the batch's messages.
    pub fn apply(&mut self, batch: &BatchInfo, records: &Records) -> Vec<Vec<u8>> {
        let machine = &mut self.driver.machine;
        let feed = &mut self.feed;
        let batch = BatchInfo {
            first_sequence: Sequence(machine.last_sequence().0 + 1),
            record_count: records.count,
            ..*batch
        };
        feed.batch(batch.timestamp.0);
        let applied = records.with(|bytes| machine.apply(&batch, bytes, feed));
        applied.unwrap();
        feed.batch_applied(machine);
        std::mem::take(&mut feed.output_mut().messages)
    }

    /// A node that has only this one's image and encoded checkpoint.
    fn restarted(&self) -> Self {
        let driver = self.driver.copy();
        let checkpoint = Checkpoint::decode(&self.feed.checkpoint().encode()).unwrap();
        let tape = Tape { count: checkpoint.mark(StreamId::ITCH).count, ..Tape::default() };
        let feed = Feed::resume(&driver.machine, checkpoint, tape);
        Self { driver, feed }
    }

    /// A subscriber that has read a GLIMPSE snapshot.
    fn joined(&self) -> Reader {
        let mut reader = Reader::default();
        let mut next_number = None;
        self.feed.glimpse(self.machine(), |message| {
            assert_eq!(next_number, None, "a message follows the end");
            match EndOfSnapshot::parse(message) {
                Ok(end) => next_number = Some(end.next_number),
                Err(_) => drop(reader.read(message)),
            }
        });
        assert_eq!(next_number, Some(self.feed.output().count + 1));
        reader
    }
}

#[derive(Default)]
pub struct Replay {
    pub node: Node,
    /// Has read the whole stream.
    pub reader: Reader,
    /// Joined by GLIMPSE at one of the last batches.
    late: Reader,
    /// The number of orders compared.
    pub compared: usize,
}

impl Replay {
    /// Applies and checks a batch. Returns its messages as text.
    pub fn apply(&mut self, batch: &BatchInfo, records: &Records) -> Vec<String> {
        let mut restarted = self.node.restarted();
        let volumes = (volume(self.node.machine()), self.reader.volume);
        let messages = self.node.apply(batch, records);
        assert_eq!(restarted.apply(batch, records), messages);
        assert_eq!(restarted.feed.checkpoint(), self.node.feed.checkpoint());
        let texts: Vec<_> = messages.iter().map(|m| self.reader.read(m)).collect();
        messages.iter().for_each(|m| drop(self.late.read(m)));
        let machine = self.node.machine();
        machine.check_invariants().unwrap();
        assert_eq!(machine.day().open, self.node.feed.checkpoint().is_open);
        if machine.day().open {
            let joined = self.node.joined();
            let context = format!("batch {}: {texts:?}", batch.index.0);
            for reader in [&self.reader, &self.late, &joined] {
                self.compared += compare(reader, machine, &context);
            }
            if batch.index.0.is_multiple_of(13) {
                self.late = joined;
            }
        }
        if !texts.iter().any(|text| text == "S S") {
            let printed = self.reader.volume - volumes.1;
            assert_eq!(volume(machine) - volumes.0, printed, "{texts:?}");
        }
        texts
    }
}

fn volume(machine: &StateMachine) -> u64 {
    let statistics = machine.instruments().map(|it| machine.statistics(it.instrument));
    statistics.map(|it| it.unwrap().volume).sum()
}

/// Asserts that a subscriber has the engine's directory, states and displayed orders. Returns the number of orders.
fn compare(reader: &Reader, machine: &StateMachine, context: &str) -> usize {
    let mut deleted = reader.rolled.values().flat_map(|it| &it.sides);
    assert!(deleted.all(Vec::is_empty), "{context}");
    let listed = machine.instruments().count();
    assert_eq!(reader.instruments.len(), listed, "{context}");
    let is_enabled = machine.venue_entry() == EntryState::Enabled && !machine.is_cancel_only();
    let is_paused = machine.features().market_status && (!is_enabled || machine.cancel_only_until().is_some());
    let mut count = 0;
    for view in machine.instruments() {
        let seen = &reader.instruments[&view.locate.0.into()];
        let state = match view.state as u8 {
            b'T' if is_paused => 'P',
            b'T' => 'T',
            b'H' | b'C' => 'H',
            _ => 'Q',
        };
        let wanted = (&view.symbol[..], view.lot_size.into(), Some(state));
        assert_eq!((&seen.symbol[..], seen.lot_size, seen.state), wanted, "{context}");
        let is_signed = view.price_min.is_some_and(|price| price < 0);
        let scale = lockstep_wire::itch::scale_field(view.scale, is_signed);
        assert_eq!(seen.scale, u64::from(scale), "{context}");
        for (side, seen) in [Side::Buy, Side::Sell].into_iter().zip(&seen.sides) {
            // All orders, not `displayed_orders`, from which the feed itself restates the book.
            let orders = machine.book_orders(view.instrument, side);
            let displayed = orders.filter(|order| !order.displayed.is_zero()).map(|order| {
                let is_public = order.display != b'N' && order.cross_type == b'N';
                assert!(is_public && order.displayed <= order.open);
                assert!(order.max_floor.is_zero() || order.displayed.0 < 2 * order.max_floor.0);
                (order.display_reference.0, order.price.0, order.displayed.into())
            });
            assert_eq!(*seen, displayed.collect::<Vec<Order>>(), "{context}");
            let public = |it: DisplayedOrder| (it.reference.0, it.price.0, it.quantity.into());
            let public = machine.displayed_orders(view.instrument, side).map(public);
            assert_eq!(*seen, public.collect::<Vec<Order>>(), "{context}");
            count += seen.len();
        }
    }
    count
}
