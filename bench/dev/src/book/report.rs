//! Prints the results of `bench book`.

use super::Measured;
use super::drive::Checked;
use super::shapes::Shape;
use crate::cost::Cost;
use crate::ticks::{TickHistogram, Ticks};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, per_second};
use lockstep_bench::runner::Report;
use lockstep_bench::runner::table::{cells, decimal, report_table};
use lockstep_core::book::{BookCapacity, OrderBook};
use serde::Serialize;
use std::fmt;
use std::time::Instant;

/// A timed pass and its cost.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    pub wall_ns: u64,
    pub cost: Cost,
}

impl Run {
    pub fn of(pass: impl FnOnce()) -> Self {
        let idle = Cost::of_reading();
        let before = Cost::now();
        let begun = Instant::now();
        pass();
        let wall_ns = begun.elapsed().as_nanos() as u64;
        let cost = Cost::now().since(&before, &idle);
        Self { wall_ns, cost }
    }
}

/// Percentiles in ns, including two readings of the timer. Each is a median over the rounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct LatencyNs {
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
    pub p99_99: u64,
    pub max: u64,
}

impl LatencyNs {
    pub fn of(rounds: &[TickHistogram], ticks: &Ticks) -> Self {
        let at = |ppm| ticks.ns(median(rounds.iter().map(|round| round.at_ppm(ppm))));
        Self {
            p50: at(500_000),
            p90: at(900_000),
            p99: at(990_000),
            p99_9: at(999_000),
            p99_99: at(999_900),
            max: ticks.ns(median(rounds.iter().map(TickHistogram::max))),
        }
    }
}

impl fmt::Display for LatencyNs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "p50 {} · p90 {} · p99 {} · p99.9 {} · p99.99 {} · max {}",
            self.p50, self.p90, self.p99, self.p99_9, self.p99_99, self.max
        )
    }
}

/// The book after the whole stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct FinalBook {
    pub orders: u32,
    pub quantity: u64,
    /// In ticks.
    pub bid: Option<u32>,
    pub ask: Option<u32>,
}

/// Properties of a stream, from the validation pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stream {
    pub operations: u64,
    pub checked: Checked,
    pub final_book: FinalBook,
    pub capacity: BookCapacity,
}

#[derive(Clone, Debug, Serialize)]
pub struct ShapeReport {
    pub name: &'static str,
    pub what: &'static str,
    pub operations: u64,
    pub trade_count: u64,
    /// The expected hash, which every pass produced. `None` for many books, whose trades are
    /// interleaved.
    pub trade_hash: Option<String>,
    pub operations_per_s: u64,
    pub ns_per_operation: f64,
    /// Throughput without prefetching, in percent of the default stream's in the same run.
    pub percent_of_default: u64,
    /// Throughput with prefetching.
    pub prefetched_operations_per_s: u64,
    pub prefetched_ns_per_operation: f64,
    /// Throughput with prefetching, in percent of the default stream's best (with or without
    /// prefetching) in the same run.
    pub prefetched_percent_of_default: u64,
}

