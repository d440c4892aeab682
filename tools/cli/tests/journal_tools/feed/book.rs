//! A reader of a day's ITCH file has the same order book as the venue displayed, at the end of every batch.
//!
//! Regression: an iceberg order in an auction executed a quantity of 40, but the file had shown only 10.
//! An order for the closing auction crossed the file's book all day. A day with a very large market
//! order got no file at all. The only test that compared order books had neither auctions nor such
//! orders. This test uses the random flow of the differential tests, which has every type of order,
//! state and command.

use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::Oracle;
use crate::common::oracle::fault::Fault;
use crate::common::{Command, small_venue};
use crate::support::book::{Book, displayed, put};
use crate::support::fixture::{ClosedJournal, memory_directory};
use crate::support::itch_reader::{Message, Reader, messages};
use lockstep_bench::replay::builder::{BEGIN_NS, BuildOptions, JournalBuilder, Records};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::collections::BTreeMap;
use tempfile::TempDir;

const STREAM_LENGTH: usize = 600;
const STREAMS: usize = 12;

/// The displayed market after a batch.
struct Moment {
    date: u32,
    /// Nanoseconds since midnight of the day.
    time_ns: u64,
    book: Book,
    states: BTreeMap<u64, u8>,
}

/// The volumes of a day, calculated from the events only.
#[derive(Default)]
struct Volumes {
    date: u32,
    /// Volume of continuous trading and of auctions, by date.
    traded: BTreeMap<u32, u64>,
    crossed: BTreeMap<u32, u64>,
}

impl EventSink for Volumes {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        if let Event::Executed(executed) = event
            && executed.liquidity == b'R'
        {
            *self.traded.entry(self.date).or_default() += u64::from(executed.quantity);
        }
    }

    fn control(&mut self, control: &Control) {
        match control {
            Control::DayOpened { date, .. } | Control::DayRolled { date, .. } => self.date = *date,
            Control::Uncrossed { quantity, .. } => {
                *self.crossed.entry(self.date).or_default() += quantity;
            }
            _ => {}
        }
    }
}

/// Writes the flow to a journal, and returns it with the displayed order book after each batch.
fn play(steps: &[Step], sizes: &[usize], mix: Mix) -> (ClosedJournal, Vec<Moment>, Volumes) {
    let memory = memory_directory();
    let options = BuildOptions {
        directory: memory.path().join("journal"),
        log_buffer: memory.path().join("log-buffer"),
        segment_data_length: 256 << 10,
        ring_length: 1 << 20,
    };
    let mut builder = JournalBuilder::create(&options).unwrap();
    let mut oracle = Oracle::new(Fault::None);
    let mut volumes = Volumes::default();
    let mut records = Records::default();
    let mut moments = Vec::new();
    let mut batch = |builder: &mut JournalBuilder, commands: &mut dyn FnMut(&Oracle) -> Option<Command>| {
        oracle.begin_batch(builder.next_timestamp() - BEGIN_NS);
        records.clear();
        while let Some(command) = commands(&oracle) {
            oracle.apply_next(&command);
            put(&command, &mut records);
        }
        oracle.end_batch();
        builder.append(BatchKind::Commands, &records, &mut volumes).unwrap();
        let machine = &builder.machine;
        if machine.day().open {
            let states = machine.instruments().filter(|i| !i.retired).map(|i| (u64::from(i.locate.0), i.state as u8));
            moments.push(Moment {
                date: machine.day().date,
                time_ns: machine.last_timestamp().0 - machine.day().midnight,
                book: displayed(machine),
                states: states.collect(),
            });
        }
    };
    let mut begin = small_venue().into_iter();
    batch(&mut builder, &mut |_| begin.next());
    let mut rest = steps;
    let mut sizes = sizes.iter().cycle();
    while !rest.is_empty() {
        let (now, later) = rest.split_at((*sizes.next().unwrap()).min(rest.len()));
        rest = later;
        if now[0].variation % 16 == 15 {
            builder.pause(u64::from(now[0].pick) * 100_000);
        }
        let mut now = now.iter();
        batch(&mut builder, &mut |oracle| now.next().map(|step| step.command_of(oracle, mix)));
    }
    let machine = builder.stop().unwrap();
    (ClosedJournal { directory: memory, machine }, moments, volumes)
}

