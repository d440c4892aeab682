//! The public market data feed: every displayed order and its changes as ITCH 5.0 messages, made from the events of the
//! state machine.
//!
//! ```text
//! state machine ──events──▶ Feed ──ITCH messages──▶ Output (files of an export, a publisher)
//! ```
//! An aggressor appears on the feed only if a remainder rests. A new order is therefore buffered
//! until the last event of its record, and only then published as an add or a replace.
//!
//! The feed depends only on the log: it uses no clock and no I/O. It must never show the hidden part of a hidden or
//! reserve order.
#![forbid(unsafe_code)]

mod checkpoint;
mod display;
mod drop_copy;
mod expired;
pub mod ledger;
mod publisher;
mod scales;
mod streams;

pub use checkpoint::{Checkpoint, CheckpointError, FeedDay, Mark, StreamId};
pub use scales::Scales;
pub use streams::{Discard, Output, Streams};

use crate::display::Displays;
use crate::drop_copy::DropCopies;
use crate::expired::Expired;
use crate::ledger::{Ledger, LiveOrder, OrderKey, Touched};
use crate::publisher::{Cross, Imbalance, Listed, Publisher, SystemCode, action};
use lockstep_core::StateMachine;
use lockstep_record::command::{DefineInstrument, RetireInstrument};
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{InstrumentId, Kind, Locate, PartTag, Record, Sequence};
use std::collections::BTreeMap;

/// The last system events of a trading session.
const CLOSE: &[SystemCode] = &[
    SystemCode::EndOfMarketHours,
    SystemCode::EndOfSystemHours,
    SystemCode::EndOfMessages,
];
/// The last system event of a day that rolls. The market stays open.
const ROLL: &[SystemCode] = &[SystemCode::EndOfMessages];

/// An order that the current record has entered.
#[derive(Clone, Copy, Debug)]
struct Incoming {
    key: OrderKey,
    /// The order that it replaces.
    original: Option<OrderKey>,
}

/// The feed. Call in this order: [`Feed::resume`] with the state that the log continues, then for each batch
/// [`Feed::batch`], the events through [`EventSink`], and [`Feed::batch_applied`].
#[derive(Debug)]
pub struct Feed<O> {
    day: Option<FeedDay>,
    /// True while a trading session is being reported.
    open: bool,
    publisher: Publisher<O>,
    ledger: Ledger,
    displays: Displays,
    expired: Expired,
    incoming: Option<Incoming>,
    listed: BTreeMap<u32, Listed>,
    /// Instruments that the current batch has defined, and that are not published yet.
    defined: BTreeMap<u32, Listed>,
    /// The locate code of the new instrument that is being defined.
    new_locate: Locate,
    /// True if the current batch may have changed the instruments.
    redefined: bool,
    /// True if the current record starts a timeline.
    starts_timeline: bool,
    /// The first match number of the auction that is being uncrossed.
    cross_match: Option<u64>,
    /// The last broken trade. Both sides get an event for it, but the feed reports it once.
    last_broken: u64,
    drop_copies: DropCopies,
}

impl<O: Output> Feed<O> {
    pub fn resume(machine: &StateMachine, checkpoint: Checkpoint, output: O) -> Self {
        let mut feed = Self {
            day: checkpoint.day,
            open: false,
            publisher: Publisher::new(Streams::resume(checkpoint, output)),
            ledger: Ledger::default(),
            displays: Displays::default(),
            expired: Expired::default(),
            incoming: None,
            listed: BTreeMap::new(),
            defined: BTreeMap::new(),
            new_locate: Locate(0),
            redefined: true,
            starts_timeline: false,
            cross_match: None,
            last_broken: 0,
            drop_copies: DropCopies::resume(machine),
        };
        feed.ledger.begin(machine);
        feed.displays.begin(machine, &feed.ledger);
        feed.expired.begin(machine, &feed.ledger);
        feed.take_definitions(machine);
        feed.open = machine.day().open;
        feed
    }

    pub fn output(&self) -> &O {
        &self.publisher.streams.output
    }

    pub fn output_mut(&mut self) -> &mut O {
        &mut self.publisher.streams.output
    }

    pub fn into_output(self) -> O {
        self.publisher.streams.output
    }