impl ShapeReport {
    pub fn new(shape: &Shape, plain: &[Run], prefetched: &[Run]) -> Self {
        let operations = (shape.records.len() - shape.prefill) as u64;
        let wall_ns = |runs: &[Run]| median(runs.iter().map(|run| run.wall_ns));
        let plain = wall_ns(plain);
        let prefetched = wall_ns(prefetched);
        let each = |wall_ns| wall_ns as f64 / operations.max(1) as f64;
        Self {
            name: shape.name,
            what: shape.what,
            operations,
            trade_count: shape.trades.trades,
            trade_hash: (shape.books == 1).then(|| format!("{:016x}", shape.trades.hash)),
            operations_per_s: per_second(operations, plain),
            ns_per_operation: each(plain),
            percent_of_default: 0,
            prefetched_operations_per_s: per_second(operations, prefetched),
            prefetched_ns_per_operation: each(prefetched),
            prefetched_percent_of_default: 0,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct BookReport {
    pub operations: u64,
    pub trade_count: u64,
    pub trade_quantity: u64,
    pub trade_hash: String,
    pub final_book: FinalBook,
    /// Median of the rounds.
    pub operations_per_s: u64,
    pub ns_per_operation: f64,
    pub rounds_ns: Vec<u64>,
    /// Throughput with prefetching. `None` with `--no-shapes`.
    pub prefetched_operations_per_s: Option<u64>,
    pub prefetched_ns_per_operation: Option<f64>,
    /// The loop over the records without a book.
    pub empty_ns_per_operation: f64,
    pub latency_ns: LatencyNs,
    /// Timer overhead: two back-to-back readings. `latency_ns` includes it.
    pub timer_ns: LatencyNs,
    /// Maximum over all timed passes.
    pub page_faults: u64,
    /// Maximum over all timed passes. `None` if the binary does not count allocations.
    pub allocations: Option<u64>,
    pub live_orders_max: u32,
    pub orders_max: u32,
    pub levels_max: u32,
    /// Bytes per order of capacity, including its share of the index.
    pub bytes_per_order: usize,
    pub shapes: Vec<ShapeReport>,
    pub setting: Setting,
}

impl BookReport {
    pub(super) fn new(
        measured: &Measured,
        stream: &Stream,
        mut shapes: Vec<ShapeReport>,
        ticks: &Ticks,
        setting: Setting,
    ) -> Self {
        let Stream { operations, checked, final_book, capacity } = *stream;
        let wall_ns = median(measured.book.iter().map(|run| run.wall_ns));
        let empty_ns = median(measured.empty.iter().map(|run| run.wall_ns));
        let each = |ns: u64| ns as f64 / operations.max(1) as f64;
        let operations_per_s = per_second(operations, wall_ns);
        let prefetched_ns = median(measured.prefetched.iter().map(|run| run.wall_ns));
        let prefetched_per_s = per_second(operations, prefetched_ns);
        let prefetched = measured.prefetched.first();
        let share = |part: u64, whole: u64| {
            let hundredfold = u128::from(part) * 100;
            hundredfold.checked_div(u128::from(whole)).unwrap_or(0) as u64
        };
        for shape in &mut shapes {
            shape.percent_of_default = share(shape.operations_per_s, operations_per_s);
            shape.prefetched_percent_of_default =
                share(shape.prefetched_operations_per_s, operations_per_s.max(prefetched_per_s));
        }
        let runs = measured.book.iter().chain(&measured.prefetched);
        let most = Cost::most(runs.map(|run| run.cost));
        Self {
            operations,
            trade_count: checked.trades.trades,
            trade_quantity: checked.trades.quantity,
            trade_hash: format!("{:016x}", checked.trades.hash),
            final_book,
            operations_per_s,
            ns_per_operation: each(wall_ns),
            rounds_ns: measured.book.iter().map(|run| run.wall_ns).collect(),
            prefetched_operations_per_s: prefetched.map(|_| prefetched_per_s),
            prefetched_ns_per_operation: prefetched.map(|_| each(prefetched_ns)),
            empty_ns_per_operation: each(empty_ns),
            latency_ns: LatencyNs::of(&measured.latency, ticks),
            timer_ns: LatencyNs::of(&[ticks.own_cost()], ticks),
            page_faults: most.page_faults,
            allocations: most.allocations,
            live_orders_max: checked.live_max,
            orders_max: capacity.orders_max,
            levels_max: capacity.levels_max,
            bytes_per_order: OrderBook::bytes_per_order(),
            shapes,
            setting,
        }
    }
}

fn price(tick: Option<u32>) -> String {
    tick.map_or("none".to_owned(), |tick| tick.to_string())
}

impl Report for BookReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }
}

impl fmt::Display for BookReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FinalBook { orders, quantity, bid, ask } = self.final_book;
        writeln!(
            f,
            "{} operations: {} trades, quantity {}, hash {}",
            self.operations, self.trade_count, self.trade_quantity, self.trade_hash
        )?;
        writeln!(f, "final book: {orders} orders, quantity {quantity}, bid {}, ask {}", price(bid), price(ask))?;
        let rounds: Vec<String> =
            self.rounds_ns.iter().map(|ns| format!("{:.2}", *ns as f64 / self.operations.max(1) as f64)).collect();
        writeln!(
            f,
            "book      {} operations/s, {:.2} ns each (rounds {}); empty loop {:.2} ns",
            self.operations_per_s,
            self.ns_per_operation,
            rounds.join(" "),
            self.empty_ns_per_operation
        )?;
        if let (Some(rate), Some(ns)) = (self.prefetched_operations_per_s, self.prefetched_ns_per_operation) {
            writeln!(f, "prefetch  {rate} operations/s, {ns:.2} ns each")?;
        }
        writeln!(f, "latency  ns: {}", self.latency_ns)?;
        writeln!(f, "timer    ns: {} (included in every latency)", self.timer_ns)?;
        let allocations = self.allocations.map_or("not counted".to_owned(), |count| count.to_string());
        writeln!(
            f,
            "memory   {} bytes per order with its index (peak {}, capacity {} orders and {} levels); page faults \
             {}, allocations {allocations}",
            self.bytes_per_order, self.live_orders_max, self.orders_max, self.levels_max, self.page_faults
        )?;
        if self.shapes.is_empty() {
            return Ok(());
        }
        let mut table = report_table([
            "scenario",
            "operations/s",
            "ns",
            "% of default",
            "prefetched/s",
            "ns",
            "%",
            "hash",
            "description",
        ]);
        for it in &self.shapes {
            table.row(cells![
                it.name,
                it.operations_per_s,
                decimal(it.ns_per_operation),
                it.percent_of_default,
                it.prefetched_operations_per_s,
                decimal(it.prefetched_ns_per_operation),
                it.prefetched_percent_of_default,
                it.trade_hash.as_deref().unwrap_or("-"),
                it.what
            ]);
        }
        write!(f, "\n{table}")
    }
}
