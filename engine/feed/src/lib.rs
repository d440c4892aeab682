//! The venue's numbered feeds as a pure function of the log: public market data as ITCH 5.0, and drop copies.
//!
//! ```text
//!                ┌─book events────▶ ITCH encoder─┐
//! state machine ─┤                               ├─▶ Streams (numbers, checksums) ─▶ Output
//!                └─private events─▶ drop copies──┘
//! ```
//! The ITCH stream is made only from book events, which never show a hidden order or a reserve (decision 0086).
//! Book events cost nothing for a sink that does not ask for them.
//!
//! **Invariant:** between batches, the feed's whole state follows from the state machine and a [`Checkpoint`]. It uses
//! no clock and no I/O. So every node sends the same bytes under the same numbers, wherever it has resumed.
#![forbid(unsafe_code)]

mod checkpoint;
mod drop_copy;
mod itch;
pub mod order_tracker;
mod scales;
mod snapshot;
mod streams;

pub use checkpoint::{Checkpoint, CheckpointError, FeedDay, Mark, StreamId};
pub use scales::Scales;
pub use streams::{Discard, Output};

use crate::drop_copy::DropCopies;
use crate::itch::{Encoder, MarketStatus};
use crate::streams::Streams;
use lockstep_core::StateMachine;
use lockstep_record::event::{BookEvent, Control, Delivery, Event, EventSink};
use lockstep_record::{Locate, Record};
use lockstep_wire::itch::SystemCode;

/// The feed. Create it with [`Feed::resume`]. For each batch call [`Feed::batch`], apply the batch with the feed as the
/// sink, and call [`Feed::batch_applied`].
#[derive(Debug)]
pub struct Feed<O> {
    streams: Streams<O>,
    itch: Encoder,
    drop_copies: DropCopies,
    /// Of the current batch, in ns since the Unix epoch.
    timestamp: u64,
}

impl<O: Output> Feed<O> {
    /// Continues after the last batch of `machine`. `checkpoint` must be that of the same batch.
    pub fn resume(machine: &StateMachine, checkpoint: Checkpoint, output: O) -> Self {
        Self {
            streams: Streams::resume(checkpoint, output),
            itch: Encoder::resume(machine),
            drop_copies: DropCopies::resume(machine),
            timestamp: 0,
        }
    }

    pub fn output(&self) -> &O {
        &self.streams.output
    }

    pub fn output_mut(&mut self) -> &mut O {
        &mut self.streams.output
    }

    pub fn into_output(self) -> O {
        self.streams.output
    }

    /// The day and the marks after the last batch. Clone it to keep it.
    pub fn checkpoint(&self) -> &Checkpoint {
        self.streams.checkpoint()
    }

    /// Begins a batch with this timestamp, in ns since the Unix epoch. Its events follow.
    #[inline]
    pub fn batch(&mut self, timestamp: u64) {
        let midnight = self.checkpoint().day.map_or(0, |day| day.midnight);
        self.timestamp = timestamp;
        self.itch.time_ns = timestamp.saturating_sub(midnight);
        self.drop_copies.batch(timestamp);
    }

    /// Ends a batch. `machine` must be the state after it.
    #[inline]
    pub fn batch_applied(&mut self, machine: &StateMachine) {
        self.itch.flush(&mut self.streams.itch());
        let status = MarketStatus::of(machine);
        if status != self.itch.status && self.checkpoint().is_open {
            self.itch.change_status(status, machine, &mut self.streams.itch());
        }
        self.itch.status = status;
        self.drop_copies.batch_applied(machine, &mut self.streams);
    }

    fn system(&mut self, code: SystemCode) {
        self.itch.system(code, &mut self.streams.itch());
    }

    /// The directory follows as book events.
    fn begin_day(&mut self, day: &FeedDay) {
        self.itch.flush(&mut self.streams.itch());
        self.streams.begin_day(day);
        self.drop_copies.begin_day(day, &mut self.streams);
        self.itch.begin_day();
        self.itch.time_ns = self.timestamp.saturating_sub(day.midnight);
        if !day.is_rolled {
            self.system(SystemCode::StartOfMessages);
        }
        self.system(SystemCode::StartOfSystemHours);
        // Receivers take Start of System Hours for the time before the open, but trading continues through a roll.
        if day.is_rolled && self.itch.status != MarketStatus::Unreported {
            self.system(SystemCode::StartOfMarketHours);
        }
    }

    fn end_session(&mut self) {
        self.itch.flush(&mut self.streams.itch());
        self.system(SystemCode::EndOfMarketHours);
        self.system(SystemCode::EndOfSystemHours);
        self.system(SystemCode::EndOfMessages);
        self.drop_copies.end_session(&mut self.streams);
        self.streams.end_session();
    }
}

impl<O: Output> EventSink for Feed<O> {
    fn defined(&mut self, record: &Record<'_>) {
        self.drop_copies.defined(record);
    }

    #[inline(always)]
    fn wants_book(&self) -> bool {
        true
    }

    #[inline]
    fn book(&mut self, locate: Locate, event: &BookEvent) {
        self.itch.encode(locate, event, &mut self.streams.itch());
    }

    #[inline(always)]
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.drop_copies.deliver(to.session, event, &mut self.streams);
    }

    fn control(&mut self, control: &Control) {
        match *control {
            Control::DayOpened { date, midnight, session_name }
            | Control::DayRolled { date, midnight, session_name } => self.begin_day(&FeedDay {
                session_name,
                date,
                midnight,
                is_rolled: matches!(control, Control::DayRolled { .. }),
            }),
            Control::DayClosed { .. } => self.end_session(),
            // Between sessions no stream exists, and the state machine repeats the outcome later.
            Control::Transferred(ref outcome) | Control::TransferReported(ref outcome) => {
                self.drop_copies.transferred(outcome, &mut self.streams);
            }
            Control::FeatureChanged { .. } => self.drop_copies.feature_changed(control),
            Control::InstrumentSettled { instrument, price } => {
                self.drop_copies.settled(instrument, price, &mut self.streams);
            }
            _ => {}
        }
    }
}
