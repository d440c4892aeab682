//! `bench book`: measures the order book in isolation, on a generated workload for comparing
//! matching engines.
//!
//! An untimed first pass validates the stream and its trades. Three kinds of passes are then
//! interleaved: an empty loop over the records, the book's throughput, and its latency with the
//! time-stamp counter read around each operation. Every pass must produce the same hash. Finally
//! come the scenarios that are worst cases for some book designs (`shapes`).

pub mod drive;
pub mod report;
pub mod shapes;

use crate::ticks::{TickHistogram, Ticks};
use crate::workload::generate::{OPERATIONS_DEFAULT, SEED_DEFAULT, generate};
use crate::workload::record::{TradeHash, WorkRecord, read_file};
use anyhow::{Result, ensure};
use clap::Args;
use drive::{Driven, Many, One, Trades, check};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::{Idle, describe, pin};
use lockstep_bench::runner::progress;
use lockstep_core::book::{BookCapacity, OrderBook, Prefetcher, Side};
use report::{BookReport, FinalBook, Run, ShapeReport, Stream};
use shapes::{Shape, Sizes, shapes};
use std::hint::black_box;
use std::path::PathBuf;

pub const ROUNDS_MAX: u16 = 1_000;
/// Maximum number of records in a generated stream.
pub const STREAM_MAX: u64 = 100_000_000;
/// Capacity for the validation pass. The timed passes are sized from what it used.
const CHECK_ORDERS_MAX: u32 = 1 << 24;
const CHECK_LEVELS_MAX: u32 = 1 << 20;

/// Measures the order book in isolation.
#[derive(Clone, Debug, Args)]
pub struct BookArgs {
    /// A file with a stream of 24-byte records; default: a generated stream.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "operations"])]
    pub workload: Option<PathBuf>,
    /// Seed of the generated stream.
    #[arg(long, default_value_t = SEED_DEFAULT, value_parser = clap::value_parser!(u64).range(1..))]
    pub seed: u64,
    /// Number of records in the generated stream.
    #[arg(long, value_name = "N", default_value_t = OPERATIONS_DEFAULT as u64, value_parser = clap::value_parser!(u64).range(1..=STREAM_MAX))]
    pub operations: u64,
    /// Number of rounds of all passes. The report shows the medians.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=ROUNDS_MAX as i64))]
    pub rounds: u16,
    /// Skip the worst-case scenarios and the passes with prefetching.
    #[arg(long)]
    pub no_shapes: bool,
    /// Pin to this core.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
}

/// Runs all passes.
pub fn run(arguments: &BookArgs) -> Result<BookReport> {
    if let Some(core) = arguments.core {
        pin(core)?;
    }
    let (records, expected) = load(arguments)?;
    ensure!(!records.is_empty(), "the workload is empty");
    let stream = validate(&records, expected)?;
    let ticks = Ticks::calibrate();
    let mut measured = measure(&records, &stream, arguments.rounds, &ticks)?;
    let mut shape_reports = Vec::new();
    if !arguments.no_shapes {
        measured.prefetched = measure_prefetched(&records, &stream, arguments.rounds)?;
        for shape in shapes(&Sizes::default(), arguments.seed) {
            progress::status(format!("scenario: {}", shape.name));
            shape_reports.push(run_shape(&shape, arguments.rounds)?);
        }
    }
    let layout = describe(arguments.core, Idle::Spin);
    let setting = Setting::new("none", "none", &format!("one thread, {layout}"));
    Ok(BookReport::new(&measured, &stream, shape_reports, &ticks, setting))
}

/// Runs the validation pass.
fn validate(records: &[WorkRecord], expected: Option<TradeHash>) -> Result<Stream> {
    let ample = BookCapacity { orders_max: CHECK_ORDERS_MAX.min(records.len() as u32), levels_max: CHECK_LEVELS_MAX };
    let (book, checked) = check::<One>(records, ample, 1)?;
    same("the validation pass", checked.trades, expected.unwrap_or(checked.trades))?;
    let mut capacity = BookCapacity { orders_max: round_up(checked.live_max), levels_max: round_up(levels(&book.0)) };
    // The timed passes do not look at results, so a refused operation would count as a very fast one.
    while capacity.levels_max < CHECK_LEVELS_MAX && check::<One>(records, capacity, 1).is_err() {
        capacity.levels_max *= 2;
    }
    Ok(Stream { operations: records.len() as u64, checked, final_book: final_book(&book.0), capacity })
}

/// Returns the stream and, if it was generated, its expected trades.
fn load(arguments: &BookArgs) -> Result<(Vec<WorkRecord>, Option<TradeHash>)> {
    if let Some(path) = &arguments.workload {
        return Ok((read_file(path)?, None));
    }
    let generated = generate(arguments.operations as usize, arguments.seed);
    Ok((generated.records, Some(generated.trades)))
}

fn same(what: &'static str, got: TradeHash, wanted: TradeHash) -> Result<()> {
    ensure!(got == wanted, "{what}: {got:?}, expected {wanted:?}");
    Ok(())
}

/// A capacity that fits `peak`.
fn round_up(peak: u32) -> u32 {
    peak.checked_next_power_of_two().unwrap_or(peak).max(64)
}