    /// The day and the marks after the last batch. Clone it to keep it.
    pub fn checkpoint(&self) -> &Checkpoint {
        self.publisher.streams.checkpoint()
    }

    /// Passes a GLIMPSE snapshot of the state after the last batch to `write`, one message per call.
    pub fn glimpse(&self, machine: &StateMachine, write: impl FnMut(&[u8])) {
        self.reference_data(machine, write);
    }

    /// Passes the reference data of each instrument to `write`, then End of Snapshot.
    pub fn reference_data(&self, _: &StateMachine, mut write: impl FnMut(&[u8])) {
        let mut message = [0; lockstep_wire::itch::EndOfSnapshot::LENGTH];
        let next_number = self.checkpoint().mark(StreamId::ITCH).count + 1;
        lockstep_wire::itch::EndOfSnapshot { next_number }.encode(&mut message);
        write(&message);
    }

    /// Begins a batch with this timestamp, in ns since the Unix epoch. Its events follow.
    pub fn batch(&mut self, timestamp: u64) {
        self.publisher.timestamp = timestamp;
        self.drop_copies.batch(timestamp);
    }

    /// Ends a batch. `machine` must be the state after it.
    pub fn batch_applied(&mut self, machine: &StateMachine) {
        self.drop_copies
            .batch_applied(machine, &mut self.publisher.streams);
        self.settle();
        if std::mem::take(&mut self.redefined) {
            self.take_definitions(machine);
        }
        let expired = self.expired.batch_applied(machine);
        for key in expired.into_iter().chain(self.displays.decide(machine)) {
            self.refresh(&key);
        }
    }

    fn begin_session(&mut self) {
        let Some(day) = self.day else {
            return;
        };
        self.publisher.begin(&day);
        self.drop_copies.begin_day(&mut self.publisher.streams);
        self.open = true;
        self.publisher.system(SystemCode::StartOfMessages);
        self.publisher.system(SystemCode::StartOfSystemHours);
        for (instrument, listed) in &self.listed {
            self.publisher.directory(*instrument, listed);
            self.publisher.trading_action(*instrument, listed);
        }
        self.publisher.system(SystemCode::StartOfMarketHours);
    }

    /// Publishes all live orders, by instrument and price level, and within a level in order of priority.
    fn show_book(&mut self) {
        if !self.open {
            return;
        }
        let live = self.ledger.live();
        let live = live.map(|o| ((o.instrument, o.side != b'B', o.price, o.queued), o.key));
        let mut live: Vec<_> = live.collect();
        live.sort_unstable();
        live.iter().for_each(|(_, key)| self.refresh(key));
    }

    /// Ends what is being published with these system events.
    fn end_session(&mut self, codes: &[SystemCode]) {
        if self.open {
            self.settle();
            codes.iter().for_each(|code| self.publisher.system(*code));
            if codes == CLOSE {
                self.drop_copies.end_session(&mut self.publisher.streams);
                self.publisher.streams.end_session();
            }
            self.open = false;
        }
    }

    /// Reports a new instrument, or what has changed about it.
    fn list(&mut self, instrument: u32, listed: Listed) {
        let before = self.listed.insert(instrument, listed);
        if !self.open {
            return;
        }
        let entry = |l: Listed| (l.symbol, l.lot, l.scale, l.is_signed);
        let same = |b: Listed| entry(b) == entry(listed);
        if !before.is_some_and(same) {
            self.publisher.directory(instrument, &listed);
        }
        if before.is_none_or(|before| action(before.state) != action(listed.state)) {
            self.publisher.trading_action(instrument, &listed);
        }
    }

    /// Publishes an instrument defined in this batch, before its first event.
    fn publish_definition(&mut self, instrument: u32) {
        if let Some(listed) = self.defined.remove(&instrument) {
            self.list(instrument, listed);
        }
    }

    fn state(&mut self, instrument: u32, state: u8) {
        self.settle();
        self.publish_definition(instrument);
        if let Some(listed) = self.listed.get(&instrument).copied() {
            self.list(instrument, Listed { state, ..listed });
        }
        for order in self.displays.state(instrument, state, &self.ledger) {
            self.refresh(&order.key);
        }
    }

