use super::counts::{ItchCounts, Skip};
use super::plan::{ItchRecording, Needs, needs};
use super::reader::{ItchError, ItchFile, ItchKind};
use super::survey::Survey;
use crate::local::{LocalLimits, LocalVenue};
use crate::market::link::{Conversation, LinkError, VenueLink};
use crate::market::plan::Event;
use crate::market::replay::{Replay, ReplayOptions};
use crate::market::report::{Ended, Report};
use crate::market::run::{Recording, run};
use lockstep_client::request::REQUEST_LENGTH_MAX;
use lockstep_record::Side;
use lockstep_venue_runner::model::options::{FlowOptions, SymbolOptions};
use lockstep_venue_runner::model::{Flow, FlowAction};
use std::assert_matches;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

const USERS: [[u8; 6]; 3] = [*b"MAKER ", *b"TAKER ", *b"REVEAL"];

fn options() -> ReplayOptions {
    ReplayOptions { mismatches_max: 5, response_timeout: Duration::from_millis(200), ..ReplayOptions::default() }
}

fn venue(needs: &Needs) -> LocalVenue {
    let symbols: Vec<_> = needs.instruments.values().copied().collect();
    let limits = LocalLimits::for_live_orders(needs.live_max);
    LocalVenue::new(&USERS, &symbols, limits).expect("definitions")
}

fn replay<L: VenueLink>(path: &Path, needs: &Needs, link: &mut L) -> Report<ItchCounts> {
    let file = ItchFile::open(path).expect("readable");
    let recording = ItchRecording::new(file, needs.survey.clone());
    run(recording, link, options(), &mut |_| {}).expect("valid")
}

/// Writes ITCH messages with their framing.
#[derive(Default)]
struct Writer {
    bytes: Vec<u8>,
    time: u64,
}

impl Writer {
    fn message(&mut self, kind: u8, locate: u16, fields: &[&[u8]]) {
        self.time += 1_000;
        let fields = fields.concat();
        let length = 11 + fields.len() as u16;
        self.bytes.extend(length.to_be_bytes());
        self.bytes.push(kind);
        self.bytes.extend(locate.to_be_bytes());
        self.bytes.extend([0; 2]);
        self.bytes.extend(&self.time.to_be_bytes()[2..]);
        self.bytes.extend(fields);
    }

    fn add(&mut self, locate: u16, order: u64, side: Side, shares: u32, price: u32) {
        let side = if side == Side::Buy { b'B' } else { b'S' };
        let symbol = [b'A' + locate as u8; 8];
        let order = order.to_be_bytes();
        let shares = shares.to_be_bytes();
        let fields: [&[u8]; 5] = [&order, &[side], &shares, &symbol, &price.to_be_bytes()];
        self.message(b'A', locate, &fields);
    }

    fn execute(&mut self, locate: u16, order: u64, shares: u32) {
        let fields: [&[u8]; 3] = [&order.to_be_bytes(), &shares.to_be_bytes(), &[0; 8]];
        self.message(b'E', locate, &fields);
    }

    fn cancel(&mut self, locate: u16, order: u64, shares: u32) {
        self.message(b'X', locate, &[&order.to_be_bytes(), &shares.to_be_bytes()]);
    }

    fn delete(&mut self, locate: u16, order: u64) {
        self.message(b'D', locate, &[&order.to_be_bytes()]);
    }

    fn replace(&mut self, locate: u16, original: u64, order: u64, shares: u32, price: u32) {
        let original = original.to_be_bytes();
        let order = order.to_be_bytes();
        let fields: [&[u8]; 4] = [&original, &order, &shares.to_be_bytes(), &price.to_be_bytes()];
        self.message(b'U', locate, &fields);
    }

    fn save(&self, directory: &tempfile::TempDir) -> PathBuf {
        let path = directory.path().join("made.itch");
        std::fs::write(&path, &self.bytes).expect("written");
        path
    }
}

/// Writes the file that a venue would write for a flow. Orders are (reference, side, price, open) in order of priority.
#[derive(Default)]
struct Recorder {
    writer: Writer,
    books: [Vec<(u64, Side, u64, u32)>; 2],
    references: BTreeMap<u32, u64>,
    next: u64,
    counts: BTreeMap<Event, u64>,
}

