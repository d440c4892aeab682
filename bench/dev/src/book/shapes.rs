//! Scenarios that are worst cases for some order book designs.
//!
//! Each stream starts with an untimed prefill of the books.

use crate::workload::generate::{Away, Generator, Path, StreamShape, generate_shape};
use crate::workload::record::{Operation, TradeHash, WorkRecord};
use lockstep_core::book::BookCapacity;
use lockstep_record::Side;
use lockstep_venue_runner::random::Random;

/// A stream and its expected result.
#[derive(Clone, Debug)]
pub struct Shape {
    pub name: &'static str,
    pub what: &'static str,
    pub records: Vec<WorkRecord>,
    /// Number of leading records that only prefill the books.
    pub prefill: usize,
    pub books: u32,
    pub capacity: BookCapacity,
    /// The expected trades. Their hash is only compared if there is one book.
    pub trades: TradeHash,
}

/// Sizes of the shapes: the full ones, or small ones for tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizes {
    pub operations: usize,
    pub wide_ticks: u64,
    pub level_orders: u32,
    pub live_orders: u32,
    pub instruments: u32,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            operations: 2_000_000,
            wide_ticks: 2_000_000,
            level_orders: 100_000,
            live_orders: 1_000_000,
            instruments: 10_000,
        }
    }
}

/// Live orders of each instrument in the stream with many instruments.
const INSTRUMENT_ORDERS: usize = 20;
const PRICE: i64 = 10_000_000;

pub fn shapes(sizes: &Sizes, seed: u64) -> impl Iterator<Item = Shape> {
    let makers: [fn(&Sizes, u64) -> Shape; 4] = [wide, one_level, many_orders, many_instruments];
    let sizes = *sizes;
    let markets = markets(&sizes).into_iter();
    let flickers = FLICKERS.iter();
    makers
        .into_iter()
        .map(move |make| make(&sizes, seed))
        .chain(markets.map(move |market| market_shape(&sizes, seed, market)))
        .chain(flickers.map(move |&(name, ticks)| flicker(&sizes, name, ticks)))
}

/// Name, description and price path of a market.
type Market = (&'static str, &'static str, Path);

fn markets(sizes: &Sizes) -> [Market; 5] {
    let swing = |per_cent, legs: usize| Path::Swing { per_cent, leg: (sizes.operations / legs).max(1) as u64 };
    [
        ("still", "static levels with many orders each", Path::Still),
        ("walk", "the price moves by up to 16 ticks per operation", Path::Walk(16)),
        ("swing 25", "the price loses 25 % and recovers, 4 times", swing(25, 8)),
        ("swing 40", "the price loses 40 % and recovers, 4 times", swing(40, 8)),
        ("crash", "the price loses 60 % within 1 % of the operations", swing(60, 100)),
    ]
}

fn market_shape(sizes: &Sizes, seed: u64, (name, what, path): Market) -> Shape {
    let mut shape = StreamShape { path, ..StreamShape::default() };
    if path == Path::Still {
        shape.live_orders = sizes.level_orders as usize;
    }
    let (records, trades) = stream(sizes, seed, shape);
    let orders_max = 2 * shape.live_orders as u32;
    Shape {
        name,
        what,
        records,
        prefill: shape.live_orders,
        books: 1,
        capacity: capacity(orders_max, orders_max),
        trades,
    }
}

/// Scenario names, and the gap between the best bid and the rest of the book, in ticks.
const FLICKERS: [(&str, i64); 6] = [
    ("flicker 1", 1),
    ("flicker 16", 16),
    ("flicker 112", 112),
    ("flicker 300", 300),
    ("flicker 1,000", 1_000),
    ("flicker 10,000", 10_000),
];
const FLICKER_LEVELS: i64 = 200;

/// A single bid at the best price is repeatedly added and removed. One in eight trades instead of
/// being cancelled.
fn flicker(sizes: &Sizes, name: &'static str, ticks: i64) -> Shape {
    let order = |operation, side, id, price| WorkRecord { price, ..record(operation, side, 1, id) };
    let mut records: Vec<WorkRecord> = (0..FLICKER_LEVELS)
        .map(|level| order(Operation::Add, Side::Buy, level as u64 + 1, PRICE - 16 * level))
        .collect();
    let mut trades = TradeHash::default();
    let mut next_id = records.len() as u64 + 1;
    let best = PRICE + ticks;
    while records.len() < FLICKER_LEVELS as usize + sizes.operations {
        let id = next_id;
        records.push(order(Operation::Add, Side::Buy, id, best));
        if id.is_multiple_of(8) {
            next_id += 1;
            records.push(order(Operation::Aggress, Side::Sell, next_id, best));
            trades.trade(next_id, id, 1, best);
        } else {
            records.push(order(Operation::Cancel, Side::Buy, id, best));
        }
        next_id += 1;
    }
    Shape {
        name,
        what: "a single bid, this many ticks above the rest, is added and removed",
        records,
        prefill: FLICKER_LEVELS as usize,
        books: 1,
        capacity: capacity(1_024, 1_024),
        trades,
    }
}