    /// Publishes the incoming order of the current record, if it is still live.
    fn settle(&mut self) {
        let Some(Incoming { key, original }) = self.incoming.take() else {
            return;
        };
        match (self.ledger.get(&key), original) {
            (Some(order), Some(original)) => {
                let shares = self.displayed(order);
                self.publisher.replace(&original, order, shares);
            }
            (Some(_), None) => self.refresh(&key),
            (None, Some(original)) => self.publisher.hide(&original),
            (None, None) => {}
        }
    }

    fn displayed(&self, order: &LiveOrder) -> u32 {
        if self.expired.contains(&order.key) {
            0
        } else {
            self.displays.of(order)
        }
    }

    /// Publishes any change to an order's displayed state.
    fn refresh(&mut self, key: &OrderKey) {
        let is_incoming = self.incoming.is_some_and(|incoming| incoming.key == *key);
        if !self.open || is_incoming {
            return;
        }
        match self.ledger.get(key) {
            Some(order) => self.publisher.show(order, self.displayed(order)),
            None => self.publisher.hide(key),
        }
    }

    /// Handles a new order, or a triggered stop, which behaves like one.
    fn buffer_incoming(&mut self, touched: &Touched) {
        self.settle();
        self.publish_definition(touched.after.instrument.0);
        self.incoming = Some(Incoming {
            key: touched.after.key,
            original: touched.original.map(|original| original.key),
        });
    }

    fn touched(&mut self, event: &Event<'_>, touched: &Touched) {
        let order = &touched.after;
        let Event::Executed(executed) = event else {
            if matches!(
                event,
                Event::Accepted(_) | Event::Replaced(_) | Event::PriorityUpdate(_)
            ) {
                return self.buffer_incoming(touched);
            }
            return self.refresh(&order.key);
        };
        // If a replacement trades, the original order must be removed from the feed before the trades.
        if let Some(original) = self.incoming.as_mut().and_then(|i| i.original.take()) {
            self.publisher.hide(&original);
        }
        if is_auction_execution(executed.liquidity) {
            self.cross_match.get_or_insert(executed.match_number.0);
            self.publisher.crossed(executed, order);
        } else if executed.liquidity != b'R' {
            // The aggressor's execution is not published, because the resting order's message
            // reports the trade.
            self.publisher.executed(executed, order);
        }
    }

    fn uncrossed(&mut self, instrument: u32, cross: Cross) {
        if let Some(listed) = self.listed.get(&instrument) {
            self.publisher.cross(instrument, listed.symbol, &cross);
        }
    }

    fn retire(&mut self, instrument: InstrumentId) {
        self.publish_definition(instrument.0);
        self.expired.retire(instrument);
        if let Some(listed) = self.listed.get_mut(&instrument.0) {
            listed.is_retired = true;
        }
    }

    /// Updates the instruments from the state.
    fn take_definitions(&mut self, machine: &StateMachine) {
        self.defined.clear();
        let mut known = BTreeMap::new();
        for instrument in machine.instruments() {
            let listed = Listed {
                symbol: instrument.symbol,
                locate: instrument.locate,
                lot: instrument.lot_size,
                scale: instrument.scale,
                is_signed: instrument.price_min.is_some_and(|price| price < 0),
                state: instrument.state as u8,
                is_retired: instrument.retired,
            };
            let id = instrument.instrument.0;
            if !listed.is_retired || self.listed.contains_key(&id) {
                known.insert(id, listed);
            }
        }
        self.listed.retain(|id, _| known.contains_key(id));
        for (id, listed) in known {
            self.list(id, listed);
        }
    }
}

fn is_auction_execution(liquidity: u8) -> bool {
    matches!(liquidity, b'O' | b'C' | b'H' | b'K')
}