impl Recorder {
    fn count(&mut self, event: Event) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Matches like a venue. Returns the remaining quantity.
    fn aggress(&mut self, symbol: usize, side: Side, limit: u64, mut quantity: u32) -> u32 {
        while quantity > 0 {
            let within = |price: u64| match side {
                Side::Buy => price <= limit,
                Side::Sell => price >= limit,
            };
            let book = &mut self.books[symbol];
            let opposite = book.iter().filter(|o| o.1 != side && within(o.2));
            let best = match side {
                Side::Buy => opposite.map(|o| o.2).min(),
                Side::Sell => opposite.map(|o| o.2).max(),
            };
            let Some(best) = best else { return quantity };
            let first = book.iter().position(|o| o.1 != side && o.2 == best);
            let at = first.expect("the best price has an order");
            let traded = quantity.min(book[at].3);
            quantity -= traded;
            book[at].3 -= traded;
            let reference = book[at].0;
            let open = book[at].3;
            if open == 0 {
                book.remove(at);
            }
            self.writer.execute(symbol as u16 + 1, reference, traded);
            self.count(Event::Execute);
        }
        0
    }

    /// Enters an order and rests its remainder. It may trade, because the flow model keeps a
    /// separate book.
    fn enter(&mut self, symbol: usize, slot: u32, side: Side, price: u64, quantity: u32) {
        let left = self.aggress(symbol, side, price, quantity);
        if left == 0 {
            return;
        }
        self.next += 1;
        self.references.insert(slot, self.next);
        self.books[symbol].push((self.next, side, price, left));
        let locate = symbol as u16 + 1;
        self.writer.add(locate, self.next, side, left, price as u32);
        self.count(Event::Add);
    }

    fn would_trade(&self, symbol: usize, side: Side, price: u64) -> bool {
        self.books[symbol].iter().any(|o| match side {
            Side::Buy => o.1 != side && o.2 <= price,
            Side::Sell => o.1 != side && o.2 >= price,
        })
    }

    /// Position of an order in the flow, if it is live.
    fn find(&self, symbol: usize, slot: u32) -> Option<usize> {
        let reference = self.references.get(&slot)?;
        self.books[symbol].iter().position(|o| o.0 == *reference)
    }

    fn event(&mut self, symbol: usize, action: FlowAction) {
        let locate = symbol as u16 + 1;
        match action {
            FlowAction::Enter { slot, side, price, quantity } => self.enter(symbol, slot.0, side, price, quantity),
            FlowAction::Aggress { side, price, quantity, .. } => {
                self.aggress(symbol, side, price, quantity);
            }
            FlowAction::Cancel { slot, new_total } => {
                let Some(at) = self.find(symbol, slot.0) else {
                    return;
                };
                let (reference, _, _, open) = self.books[symbol][at];
                // Any quantity will do, because only the model tracks how much the chain has
                // executed.
                let removes = if new_total == 0 { open } else { open.div_ceil(3) };
                if removes < open {
                    self.books[symbol][at].3 -= removes;
                    self.writer.cancel(locate, reference, removes);
                    self.count(Event::Cancel);
                } else {
                    self.books[symbol].remove(at);
                    self.writer.delete(locate, reference);
                    self.count(Event::Delete);
                }
            }
            FlowAction::Replace { slot, price, total, .. } => {
                let Some(at) = self.find(symbol, slot.0) else {
                    return;
                };
                let (original, side, ..) = self.books[symbol].remove(at);
                if self.would_trade(symbol, side, price) {
                    // In a venue's file this is a delete, executions, and a new order.
                    self.writer.delete(locate, original);
                    self.count(Event::Delete);
                    return self.enter(symbol, slot.0, side, price, total);
                }
                self.next += 1;
                self.references.insert(slot.0, self.next);
                self.books[symbol].push((self.next, side, price, total));
                let reference = self.next;
                self.writer.replace(locate, original, reference, total, price as u32);
                self.count(Event::Replace);
            }
        }
    }
}