fn stream(sizes: &Sizes, seed: u64, shape: StreamShape) -> (Vec<WorkRecord>, TradeHash) {
    let generated = generate_shape(shape.live_orders + sizes.operations, seed, shape);
    (generated.records, generated.trades)
}

/// Prices are spread over a wide range, so nearly every order has its own level.
fn wide(sizes: &Sizes, seed: u64) -> Shape {
    let live = StreamShape::default().live_orders;
    let shape = StreamShape { price: PRICE, away: Away::Anywhere(sizes.wide_ticks / 2), ..StreamShape::default() };
    let (records, trades) = stream(sizes, seed, shape);
    Shape {
        name: "wide",
        what: "prices anywhere in 2 million ticks",
        records,
        prefill: live,
        books: 1,
        capacity: capacity(2 * live as u32, 2 * live as u32),
        trades,
    }
}

/// All orders are at one price. Cancels hit random queue positions while new orders join. At the
/// end the remainder trades, oldest first.
fn one_level(sizes: &Sizes, seed: u64) -> Shape {
    let mut random = Random::new(seed);
    let live_max = sizes.level_orders as usize;
    let mut next_id = 1;
    let mut live: Vec<u64> = Vec::with_capacity(live_max);
    let mut records = Vec::new();
    while records.len() < live_max + sizes.operations {
        let prefill = records.len() < live_max;
        if prefill || live.len() < live_max - live_max / 20 || random.chance(500) {
            live.push(next_id);
            records.push(record(Operation::Add, Side::Sell, 1, next_id));
            next_id += 1;
        } else {
            let at = random.below(live.len() as u64) as usize;
            let id = live.swap_remove(at);
            records.push(record(Operation::Cancel, Side::Sell, 1, id));
        }
    }
    live.sort_unstable();
    let mut trades = TradeHash::default();
    for maker in &live {
        trades.trade(next_id, *maker, 1, PRICE);
    }
    let all = live.len() as u32;
    records.push(record(Operation::Aggress, Side::Buy, all, next_id));
    let orders_max = (live_max + sizes.operations) as u32;
    Shape {
        name: "one level",
        what: "100,000 orders at one price, cancels from the middle",
        records,
        prefill: live_max,
        books: 1,
        capacity: capacity(orders_max.min(2 * sizes.level_orders + 4_096), 64),
        trades,
    }
}

fn record(operation: Operation, side: Side, quantity: u32, id: u64) -> WorkRecord {
    WorkRecord { operation, side, quantity, id, price: PRICE }
}

/// The prices of the default stream, with a hundred times as many orders.
fn many_orders(sizes: &Sizes, seed: u64) -> Shape {
    let shape = StreamShape { live_orders: sizes.live_orders as usize, ..StreamShape::default() };
    let (records, trades) = stream(sizes, seed, shape);
    Shape {
        name: "many orders",
        what: "1 million live orders",
        records,
        prefill: shape.live_orders,
        books: 1,
        capacity: capacity(sizes.live_orders + sizes.live_orders / 4 + 1_024, 4_096),
        trades,
    }
}

/// A small market for each instrument, visited round-robin with one operation each.
fn many_instruments(sizes: &Sizes, seed: u64) -> Shape {
    let shape = StreamShape { live_orders: INSTRUMENT_ORDERS, ..StreamShape::default() };
    let count = sizes.instruments as usize;
    // Any seed except 0 is valid.
    let seed_of = |at: usize| Random::part(seed, at as u64).next() | 1;
    let mut markets: Vec<Generator> = (0..count).map(|at| Generator::new(seed_of(at), shape)).collect();
    // Each market numbers its ids from 1. They are renumbered in the order of the merged stream.
    let mut ids: Vec<Vec<u64>> = vec![Vec::new(); count];
    let mut next_id = 1;
    let mut records = Vec::new();
    let prefill = INSTRUMENT_ORDERS * count;
    // Only whole rounds, so that a record's index determines its instrument.
    let rounds = (prefill + sizes.operations).div_ceil(count);
    for _ in 0..rounds {
        for (market, ids) in markets.iter_mut().zip(&mut ids) {
            let mut record = market.next_record();
            if record.id as usize > ids.len() {
                ids.push(next_id);
                next_id += 1;
            }
            record.id = ids[record.id as usize - 1];
            records.push(record);
        }
    }
    let mut trades = TradeHash::default();
    for market in &markets {
        trades.trades += market.trades().trades;
        trades.quantity += market.trades().quantity;
    }
    Shape {
        name: "many instruments",
        what: "10,000 instruments, round-robin",
        records,
        prefill,
        books: sizes.instruments,
        capacity: capacity(prefill as u32 * 2, prefill as u32 * 2),
        trades,
    }
}

fn capacity(orders_max: u32, levels_max: u32) -> BookCapacity {
    BookCapacity { orders_max, levels_max }
}