impl<O: Output> EventSink for Feed<O> {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.ledger.record(sequence.0);
        self.settle();
        let kind = record.header().kind;
        self.starts_timeline = kind == Kind::START_TIMELINE;
        self.redefined |= kind == Kind::DAY_OPEN || kind == Kind::DAY_ROLL;
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.ledger.defined(record);
        self.drop_copies.defined(record);
        if let Some(retired) = record.body::<RetireInstrument>() {
            self.retire(InstrumentId(retired.instrument.to_native()));
        }
        if let Some(defined) = record.body::<DefineInstrument>() {
            self.redefined = true;
            let id = defined.instrument.to_native();
            let known = self.listed.get(&id).or(self.defined.get(&id));
            let price_min = record.parts().find(PartTag::PRICE_MIN);
            let listed = Listed {
                symbol: defined.symbol,
                locate: known.map_or(self.new_locate, |known| known.locate),
                lot: defined.lot_size.to_native(),
                scale: self
                    .ledger
                    .scales()
                    .of(InstrumentId(id))
                    .unwrap_or_default(),
                is_signed: price_min
                    .and_then(|part| part.i32())
                    .is_some_and(|price| price < 0),
                state: known.map_or(b'T', |known| known.state),
                is_retired: false,
            };
            // A change of scale must precede the orders that use it. Other changes can wait for the end of the batch.
            let units = |l: &Listed| (l.scale, l.is_signed);
            if self
                .listed
                .get(&id)
                .is_none_or(|known| units(known) != units(&listed))
            {
                self.defined.insert(id, listed);
            } else {
                self.defined.remove(&id);
            }
        }
    }

    fn listed(&mut self, _: InstrumentId, locate: Locate) {
        self.new_locate = locate;
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.drop_copies
            .deliver(to.session, event, &mut self.publisher.streams);
        let event = event.plain();
        let touched = self.ledger.event(to, &event);
        if let Some(touched) = &touched {
            self.expired.follow(touched);
            self.displays.follow(&event, touched, &mut self.ledger);
        }
        if !self.open {
            return;
        }
        if let Some(touched) = &touched {
            self.touched(&event, touched);
        } else if let Event::Broken(broken) = &event {
            let number = broken.match_number.0;
            if self.last_broken != number {
                self.last_broken = number;
                self.publisher.broken(number);
            }
        }
    }

    fn control(&mut self, control: &Control) {
        match control {
            Control::DayOpened {
                date,
                midnight,
                session_name,
            }
            | Control::DayRolled {
                date,
                midnight,
                session_name,
            } => {
                // A session begins within the open day when a timeline starts.
                let has_rolled = matches!(control, Control::DayRolled { .. });
                self.end_session(if has_rolled { ROLL } else { CLOSE });
                self.day = Some(FeedDay {
                    is_rolled: has_rolled,
                    date: *date,
                    midnight: *midnight,
                    session_name: *session_name,
                });
                // The locate code of a retired instrument may get another owner today.
                self.listed.retain(|_, listed| !listed.is_retired);
                if has_rolled {
                    let is_listed =
                        |order: &LiveOrder| self.listed.contains_key(&order.instrument.0);
                    let ended = self
                        .ledger
                        .live()
                        .filter(|o| !o.outlives_day || !is_listed(o));
                    self.expired.extend(ended);
                }
                self.begin_session();
                // A roll restates no orders, and a timeline restates them by session, not by priority.
                if has_rolled || self.starts_timeline {
                    self.show_book();
                }
            }
            Control::DayClosed { .. } => {
                self.end_session(CLOSE);
                self.day = None;
            }
            Control::InstrumentExpired { instrument } => self.retire(*instrument),
            Control::InstrumentState { instrument, state } => self.state(instrument.0, *state),
            Control::Uncrossed {
                instrument,
                price,
                quantity,
                cross_type,
                scale: _,
            } => {
                let match_number = self.cross_match.take().unwrap_or(0);
                if self.open {
                    let cross = Cross {
                        shares: *quantity,
                        price: price.0,
                        match_number,
                        kind: *cross_type,
                    };
                    self.uncrossed(instrument.0, cross);
                }
            }
            Control::Indication {
                instrument,
                price,
                quantity,
                imbalance,
                imbalance_side,
            } if self.open => {
                if let Some(listed) = self.listed.get(&instrument.0) {
                    let imbalance = Imbalance {
                        price: price.0,
                        paired: *quantity,
                        shares: *imbalance,
                        side: *imbalance_side,
                    };
                    self.publisher.imbalance(instrument.0, listed, &imbalance);
                }
            }
            _ => {}
        }
    }
}