fn recorded(seed: u64, events: usize) -> Recorder {
    let symbol = |letter: u8, price| SymbolOptions { live_orders: 60, ..SymbolOptions::new([letter; 8], price) };
    let mut options = FlowOptions::new(seed, vec![symbol(b'B', 900_000), symbol(b'C', 1_100_000)]);
    options.behaviour.partial_cancel_per_mille = 200;
    let mut flow = Flow::new(&options).expect("valid");
    let mut recorder = Recorder::default();
    for _ in 0..events {
        let event = flow.next_event();
        recorder.event(usize::from(event.symbol), event.action);
    }
    recorder
}

#[test]
fn reproduces_a_venue_file_without_lanes() {
    let directory = tempfile::tempdir().expect("temporary directory");
    for seed in 1..=4 {
        let recorder = recorded(seed, 8_000);
        let path = recorder.writer.save(&directory);
        let needs = needs(&path, u64::MAX).expect("valid");
        assert!(needs.survey.out_of_priority.is_empty());
        assert_eq!(needs.instruments.len(), 2);
        let mut venue = venue(&needs);
        let report = replay(&path, &needs, &mut venue);
        assert!(report.is_clean(), "{report}");
        assert_eq!(report.compared.reproduced, recorder.counts, "{report}");
        let open: usize = recorder.books.iter().map(Vec::len).sum();
        assert_eq!(report.compared.open_orders, open as u64);
        assert!(recorder.counts.values().all(|count| *count > 50), "{report}");
        assert!(report.plan.skipped.is_empty());
        venue.machine().check_invariants().expect("valid books");
        assert_eq!(venue.machine().open_order_count(), 0, "cleaned up");
    }
}

#[test]
fn reproduces_the_sample_file() {
    let Some(path) = lockstep_test_venues::test_data::file("data/ritch_example_framed.itch.gz") else {
        return;
    };
    let needs = needs(&path, u64::MAX).expect("valid");
    let mut venue = venue(&needs);
    let report = replay(&path, &needs, &mut venue);
    println!("{report}");
    assert!(report.is_clean(), "{report}");
    assert_eq!((report.plan.messages, report.plan.stocks), (12_012, 3));
    let reproduced = |event| report.compared.reproduced.get(&event).copied();
    assert_eq!(reproduced(Event::Add), Some(5_000));
    assert_eq!(reproduced(Event::Execute), Some(180));
    assert_eq!(reproduced(Event::Cancel), Some(42));
    assert_eq!(reproduced(Event::Delete), Some(1_651));
    assert_eq!(reproduced(Event::Replace), Some(10));
    // All other messages: trades with hidden orders, orders that the file never added, the beginning and end of the
    // day.
    assert_eq!(report.plan.skipped[&Skip::HiddenTrade], 5_000);
    assert_eq!(report.plan.skipped[&Skip::NeverAdded], 117);
    let others: u64 = report.plan.skipped.values().sum();
    assert_eq!(others + report.compared.events(), 12_012);
    assert!(report.compared.open_orders > 3_000, "{report}");
    let again = replay(&path, &needs, &mut self::venue(&needs));
    assert_eq!(again.compared.hash, report.compared.hash);
}