/// Reads a day's file message by message and compares at the end of each batch. Returns the levels compared.
fn compare(messages: &[Message], moments: &[&Moment], reader: &mut Reader) -> usize {
    let mut rest = messages.iter().peekable();
    let mut levels = 0;
    for moment in moments {
        let mut kinds_read = Vec::new();
        while let Some(message) = rest.next_if(|message| message.number(5, 6) <= moment.time_ns) {
            kinds_read.push(char::from(message.kind()));
            reader.take(message);
        }
        let context = format!("day {} at {} ns, after {kinds_read:?}", moment.date, moment.time_ns);
        assert_eq!(reader.book(), moment.book, "{context}");
        for (instrument, state) in &moment.states {
            let letter = match state {
                b'T' => b'T',
                b'H' | b'C' => b'H',
                _ => b'Q',
            };
            assert_eq!(reader.states.get(instrument), Some(&letter), "{context}");
        }
        levels += moment.book.len();
    }
    levels
}

fn check(mix: Mix, seed: &[u8; 32]) {
    let config = Config { failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, seed));
    let sizes = prop_oneof![3 => 1..3usize, 1 => 1..30usize];
    let streams = (proptest::collection::vec(step(), STREAM_LENGTH), proptest::collection::vec(sizes, 8));
    let mut levels = 0;
    let mut kinds = BTreeMap::new();
    for _ in 0..STREAMS {
        let (steps, sizes) = streams.new_tree(&mut runner).unwrap().current();
        let (fixture, moments, volumes) = play(&steps, &sizes, mix);
        let dates: std::collections::BTreeSet<u32> = moments.iter().map(|m| m.date).collect();
        for date in dates {
            let directory = TempDir::new().unwrap();
            let day = date.to_string();
            let out = directory.path().to_str().unwrap();
            let output = fixture.run(&["export", "{dir}", "--format", "itch", "--day", &day, "--out", out]);
            assert_eq!(output.code, 0, "{}", output.err);
            let path = directory.path().join(format!("{day}.itch"));
            let (messages, _) = messages(&path);
            let of_day: Vec<&Moment> = moments.iter().filter(|m| m.date == date).collect();
            let mut reader = Reader::before(&path);
            levels += compare(&messages, &of_day, &mut reader);
            for message in messages.iter().skip(reader.count()) {
                reader.take(message);
            }
            let of = |volumes: &BTreeMap<u32, u64>| volumes.get(&date).copied().unwrap_or(0);
            assert_eq!(reader.volume, of(&volumes.traded), "volume of {date}");
            assert_eq!(reader.crossed, of(&volumes.crossed), "auctions of {date}");
            for (kind, count) in reader.kinds {
                *kinds.entry(kind).or_default() += count;
            }
        }
    }
    println!("{mix:?}: {levels} levels, {kinds:?}");
    assert!(levels > 1_000, "only {levels} levels were compared");
    let count = |kind: char| kinds.get(&kind).copied().unwrap_or(0u64);
    assert!(count('E') > 100 && count('U') > 20, "{kinds:?}");
    assert!(mix != Mix::Auctions || (count('Q') > 20 && count('C') > 20 && count('I') > 20), "{kinds:?}");
}

#[test]
fn a_reader_has_the_displayed_book_of_all_orders() {
    check(Mix::All, b"the book of an itch reader, 0001");
}

#[test]
fn a_reader_has_the_displayed_book_of_auctions() {
    check(Mix::Auctions, b"the book of an itch reader, 0002");
}

#[test]
fn a_reader_has_the_displayed_book_of_stops() {
    check(Mix::Stops, b"the book of an itch reader, 0003");
}