/// Estimates the peak number of price levels, which is not tracked, as twice the final number.
fn levels(book: &OrderBook) -> u32 {
    let count = |side| book.depth(side).count() as u32;
    2 * (count(Side::Buy) + count(Side::Sell))
}

fn final_book(book: &OrderBook) -> FinalBook {
    let quantity = |side| book.depth(side).map(|level| level.1).sum::<u64>();
    FinalBook {
        orders: book.len(),
        quantity: quantity(Side::Buy) + quantity(Side::Sell),
        bid: book.best(Side::Buy),
        ask: book.best(Side::Sell),
    }
}

/// Results of the default passes.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    pub empty: Vec<Run>,
    pub book: Vec<Run>,
    pub prefetched: Vec<Run>,
    pub latency: Vec<TickHistogram>,
}

fn measure(records: &[WorkRecord], stream: &Stream, rounds: u16, ticks: &Ticks) -> Result<Measured> {
    let capacity = stream.capacity;
    let expected = stream.checked.trades;
    let mut measured = Measured::default();
    for _ in progress::track("rounds", 0..rounds) {
        measured.empty.push(Run::of(|| empty(records)));
        let (run, trades) = throughput::<One>(records, 0, capacity, 1, Pass::Plain);
        same("a timed pass", trades, expected)?;
        measured.book.push(run);
        let (histogram, trades) = latency(records, capacity, ticks);
        same("a latency pass", trades, expected)?;
        measured.latency.push(histogram);
    }
    Ok(measured)
}

/// Runs the default stream with prefetching.
fn measure_prefetched(records: &[WorkRecord], stream: &Stream, rounds: u16) -> Result<Vec<Run>> {
    let capacity = stream.capacity;
    let expected = stream.checked.trades;
    let round = |_| {
        let (run, trades) = throughput::<One>(records, 0, capacity, 1, Pass::Prefetched);
        same("a pass with prefetching", trades, expected).map(|()| run)
    };
    (0..rounds).map(round).collect()
}

/// Loops over the records without a book.
#[inline(never)]
fn empty(records: &[WorkRecord]) {
    for record in records {
        black_box(record.operation);
        black_box(record.id);
    }
}

/// How operations are passed to a book.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pass {
    /// Without prefetching.
    Plain,
    /// Each operation is prefetched a few operations ahead, as a caller with batches can do.
    Prefetched,
}

fn throughput<B: Driven>(
    records: &[WorkRecord],
    prefill: usize,
    capacity: BookCapacity,
    books: u32,
    pass: Pass,
) -> (Run, TradeHash) {
    let mut book = B::new(capacity, books);
    let mut trades = Trades::default();
    let (first, timed) = records.split_at(prefill);
    play_all(&mut book, 0, first, &mut trades);
    let run = Run::of(|| match pass {
        Pass::Plain => play_all(&mut book, prefill, timed, &mut trades),
        Pass::Prefetched => play_prefetched(&mut book, prefill, timed, &mut trades),
    });
    (run, trades.0)
}

#[inline(never)]
fn play_all<B: Driven>(book: &mut B, begin: usize, records: &[WorkRecord], trades: &mut Trades) {
    for (at, record) in records.iter().enumerate() {
        book.play(begin + at, record, trades);
    }
}

#[inline(never)]
fn play_prefetched<B: Driven>(book: &mut B, begin: usize, records: &[WorkRecord], trades: &mut Trades) {
    let mut ahead = Prefetcher::default();
    for (at, record) in records.iter().enumerate() {
        let coming = at + Prefetcher::DISTANCE;
        if let Some(record) = records.get(coming) {
            book.prefetch_for(&mut ahead, begin + coming, record);
        }
        book.play(begin + at, record, trades);
    }
}

#[inline(never)]
fn latency(records: &[WorkRecord], capacity: BookCapacity, ticks: &Ticks) -> (TickHistogram, TradeHash) {
    let mut book = One::new(capacity, 1);
    let mut trades = Trades::default();
    let mut histogram = TickHistogram::new();
    for (at, record) in records.iter().enumerate() {
        let begin = ticks.begin();
        book.play(at, record, &mut trades);
        histogram.record(ticks.end().saturating_sub(begin));
    }
    (histogram, trades.0)
}

fn run_shape(shape: &Shape, rounds: u16) -> Result<ShapeReport> {
    let play = |pass| -> Result<Run> {
        let records = &shape.records;
        let prefill = shape.prefill;
        let capacity = shape.capacity;
        let (run, trades) = if shape.books == 1 {
            throughput::<One>(records, prefill, capacity, 1, pass)
        } else {
            throughput::<Many>(records, prefill, capacity, shape.books, pass)
        };
        let got = TradeHash {
            // With many books, trades are interleaved, so the order-dependent hash cannot be
            // compared.
            hash: if shape.books == 1 { trades.hash } else { shape.trades.hash },
            ..trades
        };
        same(shape.name, got, shape.trades)?;
        Ok(run)
    };
    let mut plain = Vec::new();
    let mut prefetched = Vec::new();
    for _ in 0..rounds {
        plain.push(play(Pass::Plain)?);
        prefetched.push(play(Pass::Prefetched)?);
    }
    Ok(ShapeReport::new(shape, &plain, &prefetched))
}

#[cfg(test)]
mod tests;