/// A file that no matching engine has written: crossing orders, executions in the wrong order, unknown orders.
#[test]
fn reproduces_impossible_events_in_lanes() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut writer = Writer::default();
    writer.add(1, 1, Side::Buy, 100, 10_000);
    writer.add(1, 2, Side::Buy, 100, 10_000);
    writer.add(1, 3, Side::Sell, 100, 9_000); // crosses
    writer.add(1, 4, Side::Sell, 100, 9_500); // crosses, behind 3
    writer.execute(1, 2, 40); // while 1 has priority
    writer.execute(1, 3, 10);
    writer.execute(1, 4, 10); // away from the best
    writer.replace(1, 1, 5, 200, 8_000); // stays, and 3 would not cross any more
    writer.replace(1, 4, 6, 70, 9_900); // keeps its own lane
    writer.add(1, 7, Side::Sell, 5, 10_100);
    writer.replace(1, 7, 8, 5, 7_000); // would trade with 5: another lane
    writer.execute(1, 99, 1); // never added
    writer.cancel(1, 5, 1_000); // exceeds the open quantity
    writer.add(1, 5, Side::Buy, 1, 1); // reference in use
    writer.add(1, 9, Side::Buy, 2_000_000, 8_000); // beyond the limits of OUCH
    writer.delete(1, 9);
    writer.cancel(1, 2, 60); // everything that is left
    writer.message(b'?', 1, &[b"unknown"]);
    let path = writer.save(&directory);
    let needs = needs(&path, u64::MAX).expect("valid");
    let mut venue = venue(&needs);
    let report = replay(&path, &needs, &mut venue);
    assert!(report.is_clean(), "{report}");
    let reproduced: Vec<u64> = report.compared.reproduced.values().copied().collect();
    assert_eq!(reproduced, [5, 3, 1, 3], "adds, executions, cancels, replaces");
    let plan = &report.plan;
    let lanes = (plan.orders_in_stock, plan.orders_crossing, plan.orders_out_of_priority);
    assert_eq!(lanes, (2, 2, 2), "{report}");
    assert_eq!(plan.replaces_split, 1);
    let skipped: Vec<_> = plan.skipped.iter().map(|(why, n)| (*why, *n)).collect();
    assert_eq!(
        skipped,
        [
            (Skip::Other('?'), 1),
            (Skip::NeverAdded, 1),
            (Skip::OrderSkipped, 1),
            (Skip::NotEnterable, 1),
            (Skip::MoreThanOpen, 1),
            (Skip::Duplicate, 1),
        ]
    );
    assert_eq!(report.compared.open_orders, 4);
}

/// Regression: the survey removed an order whose replacement had a reference in use, whereas the
/// plan skips that message and keeps the order. The plan then did not expect the order to have
/// priority, and reported its execution as a mismatch.
#[test]
fn an_order_whose_replacement_is_skipped_keeps_its_priority() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut writer = Writer::default();
    writer.add(1, 1, Side::Buy, 100, 10_000);
    writer.add(1, 2, Side::Buy, 100, 10_000);
    writer.add(1, 3, Side::Buy, 100, 9_000);
    writer.replace(1, 1, 3, 50, 9_500);
    writer.execute(1, 2, 10);
    let path = writer.save(&directory);
    let needs = needs(&path, u64::MAX).expect("valid");
    let report = replay(&path, &needs, &mut venue(&needs));
    assert!(report.is_clean(), "{report}");
    assert_eq!(report.plan.skipped[&Skip::Duplicate], 1, "{report}");
    assert_eq!(report.plan.orders_out_of_priority, 1, "{report}");
}

/// How a faulty venue changes one of its responses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// Flips a bit in the response's byte at this offset.
    OtherByte(usize),
    Drops,
    Repeats,
    Garbage,
}

/// A venue that corrupts one response: the `left`th of type `letter`.
struct Faulty {
    venue: LocalVenue,
    letter: u8,
    fault: Fault,
    left: u32,
    queue: VecDeque<(usize, Vec<u8>)>,
}

impl VenueLink for Faulty {
    fn send(&mut self, session: usize, message: &[u8]) -> Result<(), LinkError> {
        self.venue.submit(session, message)
    }

    fn poll(&mut self, response: &mut dyn FnMut(usize, &[u8])) -> Result<usize, LinkError> {
        while let Some((session, mut bytes)) = self.venue.take_response() {
            let is_chosen = bytes[0] == self.letter && self.left == 1;
            self.left -= u32::from(bytes[0] == self.letter && self.left > 0);
            match self.fault {
                _ if !is_chosen => self.queue.push_back((session, bytes)),
                Fault::OtherByte(at) => {
                    bytes[at] ^= 1;
                    self.queue.push_back((session, bytes));
                }
                Fault::Drops => {}
                Fault::Repeats => {
                    self.queue.push_back((session, bytes.clone()));
                    self.queue.push_back((session, bytes));
                }
                Fault::Garbage => self.queue.push_back((session, b"?".to_vec())),
            }
        }
        let count = self.queue.len();
        while let Some((session, bytes)) = self.queue.pop_front() {
            response(session, &bytes);
        }
        Ok(count)
    }
}

