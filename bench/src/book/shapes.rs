//! Streams on which some kinds of order books become slow, to see how this one reacts.
//!
//! Each stream first fills the books, and the clock starts afterwards.

use crate::workload::generate::{Away, Generator, Path, StreamShape, generate_shape};
use crate::workload::record::{Operation, TradeHash, WorkRecord};
use lockstep_core::book::BookCapacity;
use lockstep_record::Side;
use lockstep_testkit::random::Random;

/// A stream and its expected result.
#[derive(Clone, Debug)]
pub struct Shape {
    pub name: &'static str,
    pub what: &'static str,
    pub records: Vec<WorkRecord>,
    /// Number of the first records, which only fill the books.
    pub filling: usize,
    pub books: u32,
    pub bounds: BookCapacity,
    /// The expected trades. Their hash counts if there is one book.
    pub trades: TradeHash,
}

/// Sizes of the shapes: the published ones, or small ones for tests.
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
    (makers.into_iter().map(move |make| make(&sizes, seed)))
        .chain(markets.map(move |market| market_shape(&sizes, seed, market)))
        .chain(flickers.map(move |&(name, ticks)| flicker(&sizes, name, ticks)))
}

/// A market with its own movement of the price.
type Market = (&'static str, &'static str, Path);

fn markets(sizes: &Sizes) -> [Market; 5] {
    let swing = |per_cent, turns: usize| Path::Swing {
        per_cent,
        turn: (sizes.operations / turns).max(1) as u64,
    };
    [
        (
            "still",
            "levels that hold many orders and stay",
            Path::Still,
        ),
        (
            "walk",
            "the price moves by up to 16 ticks an operation",
            Path::Walk(16),
        ),
        (
            "swing 25",
            "the price loses 25 % and recovers, 4 times",
            swing(25, 8),
        ),
        (
            "swing 40",
            "the price loses 40 % and recovers, 4 times",
            swing(40, 8),
        ),
        (
            "crash",
            "the price loses 60 % within 1 % of the operations",
            swing(60, 100),
        ),
    ]
}

fn market_shape(sizes: &Sizes, seed: u64, (name, what, path): Market) -> Shape {
    let mut shape = StreamShape {
        path,
        ..StreamShape::default()
    };
    if path == Path::Still {
        shape.live_orders = sizes.level_orders as usize;
    }
    let (records, trades) = stream(sizes, seed, shape);
    let orders_max = 2 * shape.live_orders as u32;
    Shape {
        name,
        what,
        records,
        filling: shape.live_orders,
        books: 1,
        bounds: bounds(orders_max, orders_max),
        trades,
    }
}

/// Names of the shapes, and how far the single best price is ahead of the others, in ticks.
const FLICKERS: [(&str, i64); 6] = [
    ("flicker 1", 1),
    ("flicker 16", 16),
    ("flicker 112", 112),
    ("flicker 300", 300),
    ("flicker 1,000", 1_000),
    ("flicker 10,000", 10_000),
];
const FLICKER_LEVELS: i64 = 200;

/// A bid which is alone at the best price comes and goes. One in eight trades instead of being cancelled.
fn flicker(sizes: &Sizes, name: &'static str, ticks: i64) -> Shape {
    let order = |operation, side, id, price| WorkRecord {
        price,
        ..record(operation, side, 1, id)
    };
    let mut records: Vec<WorkRecord> = (0..FLICKER_LEVELS)
        .map(|level| {
            order(
                Operation::Add,
                Side::Buy,
                level as u64 + 1,
                PRICE - 16 * level,
            )
        })
        .collect();
    let (mut trades, mut next_id) = (TradeHash::default(), records.len() as u64 + 1);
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
        what: "a single bid, this many ticks above the others, comes and goes",
        records,
        filling: FLICKER_LEVELS as usize,
        books: 1,
        bounds: bounds(1_024, 1_024),
        trades,
    }
}

fn stream(sizes: &Sizes, seed: u64, shape: StreamShape) -> (Vec<WorkRecord>, TradeHash) {
    let made = generate_shape(shape.live_orders + sizes.operations, seed, shape);
    (made.records, made.trades)
}

/// Prices are spread over a wide range, so nearly every order has its own level.
fn wide(sizes: &Sizes, seed: u64) -> Shape {
    let live = StreamShape::default().live_orders;
    let shape = StreamShape {
        price: PRICE,
        away: Away::Anywhere(sizes.wide_ticks / 2),
        ..StreamShape::default()
    };
    let (records, trades) = stream(sizes, seed, shape);
    Shape {
        name: "wide",
        what: "prices anywhere in 2 million ticks",
        records,
        filling: live,
        books: 1,
        bounds: bounds(2 * live as u32, 2 * live as u32),
        trades,
    }
}

/// All orders are at one price. They are cancelled anywhere in the queue while others join it. At the end the rest
/// trades, oldest first.
fn one_level(sizes: &Sizes, seed: u64) -> Shape {
    let mut random = Random::new(seed);
    let (live_max, mut next_id) = (sizes.level_orders as usize, 1);
    let mut live: Vec<u64> = Vec::with_capacity(live_max);
    let mut records = Vec::new();
    while records.len() < live_max + sizes.operations {
        let filling = records.len() < live_max;
        if filling || live.len() < live_max - live_max / 20 || random.chance(500) {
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
        filling: live_max,
        books: 1,
        bounds: bounds(orders_max.min(2 * sizes.level_orders + 4_096), 64),
        trades,
    }
}

fn record(operation: Operation, side: Side, quantity: u32, id: u64) -> WorkRecord {
    WorkRecord {
        operation,
        side,
        quantity,
        id,
        price: PRICE,
    }
}

/// The prices of the default stream, with a hundred times as many orders.
fn many_orders(sizes: &Sizes, seed: u64) -> Shape {
    let shape = StreamShape {
        live_orders: sizes.live_orders as usize,
        ..StreamShape::default()
    };
    let (records, trades) = stream(sizes, seed, shape);
    Shape {
        name: "many orders",
        what: "1 million live orders",
        records,
        filling: shape.live_orders,
        books: 1,
        bounds: bounds(sizes.live_orders + sizes.live_orders / 4 + 1_024, 4_096),
        trades,
    }
}

/// A small market for each instrument. The instruments take turns, with one operation each.
fn many_instruments(sizes: &Sizes, seed: u64) -> Shape {
    let shape = StreamShape {
        live_orders: INSTRUMENT_ORDERS,
        ..StreamShape::default()
    };
    let count = sizes.instruments as usize;
    // Any seed except 0 is valid.
    let seed_of = |at: usize| Random::part(seed, at as u64).next() | 1;
    let mut markets: Vec<Generator> = (0..count)
        .map(|at| Generator::new(seed_of(at), shape))
        .collect();
    // The ids of a market count from 1. The ids of the whole stream count in its own order.
    let mut ids: Vec<Vec<u64>> = vec![Vec::new(); count];
    let (mut next_id, mut records) = (1, Vec::new());
    let filling = INSTRUMENT_ORDERS * count;
    // Only whole rounds, so that a record's number gives its instrument.
    let rounds = (filling + sizes.operations).div_ceil(count);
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
        what: "10,000 instruments in turn",
        records,
        filling,
        books: sizes.instruments,
        bounds: bounds(filling as u32 * 2, filling as u32 * 2),
        trades,
    }
}

fn bounds(orders_max: u32, levels_max: u32) -> BookCapacity {
    BookCapacity {
        orders_max,
        levels_max,
    }
}
