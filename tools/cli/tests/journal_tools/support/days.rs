//! A journal of several trading days.

use crate::support::book::{Book, displayed, queues};
use crate::support::busy::{Busy, FIRST_DAY};
use crate::support::fixture::{ClosedJournal, OpenJournal, begin, run_tool};
use crate::support::itch_reader::Queues;
use lockstep_record::event::NullSink;

const DAYS: u32 = 4;

/// A point of the log between two batches.
pub struct Point {
    pub sequence: u64,
    /// Of the preceding batch.
    pub time: u64,
    pub book: Book,
    pub queues: Queues,
}

impl Point {
    fn at(open_journal: &OpenJournal) -> Self {
        let machine = &open_journal.builder.machine;
        Self {
            sequence: machine.last_sequence().0,
            time: machine.last_timestamp().0,
            book: displayed(machine),
            queues: queues(machine),
        }
    }
}

pub struct Day {
    /// After the roll that begins the day.
    pub start: Point,
    pub snapshot: Point,
    /// Between the snapshot and the end.
    pub afternoon: Point,
    pub end: Point,
}

/// Days that follow each other by rolls, with a snapshot in the middle of each.
pub fn rolled_days() -> (ClosedJournal, Vec<Day>) {
    let mut open_journal = begin(&mut NullSink);
    let mut busy = Busy::new(5);
    let days = (FIRST_DAY..FIRST_DAY + DAYS).map(|date| {
        if date != FIRST_DAY {
            busy.roll(&mut open_journal, date, &mut NullSink);
        }
        let mut trade = |open_journal: &mut OpenJournal, batches| {
            busy.batches(open_journal, batches, &mut NullSink);
            Point::at(open_journal)
        };
        let start = trade(&mut open_journal, 0);
        let snapshot = trade(&mut open_journal, 40);
        open_journal.builder.drain().unwrap();
        let take = ["snapshot", "take", "{dir}", "--log-buffer", "{log}"];
        assert_eq!(run_tool(open_journal.directory.path(), &take).code, 0);
        Day { start, snapshot, afternoon: trade(&mut open_journal, 20), end: trade(&mut open_journal, 20) }
    });
    let days = days.collect();
    (open_journal.stop(), days)
}