#[test]
fn detects_every_injected_fault() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = recorded(9, 4_000).writer.save(&directory);
    let needs = needs(&path, u64::MAX).expect("valid");
    let run_with = |letter, fault, left| {
        let mut faulty = Faulty { venue: venue(&needs), letter, fault, left, queue: VecDeque::new() };
        let report = replay(&path, &needs, &mut faulty);
        (report, faulty.left)
    };
    // Offsets of the last bytes of quantity and price in each response (field order: type,
    // timestamp 8, UserRefNum 4, …).
    let spots: [(u8, &[usize]); 4] =
        [(b'A', &[12, 13, 17, 33]), (b'E', &[12, 16, 24, 33]), (b'C', &[12, 16, 17]), (b'U', &[12, 16, 17, 21, 37])];
    let mut found = 0;
    for (letter, bytes) in spots {
        let faults = bytes.iter().map(|at| Fault::OtherByte(*at));
        for fault in faults.chain([Fault::Drops, Fault::Repeats, Fault::Garbage]) {
            let (report, left) = run_with(letter, fault, 100);
            assert_eq!(left, 0, "no hundredth response of that type");
            let what = char::from(letter);
            assert!(!report.is_clean(), "{what} {fault:?} was not detected");
            found += 1;
        }
    }
    assert_eq!(found, 28);
    assert!(run_with(b'A', Fault::Drops, 0).0.is_clean(), "a run without faults must be clean");
}

#[test]
fn a_silent_venue_ends_the_replay() {
    struct Silent;
    impl VenueLink for Silent {
        fn send(&mut self, _: usize, _: &[u8]) -> Result<(), LinkError> {
            Ok(())
        }
        fn poll(&mut self, _: &mut dyn FnMut(usize, &[u8])) -> Result<usize, LinkError> {
            Ok(0)
        }
    }
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut writer = Writer::default();
    writer.add(1, 1, Side::Buy, 1, 100);
    let path = writer.save(&directory);
    let needs = needs(&path, u64::MAX).expect("valid");
    let report = replay(&path, &needs, &mut Silent);
    assert_eq!(report.ended, Ended::Silent { row: 1 });
    assert!(!report.is_clean());
}

fn read_all(bytes: &[u8]) -> Result<Vec<ItchKind>, ItchError> {
    let input = Box::new(std::io::Cursor::new(bytes.to_vec()));
    let mut file = ItchFile::from_input(Path::new("bytes"), input);
    let mut kinds = Vec::new();
    while let Some(message) = file.next_message()? {
        kinds.push(message.kind);
    }
    Ok(kinds)
}

#[test]
fn corrupt_files_report_the_message_number() {
    let mut writer = Writer::default();
    writer.delete(1, 7);
    writer.delete(1, 8);
    let whole = writer.bytes;
    assert_eq!(read_all(&whole).expect("valid").len(), 2);
    for cut in 1..whole.len() {
        let read = read_all(&whole[..cut]);
        let is_boundary = cut == whole.len() / 2;
        assert_eq!(read.is_ok(), is_boundary, "cut at {cut}");
    }
    let ended = [&whole[..], &[0, 0], &whole[..3]].concat();
    assert_eq!(read_all(&ended).expect("a length of zero ends it").len(), 2);
    let mut short = whole.clone();
    short[1] -= 1;
    assert_matches!(read_all(&short), Err(ItchError::Length { number: 1, .. }));
    let mut writer = Writer::default();
    writer.add(1, 1, Side::Buy, 0, 5);
    assert_matches!(read_all(&writer.bytes), Err(ItchError::Field { number: 1, .. }));
    assert_matches!(ItchFile::open(Path::new("/absent.itch")), Err(ItchError::Read { .. }));
}

proptest::proptest! {
    #[test]
    fn no_bytes_make_reader_or_plan_panic(bytes in proptest::collection::vec(0_u8..70, 0..400)) {
        let input = Box::new(std::io::Cursor::new(bytes));
        let file = ItchFile::from_input(Path::new("bytes"), input);
        let mut recording = ItchRecording::new(file, Survey::default());
        let mut replay = Replay::new(options());
        while let Ok(Some(_)) = recording.plan_row(replay.planner()) {}
        let mut out = [0; REQUEST_LENGTH_MAX];
        while replay.poll_request(&mut out).is_some() {
            replay.handle_response(0, b"?");
        }
    }
}
